//! The desired placement: the replicas that the controller wants each group to have.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_raft::{Configuration, PeerId};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::mistake::mistake;

/// The highest number of replicas that an operator can ask for.
pub const REPLICAS_MAX: u8 = 9;

/// A placeholder for the addresses of a group whose replicas are listed only in the desired placement.
pub const PLACED_BY_CONTROLLER: &str = "on the roster";

/// A random number that identifies one run of a node's process.
pub type ProcessId = u64;

/// The desired replicas of all groups except group 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredPlacement {
    /// Incremented by each change.
    pub version: u64,
    /// The replication factor of each group. With `None`, every node has a replica.
    pub replicas: Option<u8>,
    /// The nodes that are being drained of their replicas, and will then be removed from the cluster.
    pub leaving: BTreeSet<PeerId>,
    /// The desired replicas of each group. A group has no entry until the planner has chosen its nodes. A group that
    /// was created at feature level 1 has the same members as group 1 until then.
    pub groups: BTreeMap<GroupId, ReplicaSet>,
}

/// The replicas of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The version of the desired placement in which this last changed.
    pub version: u64,
    /// The ids of the desired replicas, at most one for each node.
    pub wanted: BTreeSet<PeerId>,
    /// The highest generation that each node has had.
    generations: BTreeMap<PeerId, u16>,
    /// The lowest generation of the replica ids in the latest attempt to bootstrap the group. A replica whose id has a
    /// lower generation belongs to an abandoned attempt.
    pub first_generation: u16,
    /// The bootstrap in progress. It ends when all replicas are voters, and the group receives no slots before that.
    pub founding: Option<Founding>,
}

/// The bootstrap of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The node that bootstraps the group.
    pub founder: PeerId,
    /// The nodes of the initial replicas, each with its `ProcessId` at the time when the bootstrap was planned. A
    /// different id later shows that the node has restarted.
    pub processes: BTreeMap<PeerId, ProcessId>,
}

/// A change of the desired placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PlacementStep {
    /// Begins the bootstrap of a group, or begins it again.
    Found(GroupId, Founding),
    /// Completes the bootstrap, so that the group may receive slots.
    Open(GroupId),
    /// Puts a group that was created at level 1 under the planner's control, with these members.
    Adopt(GroupId, BTreeSet<PeerId>),
    /// Adds a desired replica on this node.
    Add(GroupId, PeerId),
    /// Removes this replica from the desired placement permanently.
    Drop(GroupId, PeerId),
    /// Drops the replica `old`, and adds one on `node`. The group swaps the two in a single membership change.
    Replace {
        /// The group.
        group: GroupId,
        /// The replica that is dropped.
        old: PeerId,
        /// The node that gets a replica.
        node: PeerId,
    },
    /// Marks these nodes as leaving, so that their replicas are moved away.
    Drain(BTreeSet<PeerId>),
    /// Clears the mark of a leaving node, once it has been removed from the cluster.
    Forget(PeerId),
}

impl PlacementStep {
    /// The group that the step is about.
    pub fn group(&self) -> Option<GroupId> {
        match *self {
            Self::Found(group, _)
            | Self::Open(group)
            | Self::Adopt(group, _)
            | Self::Add(group, _)
            | Self::Drop(group, _)
            | Self::Replace { group, .. } => Some(group),
            Self::Drain(_) | Self::Forget(_) => None,
        }
    }
}

impl DesiredPlacement {
    /// Applies `step`, and increments the version.
    pub fn apply(&mut self, step: PlacementStep) {
        self.version += 1;
        let replica_set = step.group().map(|group| self.groups.entry(group).or_default());
        match (replica_set, step) {
            (Some(replica_set), step) => replica_set.apply(self.version, step),
            (None, PlacementStep::Drain(nodes)) => self.leaving.extend(nodes),
            (None, PlacementStep::Forget(node)) => _ = self.leaving.remove(&node),
            (None, _) => {}
        }
    }

    pub(crate) fn set_replicas(&mut self, replicas: Option<u8>) {
        self.version += 1;
        self.replicas = replicas;
    }

    pub(crate) fn keep_all_nodes(&mut self) {
        self.version += 1;
        self.leaving.clear();
    }

