//! The service behind `oarlock status`, `health`, `member`, `verify` and `backup`: the methods named
//! `Node.…`.

use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_kvserver::{KV_STATUS, KvServer, MemberStatus, NodeStatus};
use oarlock_raft::{Change, ChangeError, ChangeState, PeerId, Peers, Raft};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Completion, Method, Service, UnknownMethod};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, ShardedNode};
use oarlock_sync::threads::Thread;

use crate::admin::admission::{ADMIT, AdmitReply, MemberCheck};
use crate::admin::reach::{Prober, REACH, ReachReply, ReachRequest, Unreachable};
use crate::health::calls::HEALTH;
use crate::health::gateways::GATEWAYS;
use crate::reports::message::REPORT;
use crate::reports::reporter::Reporter;
use oarlock_backup::{self as backup, Backups, Begin, BeginGroup, BeginPart, Wanted};
use oarlock_shards::admin::messages::{
    Ask, AskGroup, CHANGE, CLUSTER, CLUSTER_LEVELS, ChangeReply, ChangeRequest, ClusterLevels,
    ClusterStatus, GROUP, LEVELS, MemberReport, NodeLevels, REPLICA,
};
use oarlock_shards::admin::verify::{self, VERIFY};

/// Serves the methods named `Node.…`.
pub(crate) struct NodeService {
    pub(crate) me: PeerId,
    pub(crate) cluster_id: u64,
    pub(crate) server: KvServer,
    reporter: Arc<Reporter>,
    groups: Arc<ShardedNode>,
    prober: Arc<Prober>,
    backups: Backups,
}

impl Service for NodeService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == CLUSTER.name {
            self.gather(&self.server, reply);
        } else if method == GROUP.name {
            if let Ok(AskGroup(group)) = codec::decode(args) {
                self.gather_group(group, reply);
            }
        } else if method == REPLICA.name {
            let group = codec::decode(args).ok();
            let status = group.and_then(|AskGroup(group)| self.replica_status(group));
            reply.complete(status.and_then(|status| codec::encode(&status).ok()));
        } else if method == REPORT.name {
            self.reporter.handle(method, args, reply)?;
        } else if method == HEALTH.name {
            self.reporter.monitor.answer_health(reply);
        } else if method == GATEWAYS.name {
            reply.complete(serde_json::to_vec(&self.reporter.monitor.gateways()).ok());
        } else if method == LEVELS.name {
            reply.complete(codec::encode(&self.levels()).ok());
        } else if method == CLUSTER_LEVELS.name {
            self.gather_levels(reply);
        } else if method == ADMIT.name {
            if let Ok(change) = codec::decode(args) {
                self.explain_admission(&change, reply);
            }
        } else if method == CHANGE.name {
            match codec::decode(args) {
                Ok(request) => self.change(request, reply),
                // The sender runs a different release. It gets no reply.
                Err(error) => {
                    log::warn!(target: "CONF", "ignored the call {method}, which cannot be read: {error}");
                }
            }
        } else if method == REACH.name {
            if let Ok(request) = codec::decode(args) {
                self.reach(request, reply);
            }
        } else if method == VERIFY.name {
            if let Ok(request) = codec::decode(args) {
                verify::answer(&self.groups, request, reply);
            }
        } else {
            return self.handle_backup(method, args, reply);
        }
        Ok(())
    }
}

impl NodeService {
    /// The service of node `me`.
    pub(crate) fn new(
        me: PeerId,
        groups: Arc<ShardedNode>,
        prober: Prober,
        reporter: Arc<Reporter>,
    ) -> Self {
        let cluster_id = prober.identity.cluster_id;
        let prober = Arc::new(prober);
        Self {
            me,
            cluster_id,
            server: groups.first().clone(),
            reporter,
            groups,
            prober,
            backups: Backups::default(),
        }
    }

    fn raft(&self) -> &Raft {
        self.server.replicated().raft()
    }

