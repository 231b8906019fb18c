//! The desired placement: the replicas that the controller wants each group to have.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_raft::{Configuration, PeerId};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::mistake::mistake;

/// The highest number of replicas that an operator can ask for.
pub const REPLICAS_MAX: u8 = 9;

/// Stands for the addresses of a group whose replicas only the desired placement names.
pub const PLACED_BY_CONTROLLER: &str = "on the roster";

/// A random number that tells one run of a node's program from the next.
pub type ProcessId = u64;

/// The replicas that are wanted, of all groups but the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredPlacement {
    /// Each change raises it.
    pub version: u64,
    /// How many replicas each group is to have. With `None`, every node has one.
    pub replicas: Option<u8>,
    /// The nodes that give up their replicas, and then leave the cluster.
    pub leaving: BTreeSet<PeerId>,
    /// A group is missing until the planner has placed it. One of level 1 follows the first group.
    pub groups: BTreeMap<GroupId, ReplicaSet>,
}

/// The replicas of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The version of the desired placement in which this last changed.
    pub version: u64,
    /// At most one for each node.
    pub wanted: BTreeSet<PeerId>,
    /// The highest generation that each node has had.
    generations: BTreeMap<PeerId, u16>,
    /// Replicas of lower generations are of an abandoned bootstrap.
    pub first_generation: u16,
    /// Present until all replicas vote. The group gets no slot before.
    pub founding: Option<Founding>,
}

/// The bootstrap of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The node that bootstraps the group.
    pub founder: PeerId,
    /// The nodes of the first replicas, and the processes that they ran.
    pub processes: BTreeMap<PeerId, ProcessId>,
}

/// A change of the desired placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PlacementStep {
    /// Begins the bootstrap of a group, or begins it again.
    Found(GroupId, Founding),
    /// Ends the bootstrap.
    Open(GroupId),
    /// Takes over a group of level 1, whose members are these.
    Adopt(GroupId, BTreeSet<PeerId>),
    /// Wants a replica on this node.
    Add(GroupId, PeerId),
    /// Wants this replica no more.
    Drop(GroupId, PeerId),
    /// Wants the replica `old` no more, and one on `node` instead. The group exchanges the two in one change.
    Replace {
        /// The group.
        group: GroupId,
        /// The replica that is dropped.
        old: PeerId,
        /// The node that gets a replica.
        node: PeerId,
    },
    /// These nodes are to leave.
    Drain(BTreeSet<PeerId>),
    /// This node has left.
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
    /// Takes `step`.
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

    /// How many replicas each group is to have in a cluster with `hosts` nodes that stay.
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

    /// Whether `replica` will never be wanted again. A replica set that lags never says so wrongly.
    pub fn has_dropped(&self, replica: PeerId) -> bool {
        let highest = self.generations.get(&replica.node());
        highest.is_some_and(|it| replica.generation() <= *it) && !self.wanted.contains(&replica)
    }

    /// Whether `replica` is of an abandoned bootstrap, and so of no use to the group.
    pub fn has_abandoned(&self, replica: PeerId) -> bool {
        replica.generation() < self.first_generation
    }
}

/// Writes each voter as `id=address`. At level 1 these are the addresses of a new group, and all these
/// nodes bootstrap it together.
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
