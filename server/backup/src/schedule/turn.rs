//! Decides from the nodes' reports whether this node should make a backup now.
//!
//! Time is divided into periods of one backup interval, counted from the Unix epoch, and each period needs a backup.
//! Among the nodes that are reachable and ready, the one with the lowest id makes it. The schedule has no replicated
//! state. Each node inspects its own backup destination, and learns about the other nodes' destinations from their
//! reports.

use serde::{Deserialize, Serialize};

use super::contents::DestinationContents;
use crate::archive::gaps::ArchiveReport;

/// The state of a node's backup schedule, as it is reported to the other nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ScheduleState {
    /// The Unix time at which the newest complete backup began, at any node.
    pub newest: Option<u64>,
    /// Why this node's last attempt has failed, if that still matters.
    pub error: Option<String>,
    pub activity: Activity,
    /// The state of the node's archive. It travels in a separate section of the node's report.
    #[serde(skip)]
    pub archive: ArchiveReport,
}

impl ScheduleState {
    /// The time of the newest backup in the node's own destination. Until the node has listed that,
    /// the newest backup that it knows of is used instead.
    pub(super) fn own_newest(&self) -> Option<u64> {
        self.archive.contents.as_ref().map_or(self.newest, DestinationContents::newest)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// The node is able to make a backup when one is due.
    #[default]
    Ready,
    /// The node is making a backup, or is about to.
    Working,
    /// The node leaves the next backup to the others, because it failed recently, has a wrong clock, is not a voter, or
    /// has no leader.
    Aside,
}

/// Whether the period of `every` seconds that contains `now` has no backup yet.
pub(super) fn is_due(newest: Option<u64>, now: u64, every: u64) -> bool {
    newest.is_none_or(|newest| newest < now - now % every)
}

/// Whether node `me` is responsible for a backup that is due.
pub(super) fn falls_to(me: u64, others: impl IntoIterator<Item = (u64, Activity)>) -> bool {
    others.into_iter().all(|(id, activity)| match activity {
        Activity::Ready => id > me,
        Activity::Working => false,
        Activity::Aside => true,
    })
}

/// Whether this node's clock, which reads `own`, is in the minority: more nodes agree with some different reading in
/// `others` than agree with `own`. Two readings agree if they differ by at most `tolerance`.
///
/// The largest set of nodes that agree is never outvoted, so some node always remains to make the backups.
pub(super) fn is_clock_outvoted(own: u64, others: &[u64], tolerance: u64) -> bool {
    let agree = |one: u64, other: u64| one.abs_diff(other) <= tolerance;
    let votes_for = |time| others.iter().chain([&own]).filter(|&&it| agree(it, time)).count();
    others.iter().any(|&time| !agree(time, own) && votes_for(time) > votes_for(own))
}

#[cfg(test)]
mod tests {
    use super::Activity::{Aside, Ready, Working};
    use super::*;

    #[test]
    fn a_period_gets_one_backup_from_the_lowest_node_that_is_ready() {
        assert!(is_due(None, 3700, 3600) && is_due(Some(3599), 3600, 3600));
        assert!(!is_due(Some(3600), 7199, 3600) && !is_due(Some(7200), 7199, 3600));

        assert!(falls_to(2, [(3, Ready)]) && falls_to(2, [(1, Aside)]));
        assert!(!falls_to(2, [(1, Ready)]) && !falls_to(1, [(3, Working)]));
    }

    #[test]
    fn a_clock_is_outvoted_only_by_a_larger_set_of_clocks_that_agree() {
        assert!(is_clock_outvoted(1000, &[8200, 8203], 10), "behind");
        assert!(is_clock_outvoted(9000, &[8200, 8203], 10), "ahead");
        assert!(!is_clock_outvoted(8200, &[1000, 8203], 10), "in the majority");
        assert!(!is_clock_outvoted(1000, &[8200], 10), "a tie");
        assert!(!is_clock_outvoted(1000, &[5000, 8200], 10), "all differ");
    }
}