    /// The part of [`handle`](Service::handle) for backups.
    fn handle_backup(
        &self,
        method: &str,
        args: &[u8],
        reply: Completion,
    ) -> Result<(), UnknownMethod> {
        let begin =
            |wanted, reply| self.backups.begin(&self.groups, self.cluster_id, wanted, reply);
        if method == backup::BEGIN.name {
            if let Ok(Begin { at_least }) = codec::decode(args) {
                begin(Wanted { backup: None, group: None, at_least }, reply);
            }
        } else if method == backup::BEGIN_GROUP.name {
            if let Ok(BeginGroup { group, at_least }) = codec::decode(args) {
                begin(Wanted { backup: None, group: Some(group), at_least }, reply);
            }
        } else if method == backup::BEGIN_PART.name {
            if let Ok(BeginPart { backup, group, at_least }) = codec::decode(args) {
                begin(Wanted { backup: Some(backup), group: Some(group), at_least }, reply);
            }
        } else if method == backup::COMMITS.name {
            if let Ok(call) = codec::decode(args) {
                backup::step_commits(&self.groups, call, reply);
            }
        } else if method == backup::PIECE.name {
            if let Ok(request) = codec::decode(args) {
                self.backups.piece(request, reply);
            }
        } else if method == backup::RELAY.name {
            if let Ok(relay) = codec::decode::<backup::RelayRequest>(args) {
                backup::relay(&self.groups, &relay, reply);
            }
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    /// Advances a membership change by one step, if the new nodes support the cluster's feature level and have enough
    /// memory. The `oarlock member` command repeats its request for each step.
    fn change(&self, request: ChangeRequest, reply: Completion) {
        let leads = self.server.replicated().leader().1 == Some(self.me);
        let Some(admission) = MemberCheck::of(&self.server, &request.change).filter(|_| leads)
        else {
            return advance_change(&self.groups, request, reply);
        };

        let groups = Arc::clone(&self.groups);
        admission.check_with(&self.prober, move |checked| match checked {
            Ok(()) => advance_change(&groups, request, reply),
            Err(refusal) => {
                let state = ChangeState::CatchingUp(refusal.waiting);
                reply.complete(codec::encode(&ChangeReply(Ok(state))).ok());
            }
        });
    }

    /// Replies with the reason why `change` may not add its nodes, if they lack the feature level or the memory.
    fn explain_admission(&self, change: &Change, reply: Completion) {
        let answer = |why| reply.complete(codec::encode(&AdmitReply(why)).ok());
        match MemberCheck::of(&self.server, change) {
            Some(admission) => admission
                .check_with(&self.prober, |checked| answer(checked.err().and_then(|no| no.why))),
            None => answer(None),
        }
    }

    /// Probes the new addresses of moved members, or forwards the request to the leader.
    fn reach(&self, request: ReachRequest, reply: Completion) {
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
                None => Some(Unreachable::without_leader()),
                Some(_) => prober.first_unreachable(&request.moved, &configuration),
            };
            reply.complete(codec::encode(&ReachReply(first_unreachable)).ok());
        };
        // Connecting to the members can block, which is not allowed on the thread that serves this RPC connection. If
        // no thread can be started, `reply` is dropped, and the `oarlock member` command retries.
        let _ = Thread::optional("reach").spawn_detached(probe);
    }

    /// Asks all peers of `member` for their status at once, and replies when the last has answered
    /// or timed out.
    fn gather(&self, member: &KvServer, reply: Completion) {
        let own = member.status();
        let cluster = self.cluster_without_members();
        let peers = member.replicated().raft().ends();
        ask_all(&peers, KV_STATUS, &Ask, move |mut statuses: BTreeMap<u64, NodeStatus>| {
            let members = own.members.clone();
            statuses.insert(cluster.asked, own);
            answer_status(cluster, &members, statuses, reply);
        });
    }

    /// Like [`gather`](Self::gather), for a `group` of which this node may have no replica, or a stale one. The
    /// membership is taken from the most up-to-date replica.
    fn gather_group(&self, group: GroupId, reply: Completion) {
        if group == FIRST
            && let Some(member) = self.groups.member_of(group)
        {
            return self.gather(&member, reply);
        }
        let Some(nodes) = self.groups.overview().nodes_of.remove(&group) else { return };

        // Ask all nodes, and not only those that the group is assigned to. A replica that is being moved off a node
        // remains a voter until its group has removed it.
        let own = self.replica_status(group);
        let cluster = self.cluster_without_members();
        ask_all(&self.raft().ends(), REPLICA, &AskGroup(group), move |mut statuses| {
            statuses.extend(own.map(|own| (cluster.asked, own)));
            let wanted = statuses.values().filter(|it| nodes.contains(&it.id));
            let placed = wanted.filter(|it| !it.members.is_empty());
            let furthest = placed.max_by_key(|it| (it.commit_index, it.last_index));
            let members = furthest.map_or_default(|it| it.members.clone());
            answer_status(cluster, &members, statuses, reply);
        });
    }

