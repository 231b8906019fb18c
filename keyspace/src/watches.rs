//! The keys that clients watch, as part of the replicated state.
//!
//! To watch a key gives it a mark with a new number, unless it has one. Every write to the key removes the mark. So a key
//! that still has the same mark was not written, even if it was absent then and is absent now. Marks belong to no client:
//! when there are too many, those that were watched longest ago go, and their transactions fail as if the key had changed.

use std::collections::BTreeMap;

use crate::encoding::{Input, put_varint};

/// A mark outlives so many further watches, of any keys. There are at most twice as many marks.
const LIFE: u64 = 1 << 16;

/// The marks, by the position of their key.
#[derive(Clone, Debug, Default)]
pub struct Watches {
    /// The numbers of the first and the last watch since the key was written.
    marks: BTreeMap<u64, (u64, u64)>,
    count: u64,
}

impl Watches {
    pub fn add(&mut self, position: u64) {
        self.count += 1;
        self.marks.entry(position).or_insert((self.count, 0)).1 = self.count;
        if self.count.is_multiple_of(LIFE) {
            self.marks.retain(|_, (_, last)| *last >= self.count - LIFE);
        }
    }

    pub fn mark(&self, position: u64) -> Option<u64> {
        self.marks.get(&position).map(|(first, _)| *first)
    }

    pub fn remove(&mut self, position: u64) {
        self.marks.remove(&position);
    }

    /// Removes the marks at `positions`, and counts on from `first` at least.
    pub fn reset(&mut self, positions: std::ops::Range<u64>, first: u64) {
        self.marks.retain(|position, _| !positions.contains(position));
        self.count = self.count.max(first);
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let marks =
            self.marks.iter().flat_map(|(&position, &(first, last))| [position, first, last]);
        for number in [self.count, self.marks.len() as u64].into_iter().chain(marks) {
            put_varint(out, number);
        }
    }

    pub fn read(input: &mut Input<'_>) -> Result<Self, String> {
        let mut next = || input.varint("watch");
        let (count, len) = (next()?, next()?);
        let marks = (0..len).map(|_| Ok((next()?, (next()?, next()?))));
        Ok(Self { marks: marks.collect::<Result<_, String>>()?, count })
    }
}
