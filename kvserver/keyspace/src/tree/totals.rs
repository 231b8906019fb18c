//! How many records each space has, and how many bytes they hold.

use std::ops::{Index, IndexMut, Range};

use crate::key::{
    ABSOLUTE_DEADLINES, CHUNKS, DATABASES, FIELD_DEADLINES, KeyRef, OVERDUE, Record, SPACES, Value,
    space_of,
};

/// The fewest bytes that a record takes in a snapshot besides its key and its value.
pub(crate) const RECORD_HEAD_BYTES: u64 = 15;

/// The size of one or more spaces. Tombstones do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// The number of records.
    pub records: u64,
    /// The sum of the lengths of their keys and values.
    pub bytes: u64,
}

/// The [`Total`] of each space, indexed by the space's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Totals([Total; SPACES]);

impl Default for Totals {
    fn default() -> Self {
        Self([Total::default(); SPACES])
    }
}

impl Totals {
    /// The totals of these records.
    pub(crate) fn of<'a>(records: impl Iterator<Item = Record<'a>>) -> Self {
        let mut totals = Self::default();
        records.for_each(|record| totals.count(record.key, None, record.value));
        totals
    }

    /// Updates the totals after the `old` value of `key` was replaced by the `new` one.
    pub(crate) fn count(
        &mut self,
        key: KeyRef<'_>,
        old: Option<Value<&[u8]>>,
        new: Option<Value<&[u8]>>,
    ) {
        let bytes_of = |value: Value<&[u8]>| (key.bytes.len() + value.bytes.len()) as u64;
        let total = &mut self[space_of(key.position)];
        total.records = total.records + u64::from(new.is_some()) - u64::from(old.is_some());
        total.bytes = total.bytes + new.map_or(0, bytes_of) - old.map_or(0, bytes_of);
    }

    /// The spaces that have records, in order.
    pub(crate) fn used_spaces(&self) -> impl Iterator<Item = u8> {
        (0..SPACES as u8).filter(|space| self[*space].records > 0)
    }

    /// Whether any hash may have expiring fields. Every such hash has an index record in `FIELD_DEADLINES`,
    /// `ABSOLUTE_DEADLINES` or `OVERDUE`, and the record counts of these spaces are always exact.
    pub(crate) fn may_have_expiring_fields(&self) -> bool {
        self[FIELD_DEADLINES].records + self[ABSOLUTE_DEADLINES].records + self[OVERDUE].records > 0
    }

    /// The total of these spaces together.
    pub fn sum(&self, spaces: Range<u8>) -> Total {
        spaces.fold(Total::default(), |sum, space| Total {
            records: sum.records + self[space].records,
            bytes: sum.bytes + self[space].bytes,
        })
    }

    /// The bytes of the clients' keys and values, with the chunks of their collections.
    pub fn data_bytes(&self) -> u64 {
        self.sum(0..DATABASES).bytes + self.sum(CHUNKS..CHUNKS + DATABASES).bytes
    }

    /// About how many bytes all records take in a snapshot.
    pub fn record_bytes(&self) -> u64 {
        self.0.iter().map(|total| total.bytes + RECORD_HEAD_BYTES * total.records).sum()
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
