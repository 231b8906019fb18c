//! Detects a member list that contains nodes of two different clusters.

use std::collections::BTreeSet;

use oarlock_raft::{HealthIssue, PeerId, Raft};

/// Returns a health issue if some configured members of `raft` belong to another cluster, or if this node has rejected
/// connections from such nodes (`dialers`).
pub fn other_cluster(raft: &Raft, dialers: BTreeSet<u64>) -> Option<HealthIssue> {
    let mut nodes = raft.foreign_members();
    nodes.extend(dialers.into_iter().map(PeerId));
    (!nodes.is_empty()).then(|| HealthIssue::OtherCluster { nodes: Vec::from_iter(nodes) })
}
