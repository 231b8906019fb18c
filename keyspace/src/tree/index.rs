//! The sparse index of a section. It says where some of the records begin, so that a search reads only
//! a few of them.
//!
//! There is one index entry for about each KiB of records. An entry has 16 bytes: the position of a
//! record, and the record's offset from the first record. Entries are read in place, like the records.

use std::ops::Range;

use crate::key::{SPACE_BITS, SPACES, space_of};

/// The length of an index entry.
pub(crate) const ENTRY_BYTES: usize = 16;

/// Two indexed records are at least this many bytes apart. On average a search reads half of them.
const STEP_BYTES: usize = 1024;

/// A search first looks at this many entries on either side of its estimate.
const NEAR_ENTRIES: usize = 64;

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
    /// Notes the next record, which has this position and `len` bytes.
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

/// The index of a section.
///
/// From one entry to the next, the position never falls, and the offset rises by at least
/// [`STEP_BYTES`]. Every offset lies within the records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SparseIndex<'a> {
    entries: &'a [[u8; ENTRY_BYTES]],
    /// The length of all records together.
    records_len: usize,
}

impl<'a> SparseIndex<'a> {
    /// The index in `bytes`. Bytes from a file must pass [`check`](Self::check) before a search.
    pub(crate) fn new(bytes: &'a [u8], records_len: usize) -> Self {
        Self { entries: bytes.as_chunks().0, records_len }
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

    /// For each space the number of entries before it, and at the end the number of all entries.
    pub(crate) fn space_starts(&self) -> Vec<usize> {
        let entries_before =
            |space| self.entries.partition_point(|entry| space_of(position_of(entry)) < space);
        (0..=SPACES as u8).map(entries_before).collect()
    }

    /// A range of offsets that holds all records of `position`, and a few records around them.
    /// `space_starts` are [those of this index](Self::space_starts).
    pub(crate) fn range_around(&self, position: u64, space_starts: &[usize]) -> Range<usize> {
        let space = usize::from(space_of(position));
        let entries_of_space = space_starts[space]..space_starts[space + 1];
        let index_of_space = Self { entries: &self.entries[entries_of_space.clone()], ..*self };

        let split = entries_of_space.start + index_of_space.count_below(position);
        let (below, rest) = self.entries.split_at(split);
        let first_above = rest.iter().find(|entry| position_of(entry) > position);
        below.last().map_or(0, offset_of)..first_above.map_or(self.records_len, offset_of)
    }

    /// How many entries have a lower position than `position`. All entries must be of its space.
    ///
    /// The positions of keys are spread evenly, so this is an interpolation search. In an index of
    /// 2 MiB it takes a quarter of the time of a binary search, which waits for memory at each step.
    /// If the estimate is far off, as for deadlines or for keys that share a slot, a binary search
    /// through all entries follows.
    fn count_below(&self, position: u64) -> usize {
        let len = self.entries.len();
        if len == 0 {
            return 0;
        }

        let estimate = self.estimate(self.estimate(0, position), position);
        let near = estimate.saturating_sub(NEAR_ENTRIES)..len.min(estimate + NEAR_ENTRIES);
        let is_below = |nth: usize| position_of(&self.entries[nth]) < position;
        let is_near = near.start.checked_sub(1).is_none_or(is_below)
            && (near.end == len || !is_below(near.end));

        let range = if is_near { near } else { 0..len };
        range.start + self.entries[range].partition_point(|entry| position_of(entry) < position)
    }

    /// The entry at which `position` would lie if positions were spread evenly, as seen from the entry
    /// `from`.
    fn estimate(&self, from: usize, position: u64) -> usize {
        let len = self.entries.len();
        let from_position = position_of(&self.entries[from]);
        let gap = u128::from(position.abs_diff(from_position));
        let distance = (gap * len as u128) >> (u64::BITS - SPACE_BITS);
        let distance = usize::try_from(distance).expect("less than there are entries");
        if position >= from_position {
            (from + distance).min(len - 1)
        } else {
            from.saturating_sub(distance)
        }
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
