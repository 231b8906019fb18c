//! A peer's applied index, and the bytes that a leader has appended but not yet applied.

use std::time::Instant;

use crate::log::Log;
use crate::types::{Entry, Index};

/// The progress of the applier.
#[derive(Debug)]
pub(crate) struct Applied {
    /// `lastApplied` of Figure 2.
    pub(crate) index: Index,
    /// A follower's applier takes no entries before this moment.
    pub(crate) paused_until: Option<Instant>,
    /// The logical bytes of a leader's entries after `counted_from`. They count against
    /// `Options::unapplied_bytes_max`.
    pub(crate) pending_bytes: u64,
    counted_from: Index,
}

impl Applied {
    pub(crate) fn up_to(index: Index) -> Self {
        Self { index, paused_until: None, pending_bytes: 0, counted_from: 0 }
    }

    /// Starts a new leader's count with the entries after `index`.
    pub(crate) fn count_from(&mut self, index: Index, log: &Log) {
        self.counted_from = index;
        self.pending_bytes = log.bytes_between(index, log.last().index);
    }

    /// Counts an entry that the leader has appended.
    pub(crate) fn add(&mut self, entry: &Entry) {
        self.pending_bytes += entry.logical_bytes();
    }

    /// Stops counting the entries up to `index`, which are applied or compacted.
    pub(crate) fn discount_up_to(&mut self, index: Index, log: &Log) {
        if index > self.counted_from {
            self.pending_bytes -= log.bytes_between(self.counted_from, index);
            self.counted_from = index;
        }
    }
}
