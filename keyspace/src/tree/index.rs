//! The sparse index of a section: where some of its records begin, so that any record is found in a few steps.
//!
//! There is an index entry for each KiB of records. It has 16 bytes: `u64` the position of a record, and `u64` how far
//! the record is behind the first one. Entries are read as bytes where they lie: in memory, or behind the records of a
//! mapped snapshot.

use std::ops::Range;

use crate::key::{SPACE_BITS, SPACES, space_of};

/// An index entry stands for so many bytes of records, or for one longer record. A search reads half of them.
const STEP_BYTES: usize = 1024;

/// A search first looks at so many entries on either side of where the position should be.
const NEAR: usize = 64;

/// The length of an index entry.
pub const ENTRY_BYTES: usize = 16;

/// Makes the index of records that are written, or read, one after the other.
#[derive(Debug, Default)]
pub struct IndexBuilder {
    entries: Vec<u8>,
    /// Where the record of the last entry begins.
    last: usize,
    /// The end of the records so far.
    end: usize,
}

impl IndexBuilder {
    /// The next record has this position and so many bytes.
    pub fn push(&mut self, position: u64, len: usize) {
        if self.end - self.last >= STEP_BYTES {
            self.entries.extend([position, self.end as u64].map(u64::to_le_bytes).as_flattened());
            self.last = self.end;
        }
        self.end += len;
    }

    /// The index, as bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        self.entries
    }
}

/// The index of records that have `end` bytes together.
///
/// Invariants: positions never fall, and offsets rise, by a step at least, to the last one below the end.
#[derive(Clone, Copy, Debug)]
pub struct SparseIndex<'a> {
    entries: &'a [[u8; ENTRY_BYTES]],
    end: usize,
}

impl<'a> SparseIndex<'a> {
    /// An index that was checked, or made here.
    pub fn new(bytes: &'a [u8], end: usize) -> Self {
        Self { entries: bytes.as_chunks().0, end }
    }

    /// An error says what is wrong with the index.
    pub fn check(&self) -> Result<(), String> {
        let (mut position, mut offset) = (0, 0_usize);
        for (n, entry) in self.entries.iter().enumerate() {
            let (next_position, next_offset) = (position_of(entry), offset_of(entry));
            let is_next =
                next_position >= position && next_offset >= offset.saturating_add(STEP_BYTES);
            if !is_next || next_offset >= self.end {
                return Err(format!("entry {n} of the index is out of order"));
            }
            (position, offset) = (next_position, next_offset);
        }
        Ok(())
    }

    /// How many entries come before each space, and how many there are in all.
    pub fn spaces(&self) -> Vec<usize> {
        let before =
            |space| self.entries.partition_point(|entry| space_of(position_of(entry)) < space);
        (0..=SPACES as u8).map(before).collect()
    }

    /// A range of the records that has all those of `position`, and some before and behind. `spaces` are [this
    /// index's](Self::spaces).
    pub fn around(&self, position: u64, spaces: &[usize]) -> Range<usize> {
        let space = usize::from(space_of(position));
        let of_space = Self { entries: &self.entries[spaces[space]..spaces[space + 1]], ..*self };
        let (before, rest) = self.entries.split_at(spaces[space] + of_space.count_below(position));
        let behind = rest.iter().find(|entry| position_of(entry) > position);
        before.last().map_or(0, offset_of)..behind.map_or(self.end, offset_of)
    }

    /// How many entries, all of one space, have a lower position than this.
    ///
    /// Positions of keys are as good as random, so the search begins where the entry lies if all are spread evenly. In an index of
    /// 2 MiB that takes a quarter of the time of a binary search through all entries, which waits for memory at each step.
    /// Such a search remains for deadlines, and for keys that share a slot.
    fn count_below(&self, position: u64) -> usize {
        let all = 0..self.entries.len();
        if all.is_empty() {
            return 0;
        }
        let guess = self.guess(self.guess(0, position), position);
        let near = guess.saturating_sub(NEAR)..all.end.min(guess + NEAR);
        let is_below = |n: usize| position_of(&self.entries[n]) < position;
        let is_near = near.start.checked_sub(1).is_none_or(is_below)
            && (near.end == all.end || !is_below(near.end));
        let range = if is_near { near } else { all };
        range.start + self.entries[range].partition_point(|entry| position_of(entry) < position)
    }

    /// Where `position` lies, as seen from the entry `from`, if positions are spread evenly.
    fn guess(&self, from: usize, position: u64) -> usize {
        let (count, here) = (self.entries.len(), position_of(&self.entries[from]));
        let distance =
            (u128::from(position.abs_diff(here)) * count as u128) >> (u64::BITS - SPACE_BITS);
        let distance = usize::try_from(distance).expect("less than there are entries");
        if position >= here {
            (from + distance).min(count - 1)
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
