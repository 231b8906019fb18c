//! All groups share the one connection between two nodes. The first group's messages travel as they are; the others'
//! have the name of their method and the number of their group behind their arguments.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use oarlock_raft::{Connect, PeerId};
use oarlock_rpc::{Completion, End, Method, ReplySlot, Service, UnknownMethod};
use parking_lot::Mutex;

use super::local_groups::LocalGroups;
use crate::config::GroupId;

const METHOD: &str = "Member.Call";

/// The end to a node, which is replaced when the node has another address.
type Link = Mutex<Arc<dyn End>>;

/// Dials for the first group, which knows where the nodes are. The other groups use its ends, and keep them while a
/// node that was removed is still their member.
pub(super) struct Links {
    dial: Arc<dyn Connect>,
    by_peer: Mutex<BTreeMap<PeerId, Known>>,
}

struct Known {
    end: Weak<dyn End>,
    link: Weak<Link>,
}

impl Links {
    pub(super) fn new(dial: Arc<dyn Connect>) -> Arc<Self> {
        Arc::new(Self { dial, by_peer: Mutex::default() })
    }
}

impl Connect for Links {
    fn connect(&self, peer: PeerId, address: &str) -> Option<Arc<dyn End>> {
        let end = self.dial.connect(peer, address)?;
        let mut by_peer = self.by_peer.lock();
        let link = by_peer.remove(&peer).map(|known| known.link).unwrap_or_default();
        let shared = link.upgrade();
        by_peer.insert(peer, Known { end: Arc::downgrade(&end), link });
        drop(by_peer);
        // To drop an end waits for its threads: not under a lock.
        drop(shared.map(|link| std::mem::replace(&mut *link.lock(), Arc::clone(&end))));
        Some(end)
    }
}

/// The links, for another group.
#[derive(Clone)]
pub(super) struct GroupLinks(pub(super) Arc<Links>, pub(super) GroupId);

impl Connect for GroupLinks {
    fn connect(&self, peer: PeerId, address: &str) -> Option<Arc<dyn End>> {
        let mut by_peer = self.0.by_peer.lock();
        let known = by_peer.get(&peer);
        let end = known
            .and_then(|known| known.end.upgrade())
            .or_else(|| self.0.dial.connect(peer, address))?;
        let link = known
            .and_then(|known| known.link.upgrade())
            .unwrap_or_else(|| Arc::new(Mutex::new(Arc::clone(&end))));
        by_peer.insert(peer, Known { end: Arc::downgrade(&end), link: Arc::downgrade(&link) });
        Some(Arc::new(GroupEnd { group: self.1, link }))
    }
}

struct GroupEnd {
    group: GroupId,
    link: Arc<Link>,
}

impl End for GroupEnd {
    fn start(&self, method: Method, mut args: Vec<u8>, done: Completion) {
        args.extend(
            method.name.bytes().chain([method.name.len() as u8]).chain(self.group.0.to_le_bytes()),
        );
        let end = Arc::clone(&self.link.lock());
        end.start(Method { name: METHOD, lane: method.lane }, args, done);
    }

    fn is_connected(&self) -> bool {
        self.link.lock().is_connected()
    }
}

/// Hands the messages of other nodes to this node's members.
pub(super) struct ToMembers(pub(super) Arc<LocalGroups>);

fn split(args: &[u8]) -> Option<(GroupId, &str, &[u8])> {
    let (rest, group) = args.split_last_chunk()?;
    let (len, rest) = rest.split_last()?;
    let (args, name) = rest.split_at(rest.len().checked_sub(usize::from(*len))?);
    Some((GroupId(u64::from_le_bytes(*group)), str::from_utf8(name).ok()?, args))
}

impl Service for ToMembers {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        let (group, method, args) = split(args)
            .filter(|_| method == METHOD)
            .ok_or_else(|| UnknownMethod(method.to_owned()))?;
        let service = self.0.others.read().get(&group).map(|(_, service)| Arc::clone(service));
        // A group that does not run here yet, or any more, does not reply.
        service.map_or(Ok(()), |service| service.handle(method, args, reply))
    }

    fn hung_up(&self, peer: u64) {
        for (_, server) in self.0.other_servers() {
            server.replicated().service().hung_up(peer);
        }
    }
}
