//! The findings for a slow command that blocks others, for data that has filled the disks, and for a node with too
//! little memory for a configured limit.

use std::time::Duration;

use crate::health::assessment::Group;
use crate::health::finding::{Finding, Kind, Severity};
use crate::health::view::{ClusterView, FIRST};

/// A command is reported only after it has run for this long.
const LONG_COMMAND_MIN: Duration = Duration::from_secs(2);

/// What the leader of each group reports.
pub(super) fn findings(view: &ClusterView, groups: &[Group]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Group { id, leader, .. } in groups {
        let Some(report) = leader.and_then(|leader| view.member(leader, *id)) else { continue };
        let store = if groups.len() == 1 { "The store".to_owned() } else { format!("Group {id}") };

        if let Some((name, time)) = &report.long_command
            && *time >= LONG_COMMAND_MIN
        {
            let sentence = format!(
                "{store} has been executing one {} for {} s, and other commands wait for it.",
                name.to_uppercase(),
                time.as_secs()
            );
            let fix = "Wait for it to finish. SLOWLOG GET at the node that received it then shows the command and \
                 the client.";
            findings.push(Finding {
                groups: vec![*id],
                ..Finding::new(Kind::LongCommand, sentence, fix)
            });
        }

        if let Some(limit) = report.exceeded_disk_limit {
            let sentence = format!(
                "{store} has more data than its disks have room for ({} MiB): writes that add to it are refused.",
                limit >> 20
            );
            let fix = "Let workers empty the queues, delete keys, or enlarge the disks. If queue workers enqueue or \
                 retry jobs, name their users in reserve-users, or those jobs may be lost.";
            let finding = Finding::new(Kind::DiskLimitReached, sentence, fix);
            findings.push(Finding { severity: Severity::Critical, groups: vec![*id], ..finding });
        }
    }
    findings
}

/// The findings for nodes that have too little memory for a configured limit. Such a node lowers that limit for the
/// whole store.
pub(super) fn small_nodes(view: &ClusterView, groups: &[Group]) -> Vec<Finding> {
    let finding_of = |node: u64| {
        let lack = view.member(node, FIRST)?.lack_of_memory.as_ref()?;
        let sentence = format!("Node {node} lowers a limit of the store: {lack}.");
        let fix =
            "Restart it with more memory. Until then, long values may be refused or unreadable.";
        Some(Finding { node: Some(node), ..Finding::new(Kind::TooLittleMemory, sentence, fix) })
    };
    let members = groups.iter().filter(|group| group.id == FIRST).flat_map(|group| &group.members);
    members.filter_map(|member| finding_of(member.node)).collect()
}
