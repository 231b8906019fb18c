//! The sparse index of a block of records in a snapshot file. It stores the offsets of some of the records, so that a
//! search has to read only a few records.
//!
//! There is one index entry for about each KiB of records. An entry has 16 bytes: the position of a
//! record, and the record's offset from the first record. Entries are read in place, like the records.

use std::ops::RangeInclusive;

use crate::bytes::warm;

/// The length of an index entry.
pub(crate) const ENTRY_BYTES: usize = 16;

/// Two indexed records are at least this many bytes apart. On average a search reads half of them.
const STEP_BYTES: usize = 1024;

/// A search first looks at this many entries on either side of its estimate.
const NEAR_ENTRIES: usize = 4;

/// A prefetch loads this many entries on either side of the first estimate. With hashed keys, that estimate is typically
/// wrong by about eight entries.
const WARMED_ENTRIES: usize = 12;

/// Builds the index of records that are written, or read, one after the other.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndexBuilder {
    entries: Vec<u8>,
    /// The offset of the last record that got an entry.
    last_indexed: usize,
    /// The offset of the next record.
    next_offset: usize,
}

impl IndexBuilder {
    /// Adds the next record, which has this position and `len` bytes.
    pub(crate) fn push(&mut self, position: u64, len: usize) {
        if self.next_offset - self.last_indexed >= STEP_BYTES {
            self.entries.extend(position.to_le_bytes());
            self.entries.extend((self.next_offset as u64).to_le_bytes());
            self.last_indexed = self.next_offset;
        }
        self.next_offset += len;
    }

    /// The entries since the last [`take_bytes`](Self::take_bytes), as bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.entries
    }

    /// Takes those bytes. Further entries continue the same index.
    pub(crate) fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.entries)
    }

    /// The index as bytes.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.entries
    }
}

/// The index of a block.
///
/// From one entry to the next, the position never falls, and the offset rises by at least
/// [`STEP_BYTES`]. Every offset lies within the records.
#[derive(Clone, Debug)]
pub(crate) struct SparseIndex<'a> {
    entries: &'a [[u8; ENTRY_BYTES]],
    /// The length of all records together.
    records_len: usize,
    /// The range that contains the positions of all records.
    positions: RangeInclusive<u64>,
}

impl<'a> SparseIndex<'a> {
    /// The index in `bytes`.
    pub(crate) fn new(bytes: &'a [u8], records_len: usize, positions: RangeInclusive<u64>) -> Self {
        Self { entries: bytes.as_chunks().0, records_len, positions }
    }

    /// Checks the order of the entries. An error says what is wrong.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut previous_position = 0;
        let mut previous_offset = 0_usize;
        for (nth, entry) in self.entries.iter().enumerate() {
            let position = position_of(entry);
            let offset = offset_of(entry);
            let allowed_offsets = previous_offset.saturating_add(STEP_BYTES)..self.records_len;
            if position < previous_position || !allowed_offsets.contains(&offset) {
                return Err(format!("entry {nth} of the index is out of order"));
            }
            previous_position = position;
            previous_offset = offset;
        }
        Ok(())
    }

    /// The offset at which to start scanning for `position`: that of the last indexed record with a lower position, or
    /// 0.
    pub(crate) fn start_of(&self, position: u64) -> usize {
        self.entries[..self.count_below(position)].last().map_or(0, offset_of)
    }

    /// The offset of a record that begins at `offset`, or shortly before.
    pub(crate) fn start_before(&self, offset: usize) -> usize {
        let count = self.entries.partition_point(|entry| offset_of(entry) <= offset);
        self.entries[..count].last().map_or(0, offset_of)
    }

    /// An offset shortly after the records of `position`.
    pub(crate) fn end_of(&self, position: u64) -> usize {
        let first_above = self.entries.partition_point(|entry| position_of(entry) <= position);
        self.entries.get(first_above).map_or(self.records_len, offset_of)
    }

    /// Prefetches the entries that a search for `position` is likely to read.
    pub(crate) fn warm_near(&self, position: u64) {
        let rough = self.estimate(position, 0, *self.positions.start());
        let near =
            rough.saturating_sub(WARMED_ENTRIES)..self.entries.len().min(rough + WARMED_ENTRIES);
        warm(self.entries[near].as_flattened());
    }

    /// Estimates which entry is nearest to `position`, given that entry `nth` has the position `known`. Returns 0 if
    /// there are no entries.
    fn estimate(&self, position: u64, nth: usize, known: u64) -> usize {
        let len = self.entries.len().max(1);
        let width = self.positions.end().saturating_sub(*self.positions.start());
        let spacing = (width / len as u64).max(1);
        let distance = (position.abs_diff(known) / spacing).min(len as u64) as usize;
        if position >= known { (nth + distance).min(len - 1) } else { nth.saturating_sub(distance) }
    }

    /// How many entries have a lower position than `position`.
    ///
    /// Positions are mostly distributed evenly, so this is an interpolation search. A binary search would have a cache
    /// miss at each step. If the interpolated estimate is wrong, a binary search follows, among the entries before or
    /// after the estimate.
    fn count_below(&self, position: u64) -> usize {
        let len = self.entries.len();
        let first = *self.positions.start();
        if len == 0 || position <= first {
            return 0;
        }

        let rough = self.estimate(position, 0, first);
        let estimate = self.estimate(position, rough, position_of(&self.entries[rough]));

        let is_below = |entry: &[u8; ENTRY_BYTES]| position_of(entry) < position;
        let near = estimate.saturating_sub(NEAR_ENTRIES)..len.min(estimate + NEAR_ENTRIES);
        let range = if !is_below(&self.entries[near.start]) {
            0..near.start
        } else if is_below(&self.entries[near.end - 1]) {
            near.end..len
        } else {
            near
        };
        range.start + self.entries[range].partition_point(is_below)
    }
}

fn position_of(entry: &[u8; ENTRY_BYTES]) -> u64 {
    u64::from_le_bytes(entry.as_chunks().0[0])
}

fn offset_of(entry: &[u8; ENTRY_BYTES]) -> usize {
    usize::try_from(u64::from_le_bytes(entry.as_chunks().0[1])).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
