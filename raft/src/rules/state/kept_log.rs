//! Compacted entries that a leader retains in memory for a follower that is lagging or down.
//!
//! Under load, a peer takes a snapshot every few seconds to keep its restart time short. If the
//! leader discarded the compacted entries each time, a follower that had merely restarted would
//! have to be sent the whole state.
//!
//! The retained entries are committed, so they remain valid in any later term. They are not
//! persisted, because the leader can always send the snapshot instead.

use std::collections::VecDeque;

use crate::log::{Log, memory_bytes};
use crate::types::{Entry, EntryId};

/// The entries just before the log's base.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "simulation", derive(Hash))]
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

    /// Appends `entries`, which follow `base`. If entries are retained already, `base` must be the
    /// last of them.
    pub(crate) fn extend(&mut self, base: EntryId, entries: VecDeque<Entry>) {
        let log = self.log.get_or_insert_with(|| Log::recovered(base, Vec::new()));
        for entry in entries {
            self.memory_bytes += memory_bytes(&entry);
            log.append(entry);
        }
    }

    /// Whether the entries' logical size exceeds `log_bytes_max`, or their memory use exceeds
    /// `memory_bytes_max`.
    pub(crate) fn exceeds(&self, log_bytes_max: u64, memory_bytes_max: u64) -> bool {
        self.log().is_some_and(|log| log.entries_bytes() > log_bytes_max)
            || self.memory_bytes > memory_bytes_max
    }
}
