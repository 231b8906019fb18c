//! The interface between the schedule's thread and a backup destination, which is a directory or a bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_shards::node::ShardedNode;

use super::contents::DestinationContents;
use super::turn::ScheduleState;
use crate::copy::Summary;
use crate::error::Error;
use crate::source::{Source, TIME_LIMIT};

/// The maximum age, in seconds, of another node's report. If the time in a report differs from this node's clock by
/// less, that does not indicate clock skew.
const REPORT_AGE_MAX: u64 = 10;

/// How often backups are made, and how many are retained.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) every: Duration,
    pub(super) keep: u32,
}

impl Policy {
    /// How long one backup may take.
    pub(super) fn time_max(self) -> Duration {
        self.every.max(TIME_LIMIT)
    }

    /// By how many seconds the times reported by two nodes may differ while their clocks still count as agreeing.
    pub(super) fn clock_tolerance(self) -> u64 {
        self.every.as_secs().max(REPORT_AGE_MAX)
    }
}

/// What a node knows at one check.
pub(super) struct CheckContext<'a> {
    pub(super) me: u64,
    /// Whether this node would make a backup that is due.
    pub(super) is_ready: bool,
    /// The Unix time at which this node's last attempt at a backup began, if that attempt has failed.
    pub(super) failed_backup: Option<u64>,
    pub(super) node: &'a ShardedNode,
    /// The groups that a restore needs.
    pub(super) groups: Vec<u64>,
    /// The Unix time in seconds.
    pub(super) now: u64,
    /// The latest schedule states of the other nodes that have a schedule and are not considered down.
    pub(super) others: &'a BTreeMap<u64, ScheduleState>,
}

impl CheckContext<'_> {
    pub(super) fn all_contents(&self) -> impl Iterator<Item = &DestinationContents> {
        self.others.values().filter_map(|schedule_state| schedule_state.archive.contents.as_ref())
    }
}

pub(super) trait Destination: Send {
    /// The extra time that [`look`](Self::look) may take before the destination is considered hung.
    fn look_time_max(&self) -> Duration;

    /// Inspects the destination, and performs any maintenance that is due. An error is reported until a later call
    /// succeeds.
    fn look(&mut self, context: &CheckContext<'_>) -> Result<(), Error>;

    /// Whether a backup is worth attempting, judging by the last `look`.
    fn is_usable(&self) -> bool;

    /// Whether this node makes no backups because a majority of the nodes disagree with its clock.
    fn has_wrong_clock(&self) -> bool {
        false
    }

    /// What the last `look` found, plus the backups made since.
    fn contents(&self) -> DestinationContents;

    /// The size of the backups that [`look`](Self::look) deletes if the node's data needs their disk space.
    fn reclaimable_bytes(&self) -> u64 {
        0
    }

    /// The ids of the other clusters that have recently written to the destination, as far as that can be detected.
    fn live_neighbours(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Whether a backup is due, and this node is the one to make it.
    fn is_own_turn(&self, context: &CheckContext<'_>) -> bool;

    /// Makes a backup whose start time is that of `context`. Returns its path or address, and a summary.
    fn back_up(
        &mut self,
        source: &Source<'_>,
        context: &CheckContext<'_>,
    ) -> Result<(String, Summary), Error>;

    /// Applies the retention policy after the backup at time `newest`. The default does nothing, for destinations whose
    /// next `look` does this.
    fn remove_old(&mut self, _newest: u64) -> Result<(), Error> {
        Ok(())
    }
}
