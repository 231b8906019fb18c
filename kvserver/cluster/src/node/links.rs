//! Lets all groups share the one connection between two nodes.
//!
//! The first group's calls travel unchanged. A call of any other group travels under the method
//! `Member.Call`, with a trailer after its arguments:
//!
//! | field | bytes |
//! |---|---|
//! | the name of the original method | its length |
//! | the length of that name | 1 |
//! | the number of the group, little-endian | 6 |
//! | the generation of the replica that is called, little-endian | 2 |

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use oarlock_kvserver::sharding::KV_LONG_REQUEST;
use oarlock_kvserver::{KV_REQUEST, KvReply};
use oarlock_raft::{Connect, PeerId};
use oarlock_rpc::{Completion, End, Method, Service, UnknownMethod, codec};
use parking_lot::Mutex;

use super::local_groups::LocalGroups;
use crate::config::GroupId;

const MEMBER_CALL: &str = "Member.Call";
const GROUP_BITS: u32 = 48;

/// The connection to one node, shared by all groups except group 1. The `End` inside the mutex is replaced when the
/// node gets a new address.
type Link = Mutex<Arc<dyn End>>;

/// The connections to the other nodes. The first group uses this as its [`Connect`].
///
/// Group 1 has a member on every node and knows each node's current address, so the other groups reuse its connections.
/// A connection stays open as long as any group uses it, because a node that group 1 has removed may still be a member
/// of another group.
pub(super) struct Links {
    connector: Arc<dyn Connect>,
    by_peer: Mutex<BTreeMap<PeerId, PeerConnection>>,
}

/// The references are weak, so that a connection closes when the last group drops it.
struct PeerConnection {
    end: Weak<dyn End>,
    link: Weak<Link>,
}

impl Links {
    pub(super) fn new(connector: Arc<dyn Connect>) -> Arc<Self> {
        Arc::new(Self { connector, by_peer: Mutex::default() })
    }

    /// The end to `replica` of `group`, if any group has a connection to its node.
    pub(super) fn end_to(&self, group: GroupId, replica: PeerId) -> Option<Arc<dyn End>> {
        let link = self.link_to(replica.node(), None)?;
        Some(Arc::new(GroupEnd { group, generation: replica.generation(), link }))
    }

    /// The link to the node `peer`. Connects to `address` only if no group has an end to that node.
    fn link_to(&self, peer: PeerId, address: Option<&str>) -> Option<Arc<Link>> {
        let mut by_peer = self.by_peer.lock();
        let existing = by_peer.get(&peer);

        let end = match existing.and_then(|connection| connection.end.upgrade()) {
            Some(end) => end,
            None => self.connector.connect(peer, address?)?,
        };
        let link = match existing.and_then(|connection| connection.link.upgrade()) {
            Some(link) => link,
            None => Arc::new(Mutex::new(Arc::clone(&end))),
        };

        let connection = PeerConnection { end: Arc::downgrade(&end), link: Arc::downgrade(&link) };
        by_peer.insert(peer, connection);
        Some(link)
    }
}

impl Connect for Links {
    /// Connects to `peer` for group 1, and switches the other groups over to the new end.
    fn connect(&self, peer: PeerId, address: &str) -> Option<Arc<dyn End>> {
        let end = self.connector.connect(peer, address)?;

        let mut by_peer = self.by_peer.lock();
        let link = by_peer.remove(&peer).map_or_default(|connection| connection.link);
        let link_in_use = link.upgrade();
        by_peer.insert(peer, PeerConnection { end: Arc::downgrade(&end), link });
        drop(by_peer);

        if let Some(link) = link_in_use {
            let old_end = std::mem::replace(&mut *link.lock(), Arc::clone(&end));
            // Dropping an end waits for its threads, so no lock may be held here.
            drop(old_end);
        }
        Some(end)
    }
}

/// The [`Connect`] of a group other than the first.
pub(super) struct GroupLinks {
    pub(super) links: Arc<Links>,
    pub(super) group: GroupId,
}

impl Connect for GroupLinks {
    fn connect(&self, peer: PeerId, address: &str) -> Option<Arc<dyn End>> {
        let link = self.links.link_to(peer.node(), Some(address))?;
        Some(Arc::new(GroupEnd { group: self.group, generation: peer.generation(), link }))
    }
}

/// The sending side: adds the trailer to each call of one group.
struct GroupEnd {
    group: GroupId,
    generation: u16,
    link: Arc<Link>,
}

impl GroupEnd {
    /// Adds the trailer for `method` to `args`, and returns the method under which the call travels.
    fn wrap(&self, method: Method, args: &mut Vec<u8>) -> Method {
        append_trailer(args, (self.group, self.generation), method.name);
        Method { name: MEMBER_CALL, lane: method.lane }
    }

    fn end_to_node(&self) -> Arc<dyn End> {
        Arc::clone(&self.link.lock())
    }
}

impl End for GroupEnd {
    fn start(&self, method: Method, mut args: Vec<u8>, done: Completion) {
        let method = self.wrap(method, &mut args);
        self.end_to_node().start(method, args, done);
    }

    fn start_inquiry(&self, method: Method, mut args: Vec<u8>, done: Completion) {
        let method = self.wrap(method, &mut args);
        self.end_to_node().start_inquiry(method, args, done);
    }

    fn is_connected(&self) -> bool {
        self.link.lock().is_connected()
    }

    fn is_transferring(&self) -> bool {
        self.link.lock().is_transferring()
    }
}

fn append_trailer(args: &mut Vec<u8>, (group, generation): (GroupId, u16), method: &str) {
    let name_len = [method.len() as u8];
    let replica = group.0 | u64::from(generation) << GROUP_BITS;
    // A single `extend` grows the arguments, which may be long, at most once.
    args.extend(method.bytes().chain(name_len).chain(replica.to_le_bytes()));
}

/// Splits a received call into its group and generation, its original method, and its arguments.
fn split_trailer(bytes: &[u8]) -> Option<((GroupId, u16), &str, &[u8])> {
    let (rest, replica) = bytes.split_last_chunk()?;
    let (name_len, rest) = rest.split_last()?;
    let args_len = rest.len().checked_sub(usize::from(*name_len))?;
    let (args, name) = rest.split_at(args_len);

    let replica = u64::from_le_bytes(*replica);
    let group = GroupId(replica % (1 << GROUP_BITS));
    Some(((group, (replica >> GROUP_BITS) as u16), str::from_utf8(name).ok()?, args))
}

/// The receiving side: hands each call to this node's member of the group in its trailer.
pub(super) struct MemberService {
    pub(super) groups: Arc<LocalGroups>,
}

impl Service for MemberService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        let call = split_trailer(args).filter(|_| method == MEMBER_CALL);
        let Some(((group, generation), original_method, args)) = call else {
            return Err(UnknownMethod(method.to_owned()));
        };

        match self.groups.services(group, generation) {
            Some(services) => return services.handle(original_method, args, reply),
            // The replica does not run here, either not yet or not any more. Reply explicitly, because a client that
            // gets no reply cannot know that its request was not executed.
            None if [KV_REQUEST.name, KV_LONG_REQUEST.name].contains(&original_method) => {
                reply.complete(codec::encode(&KvReply::NotLeader { leader: None }).ok());
            }
            None => {}
        }
        Ok(())
    }

    fn on_transfer_from(&self, peer: u64, sent_at: Duration) {
        for server in self.groups.other_servers() {
            server.replicated().service().on_transfer_from(peer, sent_at);
        }
    }

    fn hung_up(&self, peer: u64) {
        for server in self.groups.other_servers() {
            server.replicated().service().hung_up(peer);
        }
    }
}
