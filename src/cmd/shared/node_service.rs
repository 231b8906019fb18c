//! The service behind `oarlock status`, `oarlock member` and `oarlock backup`: the methods named
//! `Node.…`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use oarlock_kvserver::{KV_STATUS, KvServer, MemberStatus, NodeStatus};
use oarlock_raft::{ChangeError, ChangeState, PeerId, Raft, Stopped};
use oarlock_rpc::codec;
use oarlock_rpc::{Completion, ReplySlot, Service, UnknownMethod};
use oarlock_shards::node::ShardedNode;

use super::node_messages::{
    Ask, AskGroup, CHANGE, CLUSTER, ChangeReply, ChangeRequest, ClusterStatus, GROUP, MemberReport,
};
use crate::cmd::backup::{self, Backups, Begin, BeginGroup};
use crate::cmd::member::reach::{Prober, REACH, ReachReply, ReachRequest, Unreachable};

/// Serves the methods named `Node.…`.
pub(crate) struct NodeService {
    pub(crate) me: PeerId,
    pub(crate) cluster_id: u64,
    pub(crate) server: KvServer,
    groups: Arc<ShardedNode>,
    prober: Arc<Prober>,
    backups: Backups,
}

impl Service for NodeService {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == CLUSTER.name {
            self.gather(&self.server, reply);
        } else if method == GROUP.name {
            let group = codec::decode(args).ok();
            if let Some(member) = group.and_then(|AskGroup(group)| self.groups.member_of(group)) {
                self.gather(&member, reply);
            }
        } else if method == CHANGE.name {
            match codec::decode(args) {
                Ok(request) => self.change(request, reply),
                // The sender is of another release, and gets no answer.
                Err(error) => log::warn!(target: "CONF", "{method}: {error}"),
            }
        } else if method == REACH.name {
            if let Ok(request) = codec::decode(args) {
                self.reach(request, reply);
            }
        } else if method == backup::BEGIN.name {
            if let Ok(Begin { at_least }) = codec::decode(args) {
                self.backups.begin(&self.groups, self.cluster_id, None, at_least, reply);
            }
        } else if method == backup::BEGIN_GROUP.name {
            if let Ok(BeginGroup { group, at_least }) = codec::decode(args) {
                self.backups.begin(&self.groups, self.cluster_id, Some(group), at_least, reply);
            }
        } else if method == backup::PIECE.name {
            if let Ok(request) = codec::decode(args) {
                self.backups.piece(request, reply);
            }
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }
}

impl NodeService {
    /// The service of node `me`.
    pub(crate) fn new(me: PeerId, groups: Arc<ShardedNode>, prober: Prober) -> Self {
        let cluster_id = prober.identity.cluster_id;
        let prober = Arc::new(prober);
        Self {
            me,
            cluster_id,
            server: groups.first().clone(),
            groups,
            prober,
            backups: Backups::default(),
        }
    }

    fn raft(&self) -> &Raft {
        self.server.replicated().raft()
    }

    /// Advances a membership change by one step, or forwards it to the leader. The command repeats
    /// its request for the next step.
    fn change(&self, request: ChangeRequest, reply: ReplySlot) {
        let outcome = match self.raft().pursue_change(&request.change) {
            // The other groups copy the first group's membership. The change is done when all have.
            Ok(ChangeState::Done(members)) if !self.groups.groups_have_same_members() => {
                Ok(ChangeState::Committing(members))
            }
            Err(ChangeError::Stopped(why))
                if why == Stopped::removed().0 && self.groups.is_needed().is_some() =>
            {
                Ok(ChangeState::Committing(self.raft().configuration()))
            }
            outcome => outcome,
        };

        if let Err(ChangeError::NotLeader { leader: Some(leader) }) = outcome
            && !request.forwarded
            && let Some(end) = self.raft().end_to(leader)
        {
            let request = ChangeRequest { forwarded: true, ..request };
            let args = codec::encode(&request).expect("it came in a message, and fits one");
            return end.start(CHANGE, args, reply);
        }
        reply.complete(codec::encode(&ChangeReply(outcome)).ok());
    }

    /// Probes the new addresses of moved members, or forwards the request to the leader.
    fn reach(&self, request: ReachRequest, reply: ReplySlot) {
        let (_, leader) = self.server.replicated().leader();
        if let Some(leader) = leader.filter(|&leader| leader != self.me && !request.forwarded)
            && let Some(end) = self.raft().end_to(leader)
        {
            let request = ReachRequest { forwarded: true, ..request };
            let args = codec::encode(&request).expect("it came in a message, and fits one");
            return end.start(REACH, args, reply);
        }

        let prober = Arc::clone(&self.prober);
        let configuration = self.raft().configuration();
        let probe = move || {
            let first_unreachable = match leader {
                None => Some(Unreachable { why: "no node leads".to_owned(), is_taken: false }),
                Some(_) => prober.first_unreachable(&request.moved, &configuration),
            };
            reply.complete(codec::encode(&ReachReply(first_unreachable)).ok());
        };
        // The probe waits for other machines, which a connection's thread must not do. If no thread
        // can be started, the reply slot is dropped, and the command asks again.
        let _ = thread::Builder::new().name("reach".to_owned()).spawn(probe);
    }

    /// Asks all peers of `member` for their status at once, and replies when the last has answered
    /// or timed out.
    fn gather(&self, member: &KvServer, reply: ReplySlot) {
        let own = member.status();
        let peers = member.replicated().raft().ends();
        let gathering = Arc::new(Gathering {
            cluster: ClusterStatus {
                asked: self.me.0,
                cluster_id: self.cluster_id,
                members: own.members.iter().map(report).collect(),
                retired: self.raft().configuration().retired().iter().map(|id| id.0).collect(),
            },
            missing: AtomicUsize::new(peers.len() + 1),
            known: parking_lot::Mutex::new((BTreeMap::from([(self.me, own)]), Some(reply))),
        });

        for (&peer, end) in &peers {
            let gathering = Arc::clone(&gathering);
            let args = codec::encode(&Ask).expect("an empty question fits");
            let done = Completion::new(move |bytes| {
                let status = bytes.and_then(|bytes| codec::decode::<NodeStatus>(&bytes).ok());
                gathering.arrived(peer, status);
            });
            end.start(KV_STATUS, args, done);
        }
        gathering.finish_if_last();
    }
}

fn report(member: &MemberStatus) -> MemberReport {
    MemberReport {
        id: member.id.0,
        role: member.role,
        peer_addr: member.peer_addr.clone(),
        client_addr: member.client_addr.clone(),
        status: None,
    }
}

/// Collects the members' statuses for one reply.
struct Gathering {
    /// The reply, still without the members' statuses.
    cluster: ClusterStatus,
    /// The statuses so far, and the slot for the reply.
    known: parking_lot::Mutex<(BTreeMap<PeerId, NodeStatus>, Option<ReplySlot>)>,
    /// The calls that have not ended, plus one until all have been started.
    missing: AtomicUsize,
}

impl Gathering {
    fn arrived(&self, peer: PeerId, status: Option<NodeStatus>) {
        if let Some(status) = status {
            self.known.lock().0.insert(peer, status);
        }
        self.finish_if_last();
    }

    fn finish_if_last(&self) {
        if self.missing.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let (mut statuses, reply) = std::mem::take(&mut *self.known.lock());
        let mut cluster = self.cluster.clone();
        for member in &mut cluster.members {
            member.status = statuses.remove(&PeerId(member.id));
        }
        if let Some(reply) = reply {
            reply.complete(codec::encode(&cluster).ok());
        }
    }
}
