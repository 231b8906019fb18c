//! Detects a member list that contains nodes of two different clusters.

use std::collections::BTreeSet;

use oarlock_raft::{HealthIssue, PeerId, Raft};

/// The health issue of a node that dials nodes of another cluster as members of its `raft`, or that refuses
/// such `dialers` itself.
pub fn other_cluster(raft: &Raft, dialers: BTreeSet<u64>) -> Option<HealthIssue> {
    let mut nodes = raft.foreign_members();
    nodes.extend(dialers.into_iter().map(PeerId));
    (!nodes.is_empty()).then(|| HealthIssue::OtherCluster { nodes: Vec::from_iter(nodes) })
}
