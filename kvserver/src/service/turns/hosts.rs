//! The nodes that execute a group's commands, and so lend their cores to its turns.

use std::collections::BTreeSet;

use oarlock_raft::PeerId;

/// Gives the nodes that have the replicas of the group with this
/// [number](crate::KvExtras::group_number), or `None` if every node may have one. Must not block.
pub type NodesOfGroup = Box<dyn Fn(u64) -> Option<BTreeSet<PeerId>> + Send + Sync>;

/// A set of nodes.
#[derive(Clone, Debug)]
pub(super) enum Hosts {
    All,
    Only(BTreeSet<PeerId>),
}

impl Hosts {
    pub(super) const NONE: Self = Self::Only(BTreeSet::new());

    /// Whether the two sets have a node in common.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, Self::All) => true,
            (Self::All, Self::Only(nodes)) | (Self::Only(nodes), Self::All) => !nodes.is_empty(),
            (Self::Only(own), Self::Only(others)) => !own.is_disjoint(others),
        }
    }

    /// Adds the nodes of `other`.
    pub(super) fn add(&mut self, other: &Self) {
        match (&mut *self, other) {
            (Self::All, _) => {}
            (_, Self::All) => *self = Self::All,
            (Self::Only(own), Self::Only(others)) => own.extend(others),
        }
    }
}