    /// The number of replicas that each group should have, given `hosts` nodes that are not leaving.
    pub fn replicas_among(&self, hosts: usize) -> usize {
        self.replicas.map_or(hosts, |replicas| hosts.min(replicas.into()))
    }
}

impl ReplicaSet {
    fn apply(&mut self, version: u64, step: PlacementStep) {
        self.version = version;
        match step {
            PlacementStep::Found(_, founding) => {
                let highest = self.generations.values().max();
                self.first_generation = highest.map_or(0, |highest| highest.saturating_add(1));
                self.wanted.clear();
                founding.processes.keys().for_each(|node| self.add(*node));
                self.founding = Some(founding);
            }
            PlacementStep::Open(_) => self.founding = None,
            PlacementStep::Adopt(_, nodes) => nodes.into_iter().for_each(|node| self.add(node)),
            PlacementStep::Add(_, node) => self.add(node),
            PlacementStep::Drop(_, replica) => self.drop(replica),
            PlacementStep::Replace { old, node, .. } => {
                self.drop(old);
                self.add(node);
            }
            PlacementStep::Drain(_) | PlacementStep::Forget(_) => {}
        }
    }

    fn add(&mut self, node: PeerId) {
        if let Some(replica) = self.next_replica_on(node) {
            self.generations.insert(node, replica.generation());
            self.wanted.insert(replica);
        }
    }

    fn drop(&mut self, replica: PeerId) {
        self.wanted.remove(&replica);
        let highest = self.generations.entry(replica.node()).or_default();
        *highest = replica.generation().max(*highest);
    }

    /// The id that a new replica on `node` would get; `None` if the node has used up its ids.
    pub(super) fn next_replica_on(&self, node: PeerId) -> Option<PeerId> {
        let last = self.generations.get(&node).filter(|_| !mistake!(WantsDroppedIdAgain));
        let after_last = last.map_or(0, |last| last.saturating_add(1));
        node.in_generation(after_last.max(self.first_generation))
    }

    /// The replica that is wanted on `node`.
    pub fn replica_on(&self, node: PeerId) -> Option<PeerId> {
        self.wanted.iter().copied().find(|replica| replica.node() == node)
    }

    /// The nodes on which replicas are wanted.
    pub fn nodes(&self) -> BTreeSet<PeerId> {
        self.wanted.iter().map(|replica| replica.node()).collect()
    }

    /// Whether a replica has ever been wanted on `node`, since the group was bootstrapped.
    pub(super) fn has_had(&self, node: PeerId) -> bool {
        self.generations.get(&node).is_some_and(|highest| *highest >= self.first_generation)
    }

    /// Whether `replica` has been removed from the desired placement permanently. A stale copy of this set may miss a
    /// removal, but never reports a replica as removed that is still wanted.
    pub fn has_dropped(&self, replica: PeerId) -> bool {
        let highest = self.generations.get(&replica.node());
        highest.is_some_and(|it| replica.generation() <= *it) && !self.wanted.contains(&replica)
    }

    /// Whether `replica` belongs to an abandoned bootstrap, and so is not part of the group.
    pub fn has_abandoned(&self, replica: PeerId) -> bool {
        replica.generation() < self.first_generation
    }
}

/// Encodes each voter of `members` as `id=address`. At feature level 1, a configuration stores this list as the
/// addresses of a new group, and all listed nodes bootstrap that group together.
pub fn encode_voters(members: &Configuration) -> Vec<String> {
    let encode = |&id| format!("{id}={}", members.address(id).unwrap_or_default());
    members.voters().iter().map(encode).collect()
}

/// The inverse of [`encode_voters`]; `None` for a group that was added at level 2.
pub fn decode_voters(voters: &[String]) -> Option<Configuration> {
    let decode = |voter: &String| {
        let (id, address) = voter.split_once('=')?;
        Some((PeerId(id.parse().ok()?), address.to_owned()))
    };
    let voters: Option<BTreeMap<_, _>> = voters.iter().map(decode).collect();
    voters.filter(|voters| !voters.is_empty()).map(Configuration::of_voters_at)
}
