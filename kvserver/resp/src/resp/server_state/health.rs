//! The summary of the cluster's health that `INFO`, `CLUSTER` and `SENTINEL` use.
//!
//! The front end does not query other nodes for it. The program that runs the front end knows the
//! cluster's health, and provides a function that summarises it.

use std::collections::BTreeMap;

use oarlock_raft::PeerId;

/// The functions by which the front end asks the program. They must not block.
pub(in crate::resp) struct HealthSource {
    pub(super) summary: Box<dyn Fn() -> HealthSummary + Send + Sync>,
    pub(super) is_cut_off: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The health of all members of all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthSummary {
    /// Whether this node should get clients.
    pub is_ready: bool,
    /// Whether each group keeps its majority if any one node stops.
    pub may_stop_one_more: bool,
    /// The number of groups.
    pub groups: usize,
    /// The number of groups whose leader this node does not know.
    pub groups_without_leader: usize,
    /// The number of slots of those groups.
    pub slots_without_leader: usize,
    /// The unhealthy nodes.
    pub unsound_nodes: BTreeMap<PeerId, NodeHealth>,
    /// The number of nodes whose disks are full.
    pub full_disks: usize,
    /// Whether this node is one of them, in any of its groups.
    pub is_own_disk_full: bool,
    /// One sentence for each thing that is wrong, the worst first.
    pub findings: Vec<String>,
}

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeHealth {
    /// The node does not answer.
    Dead,
    /// The node has lost the data of a group, and neither votes nor counts in it.
    Lost,
    /// The node is far behind the other members of a group.
    Lagging,
}

impl HealthSummary {
    /// What is wrong with `node`, if anything is.
    pub(in crate::resp) fn of(&self, node: PeerId) -> Option<NodeHealth> {
        self.unsound_nodes.get(&node).copied()
    }

    /// The number of nodes with this health.
    pub(in crate::resp) fn count(&self, health: NodeHealth) -> usize {
        self.unsound_nodes.values().filter(|other| **other == health).count()
    }
}
