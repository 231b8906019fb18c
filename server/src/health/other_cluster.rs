//! The finding for a node whose cluster and another one are named in one list of `--peer`.

use oarlock_raft::{HealthIssue, Raft};
use oarlock_rpc::tcp::ForeignPeers;

use super::finding::{Finding, Kind, capitalized};
use super::monitor::Monitor;

/// Adds a health check for nodes of another cluster. `raft` is this node's peer in group 1, and `dialers` are the
/// foreign nodes whose connections it has rejected.
pub(crate) fn watch(monitor: &Monitor, raft: Raft, dialers: ForeignPeers) {
    let me = monitor.me;
    monitor.add_source(move |notes| {
        let status = raft.status();
        let mut apart = raft.foreign_members();
        let issue = match &status.trouble {
            Some(HealthIssue::Refused { by }) => {
                apart.extend(by.iter().chain([&status.id]));
                status.trouble
            }
            Some(HealthIssue::FoundedApart { from, .. }) => {
                apart.extend([from, &status.id]);
                status.trouble
            }
            _ => oarlock_node::other_cluster(&raft, dialers.ids()),
        };
        let Some(issue) = issue else { return };

        let sentence =
            format!("Node {me} is listed together with nodes that do not belong to its cluster.");
        let cure = capitalized(&issue.explain(status.id, &status.configuration));
        let finding = Finding::new(Kind::ForeignNode, sentence, format!("{cure}."));
        notes.findings.push(Finding { node: Some(me), ..finding });
        notes.apart = apart.iter().map(|node| node.0).collect();
    });
}
