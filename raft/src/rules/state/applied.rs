//! A peer's applied index, and the entries that it has yet to apply.

use std::time::Instant;

use crate::log::{ENTRY_OVERHEAD_BYTES, Log};
use crate::types::Index;

/// The progress of the applier.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Applied {
    /// `lastApplied` of Figure 2.
    pub(crate) index: Index,
    /// A follower's applier takes no entries before this moment.
    pub(crate) paused_until: Option<Instant>,
    /// Whether this follower refused the leader's last entries because too many are unapplied.
    pub(crate) is_backlogged: bool,
    /// Whether the applier gets only entries that are on this peer's own disk.
    pub(crate) follows_disk: bool,
    /// Whether the applier's current work is to serve reads.
    pub(crate) is_serving_reads: bool,
    /// The logical bytes of the log's entries up to `index`.
    log_bytes: u64,
}

impl Applied {
    pub(crate) fn up_to(index: Index) -> Self {
        Self {
            index,
            paused_until: None,
            is_backlogged: false,
            follows_disk: false,
            is_serving_reads: false,
            log_bytes: 0,
        }
    }

    /// Records that the entries up to `index` are applied.
    pub(crate) fn advance(&mut self, index: Index, log: &Log) {
        assert!(index >= self.index, "last_applied {} → {index}", self.index);
        let base = log.base().index;
        self.log_bytes += log.bytes_between(self.index.max(base), index.max(base));
        self.index = index;
    }

    /// Recomputes the byte count after the base of `log` has moved.
    pub(crate) fn on_compacted(&mut self, log: &Log) {
        let base = log.base().index;
        self.log_bytes = log.bytes_between(base, self.index.max(base));
    }

    /// The logical bytes of the entries that are not applied yet.
    pub(crate) fn pending_bytes(&self, log: &Log) -> u64 {
        log.entries_bytes() - self.log_bytes
    }

    /// About how much memory those entries take.
    pub(crate) fn pending_memory_bytes(&self, log: &Log) -> u64 {
        let count = log.last().index - self.index.max(log.base().index);
        self.pending_bytes(log) + count * ENTRY_OVERHEAD_BYTES
    }
}
