//! What the groups have committed, and what faults have destroyed. No node can read these records;
//! only the checks, the faults and the administrator do.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::{Bytes, KvMachine};
use oarlock_raft::{Configuration, Entry, Index, PeerId, Term};
use oarlock_shards::GroupId;
use oarlock_shards::rules::{ClusterController, Command, GroupView, ReplicaSet};

/// An additional, fault-free copy of a group's state machine, with which the replicas are compared. It applies each
/// entry as soon as any replica has applied it, and never restores a snapshot.
pub(super) struct Reference {
    pub(super) store: KvMachine,
    pub(super) view: GroupView,
}

/// The latest state of one group, across all replicas since its last bootstrap.
#[derive(Default)]
pub(super) struct GroupRecord {
    pub(super) is_bootstrapped: bool,
    pub(super) commit_index: Index,
    /// The committed members.
    pub(super) members: Configuration,
    /// The highest term of any leader.
    pub(super) term: Term,
    /// The configurations that leaders have appended after the one in `members`. Any of them may still be committed.
    pub(super) proposed: Vec<Configuration>,
    pub(super) applied: Index,
    /// The entries after `applied`, in the log of the latest leader.
    pub(super) unapplied: VecDeque<Entry>,
    /// `None` until the group has applied a command.
    pub(super) reference: Option<Reference>,
    /// The migration steps that the group has applied.
    pub(super) steps: Vec<Command>,
    /// The shards that the group serves.
    pub(super) shards: BTreeSet<u16>,
}

/// What faults have destroyed.
#[derive(Clone, Default)]
pub(super) struct Losses {
    /// The replicas whose folders were lost.
    pub(super) replicas: BTreeSet<(GroupId, PeerId)>,
    /// The nodes that are gone without having been drained.
    pub(super) nodes: BTreeSet<PeerId>,
    pub(super) last_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Records {
    /// The controller's latest state.
    pub(super) controller: Arc<ClusterController>,
    pub(super) groups: BTreeMap<GroupId, GroupRecord>,
    /// The replicas that the controller once planned for a group, and has since removed from its plan.
    pub(super) dropped: BTreeSet<(GroupId, PeerId)>,
    /// The nodes that a leader considered broken, and began to replace without first moving their replicas to other
    /// nodes.
    pub(super) replaced: BTreeSet<PeerId>,
    /// The encoded commands that have started a slot migration.
    pub(super) changes: BTreeSet<Bytes>,
    /// The numbers of the configurations that were withdrawn.
    pub(super) withdrawn: BTreeSet<u64>,
    pub(super) losses: Losses,
    /// Whether a group has lost a majority permanently. The run then checks only safety.
    pub(super) has_lost_majority: bool,
}

impl Records {
    pub(super) fn replica_set(&self, group: GroupId) -> Option<&ReplicaSet> {
        self.controller.desired().groups.get(&group)
    }

    /// Whether `replica` belongs to a removed group, or to an abandoned bootstrap.
    pub(super) fn is_obsolete(&self, group: GroupId, replica: PeerId) -> bool {
        match self.replica_set(group) {
            Some(replica_set) => replica_set.has_abandoned(replica),
            None => self.controller.has_left(group),
        }
    }

    /// The groups whose bootstrap is complete.
    pub(super) fn open_groups(&self) -> impl Iterator<Item = (GroupId, &GroupRecord)> {
        let groups = self.groups.iter().map(|(group, record)| (*group, record));
        groups.filter(|(group, _)| self.controller.is_open(*group))
    }

    /// Whether `losses` leave `group` without a majority, in a configuration that is in force or
    /// may come into force.
    pub(super) fn lacks_majority(&self, group: GroupId, losses: &Losses) -> bool {
        let is_intact = |replica: PeerId| {
            !losses.nodes.contains(&replica.node()) && !losses.replicas.contains(&(group, replica))
        };
        self.groups.get(&group).is_some_and(|record| {
            record.proposed.iter().chain([&record.members]).any(|it| !it.has_majority(is_intact))
        })
    }
}