    fn replica_status(&self, group: GroupId) -> Option<NodeStatus> {
        let member = self.groups.member_of(group)?;
        member.replicated().raft().stopped().is_none().then(|| member.status())
    }

    fn cluster_without_members(&self) -> ClusterStatus {
        ClusterStatus {
            asked: self.me.0,
            cluster_id: self.cluster_id,
            members: Vec::new(),
            retired: self.raft().configuration().retired().iter().map(|id| id.0).collect(),
        }
    }

    /// Like [`gather`](Self::gather), for the nodes' levels.
    fn gather_levels(&self, reply: Completion) {
        let me = self.me.0;
        let own = self.levels();
        ask_all(&self.raft().ends(), LEVELS, &Ask, move |mut levels| {
            levels.insert(me, own);
            reply.complete(codec::encode(&ClusterLevels(levels)).ok());
        });
    }

    fn levels(&self) -> NodeLevels {
        NodeLevels { report: self.server.level_report(), groups: self.groups.levels() }
    }
}

/// Advances a membership change by one step, or forwards it to the leader.
fn advance_change(groups: &ShardedNode, request: ChangeRequest, reply: Completion) {
    let raft = groups.first().replicated().raft();
    let outcome = groups.pursue_change(&request.change);

    if let Err(ChangeError::NotLeader { leader: Some(leader) }) = outcome
        && !request.forwarded
        && let Some(end) = raft.end_to(leader)
    {
        let request = ChangeRequest { forwarded: true, ..request };
        let args = codec::encode(&request).expect("it came in a message, and fits one");
        return end.start(CHANGE, args, reply);
    }
    reply.complete(codec::encode(&ChangeReply(outcome)).ok());
}

/// Replies with `cluster`, its `members`, and their `statuses`.
fn answer_status(
    mut cluster: ClusterStatus,
    members: &[MemberStatus],
    mut statuses: BTreeMap<u64, NodeStatus>,
    reply: Completion,
) {
    let report = |member: &MemberStatus| MemberReport {
        id: member.id.0,
        role: member.role,
        peer_addr: member.peer_addr.clone(),
        client_addr: member.client_addr.clone(),
        status: statuses.remove(&member.id.0),
    };
    cluster.members = members.iter().map(report).collect();
    reply.complete(codec::encode(&cluster).ok());
}

/// Calls `method` at all `peers` at once. When the last call has ended, `done` gets the answers by
/// the ids of their nodes.
pub(super) fn ask_all<T: Wire + Send + 'static>(
    peers: &Peers,
    method: Method,
    question: &impl Wire,
    done: impl FnOnce(BTreeMap<u64, T>) + Send + 'static,
) {
    let pending = PendingReplies {
        answers: BTreeMap::new(),
        done: Some(Box::new(done)),
        _ends: peers.clone(),
    };
    let pending = Arc::new(parking_lot::Mutex::new(pending));

    for (&peer, end) in peers {
        let pending = Arc::clone(&pending);
        let args = codec::encode(question).expect("a few numbers fit");
        let on_reply = Completion::new(move |bytes| {
            if let Some(answer) = bytes.and_then(|bytes| codec::decode(&bytes).ok()) {
                pending.lock().answers.insert(peer.node().0, answer);
            }
        });
        end.start_inquiry(method, args, on_reply);
    }
}

type OnAnswers<T> = Box<dyn FnOnce(BTreeMap<u64, T>) + Send>;

/// The replies collected so far. Each call in flight holds a reference. When the last reference is dropped, `done` is
/// called with the replies.
struct PendingReplies<T> {
    answers: BTreeMap<u64, T>,
    done: Option<OnAnswers<T>>,
    /// Keeps the connections open. Raft drops its own `End` when a member's address changes, which would fail the call
    /// in flight.
    _ends: Peers,
}

impl<T> Drop for PendingReplies<T> {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done(std::mem::take(&mut self.answers));
        }
    }
}
