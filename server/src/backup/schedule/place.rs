//! The interface between the schedule's thread and a backup destination (a *place*), which is a directory or a bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_shards::node::ShardedNode;

use super::holding::Holding;
use super::turn::ScheduleState;
use crate::backup::copy::Summary;
use crate::backup::error::Error;
use crate::backup::source::{Source, TIME_LIMIT};

/// A report may be this many seconds old, so only a clock that differs by more counts as another one.
const REPORT_AGE_MAX: u64 = 10;

/// How often backups are made, and how many stay.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) every: Duration,
    pub(super) keep: u32,
}

impl Plan {
    /// How long one backup may take.
    pub(super) fn time_max(self) -> Duration {
        self.every.max(TIME_LIMIT)
    }

    /// By how many seconds the times that two nodes report may differ, if their clocks agree about the period.
    pub(super) fn clock_tolerance(self) -> u64 {
        self.every.as_secs().max(REPORT_AGE_MAX)
    }
}

/// What a node knows at one check.
pub(super) struct Outlook<'a> {
    pub(super) me: u64,
    /// Whether this node would make a backup that is due.
    pub(super) is_ready: bool,
    pub(super) node: &'a ShardedNode,
    /// The groups that a restore needs.
    pub(super) groups: Vec<u64>,
    /// The Unix time in seconds.
    pub(super) now: u64,
    /// What the other nodes with a schedule have said last, unless they count as down.
    pub(super) others: &'a BTreeMap<u64, ScheduleState>,
}

impl Outlook<'_> {
    pub(super) fn holdings(&self) -> impl Iterator<Item = &Holding> {
        self.others.values().filter_map(|standing| standing.archive.holding.as_ref())
    }
}

pub(super) trait Place: Send {
    /// How long [`look`](Self::look) may take beyond the usual, before the place counts as hanging.
    fn look_time_max(&self) -> Duration;

    /// Finds out what the place holds, and tends it, as far as that is due. An error stands until a look succeeds.
    fn look(&mut self, outlook: &Outlook<'_>) -> Result<(), Error>;

    /// Whether a backup is worth trying after the last look.
    fn is_usable(&self) -> bool;

    /// What the last look has found, and the backups that were made since.
    fn holding(&self) -> Holding;

    /// Whether a backup is due, and falls to this node.
    fn is_own_turn(&self, outlook: &Outlook<'_>) -> bool;

    /// Makes the backup that begins at the time of `outlook`. Returns its path or address too.
    fn back_up(
        &mut self,
        source: &Source<'_>,
        outlook: &Outlook<'_>,
    ) -> Result<(String, Summary), Error>;

    /// After the backup of the time `newest`: removes those that are not kept, unless the next look does that.
    fn remove_old(&mut self, _newest: u64) -> Result<(), Error> {
        Ok(())
    }
}
