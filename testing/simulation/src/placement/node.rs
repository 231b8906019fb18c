//! One node: its folders, which survive crashes, and the process that may be running on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::KvMachine;
use oarlock_raft::simulation::Peer;
use oarlock_raft::{Configuration, Index, PeerId};
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{
    Activity, ClusterController, Goal, GroupView, Held, Migration, ObservedPlacement, PlannerInput,
    ProcessId,
};
use oarlock_shards::{GroupId, Move};
use oarlock_storage::SimFs;

use super::event::{RaftCall, Run};

/// A replica that was started.
pub(super) struct Replica {
    pub(super) run: Run,
    pub(super) peer: Peer<KvMachine>,
    pub(super) view: GroupView,
    /// The incoming requests to which the peer has not replied yet. The key is the `reply_to` number that was passed to
    /// the peer with the request, and that the peer quotes in its reply.
    pub(super) incoming: BTreeMap<u64, RaftCall>,
    /// When the earliest scheduled timer event is due.
    pub(super) timer: Option<Instant>,
    /// Whether the peer has stopped, because its group has removed it.
    pub(super) is_removed: bool,
    /// Whether the peer had a log, or led, after its previous step.
    pub(super) had_log: bool,
    /// The last index of the replica's snapshot at the time when its state was last compared with the reference store.
    /// A different index means that there is a new snapshot, so the comparison is due again.
    pub(super) compared_at_base: Option<Index>,
}

/// A node's folder of one group.
pub(super) struct Folder {
    pub(super) id: PeerId,
    pub(super) fs: SimFs,
    pub(super) replica: Option<Replica>,
}

impl Folder {
    pub(super) fn new(id: PeerId) -> Self {
        Self { id, fs: SimFs::new(), replica: None }
    }

    pub(super) fn held(&self) -> Held {
        let activity = match &self.replica {
            None => Activity::Dormant,
            Some(replica) if replica.is_removed => Activity::Removed,
            Some(_) => Activity::Running,
        };
        Held { id: self.id, activity }
    }

    /// The replica, if it runs.
    pub(super) fn running(&self) -> Option<&Replica> {
        self.replica.as_ref().filter(|replica| !replica.is_removed)
    }
}

/// The migrator of a process.
pub(super) struct Migrator {
    /// The controller's state when the migrator began.
    pub(super) controller: Arc<ClusterController>,
    pub(super) goal: Goal,
    /// Each migration, with the attempt whose answer it waits for.
    pub(super) migrations: Vec<(Migration, u64)>,
    /// The moves that were withdrawn, once they are being discarded.
    pub(super) kept: Vec<Move>,
}

/// The process that runs on a node, without its replicas.
#[derive(Default)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) observed: ObservedPlacement,
    /// The nodes to which the report collector has an outstanding request.
    pub(super) asked: BTreeSet<PeerId>,
    /// The index up to which a newly started process must apply the log of group 1 (the cluster's metadata) before it
    /// manages any replicas. It is `None` until the process has learned that index.
    pub(super) barrier: Option<Index>,
    pub(super) migrator: Option<Migrator>,
}

/// Whether a node is intact, or why it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Healthy,
    /// It has lost its directory, and needs the administrator.
    Wiped,
    /// It has learned of its removal, and would refuse to start again.
    Removed,
    /// It never runs again.
    Gone,
}

pub(super) struct Node {
    pub(super) zone: Option<String>,
    pub(super) fate: Fate,
    /// The directory of each group. The entry for group 1 stands for the node's whole data directory.
    pub(super) folders: BTreeMap<GroupId, Folder>,
    /// `None` while the node is down.
    pub(super) process: Option<Process>,
    /// Until this time, the node receives no Raft requests of group 1, so its copy of the cluster's metadata becomes
    /// stale.
    pub(super) lags_until: Option<Instant>,
}

impl Node {
    /// The replica of `group`, if it runs.
    pub(super) fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.folders.get(&group)?.running()
    }

    pub(super) fn replica_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        self.folders.get_mut(&group)?.replica.as_mut().filter(|replica| !replica.is_removed)
    }

    /// The replica of the first group, even if it has stopped. `None` while the node is down.
    pub(super) fn first(&self) -> Option<&Replica> {
        self.folders.get(&FIRST)?.replica.as_ref()
    }

    /// Whether the node believes that it leads `group`.
    pub(super) fn leads(&self, group: GroupId) -> bool {
        self.replica(group).is_some_and(|it| it.peer.leader() == Some(it.peer.id()))
    }

    /// Whether the node has caught up since its start. It must have applied every entry that group 1, which holds the
    /// cluster's metadata, had committed when the node started.
    pub(super) fn is_current(&self) -> bool {
        let barrier = self.process.as_ref().and_then(|process| process.barrier);
        barrier.zip(self.first()).is_some_and(|(index, first)| first.peer.applied() >= index)
    }
}

/// A copy of everything that one node knows about the cluster's replicas. It is the input of the planner, the
/// production code that decides where replicas belong.
pub(super) struct ClusterView {
    pub(super) controller: Arc<ClusterController>,
    pub(super) nodes: Configuration,
    pub(super) observed: ObservedPlacement,
    pub(super) replace_after: Duration,
    pub(super) now: Instant,
}

impl ClusterView {
    pub(super) fn input(&self) -> PlannerInput<'_> {
        let Self { controller, nodes, observed, replace_after, now } = self;
        PlannerInput {
            controller,
            nodes,
            census: observed,
            replace_after: *replace_after,
            now: *now,
        }
    }
}

/// Names replicas by node and generation.
pub(super) fn names<'a>(replicas: impl IntoIterator<Item = &'a PeerId>) -> String {
    let name = |replica: &PeerId| format!("{replica}.{}", replica.generation());
    replicas.into_iter().map(name).collect::<Vec<_>>().join(",")
}
