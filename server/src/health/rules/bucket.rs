//! Combines the findings of the nodes that share a bucket, so that one fault is one finding.

use crate::health::finding::{Finding, Kind, capitalized};
use crate::health::view::ClusterView;
use oarlock_sync::display::listed;

/// The findings that an unusable destination causes, beginning with the one that says most about the cause.
pub(in crate::health) const SYMPTOMS: [Kind; 4] =
    [Kind::ArchiveFailed, Kind::BackupPlaceFails, Kind::BackupFailed, Kind::BackupOverdue];

/// These words distinguish a failure from the other problems that are reported as [`Kind::BackupPlaceFails`].
pub(in crate::health) const UNUSABLE_DESTINATION: &str = "cannot use its backup destination";

/// These words mark the finding of a node whose archive lags although the node has seen no error.
pub(in crate::health) const LAGGING: &str = "does not keep up";

/// The findings of several nodes are combined if they have the same bucket and the same fault.
#[derive(PartialEq)]
enum Fault {
    /// The nodes' errors cannot be compared, because each node fails at a different request. With a wrong key, for
    /// example, the leader cannot upload a log object while another node cannot list the backups.
    Unusable,
    /// The archive lags, and no node has an upload error that explains it. A failed listing or an overdue backup at
    /// another node must not hide this, because only this finding says that recent writes are not in the bucket.
    Slow,
    /// Something that every node sees in the bucket. This is the finding's sentence without the node's id.
    Observation(String),
}

/// Returns the findings that the nodes have reported about themselves, with one finding for each fault of a bucket.
pub(super) fn reported_findings(view: &ClusterView) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut shared: Vec<((&str, Fault), Vec<Finding>)> = Vec::new();
    for (node, report) in view.reports() {
        for finding in &report.findings {
            let finding = Finding { node: Some(node), ..finding.clone() };
            let bucket = report.backup_bucket.as_deref();
            let Some(key) = bucket.and_then(|it| Some((it, fault_of(view, it, &finding, node)?)))
            else {
                findings.push(finding);
                continue;
            };
            match shared.iter_mut().find(|(known, _)| *known == key) {
                Some((_, same)) => same.push(finding),
                None => shared.push((key, vec![finding])),
            }
        }
    }
    findings.extend(shared.into_iter().filter_map(|((bucket, _), same)| combine(bucket, same)));
    findings
}

fn has_upload_error(view: &ClusterView, bucket: &str) -> bool {
    let users =
        view.reports().filter(|(_, report)| report.backup_bucket.as_deref() == Some(bucket));
    let mut findings = users.flat_map(|(_, report)| &report.findings);
    findings.any(|it| it.kind == Kind::ArchiveFailed && !it.sentence.contains(LAGGING))
}

fn fault_of(view: &ClusterView, bucket: &str, finding: &Finding, node: u64) -> Option<Fault> {
    let is_observation = match finding.kind {
        Kind::ArchiveGap => true,
        Kind::BackupPlaceFails => !finding.sentence.contains(UNUSABLE_DESTINATION),
        _ => false,
    };
    if is_observation {
        Some(Fault::Observation(finding.sentence.replace(&format!("node {node} "), "")))
    } else if finding.kind == Kind::ArchiveFailed && !has_upload_error(view, bucket) {
        Some(Fault::Slow)
    } else {
        SYMPTOMS.contains(&finding.kind).then_some(Fault::Unusable)
    }
}

/// Returns the most informative of `findings`, extended by the list of all their nodes.
fn combine(bucket: &str, findings: Vec<Finding>) -> Option<Finding> {
    let nodes: Vec<u64> = findings.iter().filter_map(|it| it.node).collect();
    // A node that only sees the archive lag behind does not know the error at the node that uploads it.
    let rank = |it: &Finding| {
        (it.sentence.contains(LAGGING), SYMPTOMS.iter().position(|kind| *kind == it.kind))
    };
    let mut finding = findings.into_iter().min_by_key(rank)?;
    if nodes.len() > 1 {
        let nodes = capitalized(&listed("node", &nodes));
        finding.sentence = format!("{} {nodes} use {bucket} and are affected.", finding.sentence);
    }
    Some(finding)
}
