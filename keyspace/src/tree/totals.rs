//! How many records a state has, and how long they are.

use std::ops::{Index, IndexMut, Range};

use crate::key::{Place, Record, SPACES, Value, space_of};

/// The fewest bytes that a record takes in a snapshot besides its key and value.
pub const RECORD_HEAD_BYTES: u64 = 15;

/// A number of records, and the sum of the lengths of their keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    pub len: u64,
    pub bytes: u64,
}

/// The total of each space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Totals([Total; SPACES]);

impl Default for Totals {
    fn default() -> Self {
        Self([Total::default(); SPACES])
    }
}

impl Totals {
    /// The totals of these records.
    pub fn of<'a>(records: impl Iterator<Item = Record<'a>>) -> Self {
        let mut totals = Self::default();
        records.for_each(|record| totals.count(record.place, None, record.value));
        totals
    }

    /// The spaces that have records, in order.
    pub fn used_spaces(&self) -> impl Iterator<Item = u8> {
        (0..SPACES as u8).filter(|space| self[*space].len > 0)
    }

    /// The value at `place` was replaced.
    pub fn count(
        &mut self,
        place: Place<'_>,
        old: Option<Value<&[u8]>>,
        new: Option<Value<&[u8]>>,
    ) {
        let cost = |value: Value<&[u8]>| (place.key.len() + value.bytes.len()) as u64;
        let total = &mut self[space_of(place.position)];
        total.len = total.len + u64::from(new.is_some()) - u64::from(old.is_some());
        total.bytes = total.bytes + new.map_or(0, cost) - old.map_or(0, cost);
    }

    pub fn sum(&self, spaces: Range<u8>) -> Total {
        spaces.fold(Total::default(), |sum, space| Total {
            len: sum.len + self[space].len,
            bytes: sum.bytes + self[space].bytes,
        })
    }

    /// About how many bytes all records take in a snapshot.
    pub fn record_bytes(&self) -> u64 {
        self.0.iter().map(|total| total.bytes + RECORD_HEAD_BYTES * total.len).sum()
    }
}

impl Index<u8> for Totals {
    type Output = Total;

    fn index(&self, space: u8) -> &Total {
        &self.0[usize::from(space)]
    }
}

impl IndexMut<u8> for Totals {
    fn index_mut(&mut self, space: u8) -> &mut Total {
        &mut self.0[usize::from(space)]
    }
}
