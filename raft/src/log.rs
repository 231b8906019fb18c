//! The in-memory log: all entries after the last snapshot.
//!
//! The last entry that the snapshot covers is the log's *base*. Replication and the applier read
//! entries from here, and not from the log files. This log can be ahead of the disk; `mutation.rs`
//! tracks how much of it is durable.

use std::collections::VecDeque;

use crate::mistake;
use crate::types::{Entry, EntryId, Index, Term};

/// The approximate memory use of an entry, excluding its payload. It covers the entry's slot in the
/// log's buffer, and the allocations that hold and share the payload. The buffer doubles when it
/// grows, so it may also have unused slots.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 160;

/// About how much memory `entry` takes.
pub(crate) fn memory_bytes(entry: &Entry) -> u64 {
    ENTRY_OVERHEAD_BYTES + if entry.data.is_mapped() { 0 } else { entry.data.len() as u64 }
}

/// The entries after `base`.
///
/// Invariants, asserted where entries enter:
/// 1. Indexes are contiguous, from `base.index + 1`.
/// 2. Terms never fall, and none is below `base.term`.
/// 3. `base` never moves back.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The last entry the snapshot covers (`last_included`); `0@0` without a snapshot.
    base: EntryId,
    entries: VecDeque<Entry>,
    /// The sum of the entries' logical bytes.
    entries_bytes: u64,
}

impl Log {
    /// The log a peer restarts with.
    pub(crate) fn recovered(base: EntryId, entries: Vec<Entry>) -> Self {
        let mut last = base;
        let mut entries_bytes = 0;
        for entry in &entries {
            assert_follows(entry.id, last);
            entries_bytes += entry.logical_bytes();
            last = entry.id;
        }
        // The vector's buffer is reused. Copying would hold a long log in memory twice.
        Self { base, entries: entries.into(), entries_bytes }
    }

    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |entry| entry.id)
    }

    /// The payload and fixed fields of all entries, in bytes.
    pub(crate) fn entries_bytes(&self) -> u64 {
        self.entries_bytes
    }

    /// The id of the entry at `index`, which may be the base; `None` outside the log.
    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.position(index).map(|at| self.entries[at].id)
    }

    /// Whether an entry with this index and term is in the log, or is its base.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    /// Appends an entry at the end.
    pub(crate) fn append(&mut self, entry: Entry) {
        assert_follows(entry.id, self.last());
        self.entries_bytes += entry.logical_bytes();
        self.entries.push_back(entry);
    }

    /// Replaces an entry's payload by that of `copy`, if the log still has the entry with that id.
    pub(crate) fn replace(&mut self, copy: &Entry) {
        let held = self.position(copy.id.index).map(|at| &mut self.entries[at]);
        if let Some(entry) = held.filter(|entry| entry.id == copy.id) {
            entry.data = copy.data.clone();
        }
    }

    /// Drops every entry from `index` on.
    pub(crate) fn truncate_from(&mut self, index: Index) {
        assert!(index > self.base.index, "truncate {index} at or below the base {}", self.base);
        while self.last().index >= index {
            let dropped = self.entries.pop_back().expect("the last entry is above the base");
            self.entries_bytes -= dropped.logical_bytes();
        }
    }

    /// Moves the log's base up to `base`. If the log holds that entry, the entries after it are
    /// kept; otherwise all entries are discarded (Figure 13, steps 6 and 7).
    ///
    /// Returns whether the log held `base`, and the discarded entries. Freeing those can take long,
    /// so the caller drops them outside the lock.
    pub(crate) fn compact(&mut self, base: EntryId) -> (bool, VecDeque<Entry>) {
        assert!(base.index > self.base.index, "base {} → {base} moves back", self.base);
        let held = self.holds(base)
            || (mistake!(InstallKeepsConflict) && self.id_at(base.index).is_some());
        let covered = if held {
            usize::try_from(base.index - self.base.index).expect("the entries are in memory")
        } else {
            self.entries.len()
        };

        let kept = self.entries.split_off(covered);
        self.entries_bytes = kept.iter().map(Entry::logical_bytes).sum();
        let discarded = std::mem::replace(&mut self.entries, kept);
        self.base = base;
        (held, discarded)
    }

    /// The logical bytes of the entries in `after + 1..=through`.
    pub(crate) fn bytes_between(&self, after: Index, through: Index) -> u64 {
        let at = |index: Index| usize::try_from(index - self.base.index).unwrap_or(usize::MAX);
        self.entries.range(at(after)..at(through)).map(Entry::logical_bytes).sum()
    }

    /// Finds the longest suffix of the log whose size is at most `bytes_max`, and returns the index
    /// of its first entry. Sizes are in logical bytes: an entry's payload plus its fixed fields.
    pub(crate) fn first_index_of_last_bytes(&self, bytes_max: u64) -> Index {
        let mut bytes = 0;
        let newest_first = self.entries.iter().rev().take_while(|entry| {
            bytes += entry.logical_bytes();
            bytes <= bytes_max
        });
        let count = newest_first.count() as Index;
        self.last().index + 1 - count
    }

    /// Clones the entries from index `from` on, which must be above the base. Payloads are shared,
    /// not copied.
    ///
    /// Returns at most `count_max` entries with at most `bytes_max` of payload, but always includes
    /// the first entry, however large.
    pub(crate) fn slice(&self, from: Index, count_max: usize, bytes_max: usize) -> Vec<Entry> {
        let Some(start) = self.position(from) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |(nth, entry): &(usize, &Entry)| {
            bytes += entry.data.len();
            *nth == 0 || bytes <= bytes_max
        };
        // Count first, so that the vector is allocated once: the peer's lock is held.
        let count =
            self.entries.range(start..).take(count_max).enumerate().take_while(fits).count();
        self.entries.range(start..start + count).cloned().collect()
    }

    /// The first index of the run of entries that share the term of the one at `index`.
    pub(crate) fn first_index_of_term_at(&self, index: Index) -> Index {
        let term = self.id_at(index).map(|id| id.term);
        let in_run = |i: &Index| self.id_at(*i).map(|id| id.term) == term;
        (self.base.index + 1..=index).rev().take_while(in_run).last().unwrap_or(index)
    }

    /// The last index whose entry has a term of at most `term`; the base's index if none has.
    pub(crate) fn last_index_up_to_term(&self, term: Term) -> Index {
        self.base.index + self.entries.partition_point(|entry| entry.id.term <= term) as Index
    }

    fn position(&self, index: Index) -> Option<usize> {
        let at = usize::try_from(index.checked_sub(self.base.index + 1)?).ok()?;
        (at < self.entries.len()).then_some(at)
    }
}

/// Asserts invariants 1 and 2 for an entry that follows `last`.
fn assert_follows(id: EntryId, last: EntryId) {
    assert_eq!(id.index, last.index + 1, "append {id} after {last}");
    assert!(id.term >= last.term, "append {id} after {last}");
}

#[cfg(feature = "simulation")]
mod model;
#[cfg(test)]
mod tests;
