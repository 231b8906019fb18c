//! Entries that a snapshot covers, and that a leader keeps for a follower that is away.
//!
//! Under load, work starts a snapshot every few seconds. Without these entries, a follower that was
//! only restarted would have to be sent the whole state. They are committed, so any leader may send
//! them, and they are in memory only.

use std::collections::VecDeque;

use crate::log::{Log, memory_bytes};
use crate::types::{Entry, EntryId};

/// The entries just before the log's base.
#[derive(Debug, Default)]
pub(crate) struct KeptLog {
    /// Its last entry is the base of the log.
    log: Option<Log>,
    memory_bytes: u64,
}

impl KeptLog {
    /// The kept entries, if there are any.
    pub(crate) fn log(&self) -> Option<&Log> {
        self.log.as_ref()
    }

    /// Keeps `entries` too, which follow `base`: the last kept entry, if there is one.
    pub(crate) fn extend(&mut self, base: EntryId, entries: VecDeque<Entry>) {
        let log = self.log.get_or_insert_with(|| Log::recovered(base, Vec::new()));
        for entry in entries {
            self.memory_bytes += memory_bytes(&entry);
            log.append(entry);
        }
    }

    /// Whether the entries have more than `log_bytes_max`, or take more than `memory_bytes_max`.
    pub(crate) fn exceeds(&self, log_bytes_max: u64, memory_bytes_max: u64) -> bool {
        self.log().is_some_and(|log| log.entries_bytes() > log_bytes_max)
            || self.memory_bytes > memory_bytes_max
    }
}
