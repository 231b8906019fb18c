//! When the fields of a hash expire, as far as the keyspace must know it without opening the hash.
//!
//! The body of a hash with expiring fields begins with these bytes. No dictionary begins with a 2.
//!
//! ```text
//! u8   2
//! i64  the origin: the time of the keyspace's clock from which the hash counts
//! i64  the earliest time of a field
//! i64  the latest time of a field; the highest number if a field has none
//! ```
//!
//! Each group has a clock of its own. So a move changes the origin, and no chunk.

use crate::collection::header::Header;
use crate::key::{Kind, Value};

const MARK: u8 = 2;

/// The time of a field that does not expire.
pub(crate) const NEVER: i64 = i64::MAX;

/// All times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldTimes {
    pub(crate) origin: i64,
    pub(crate) first: i64,
    pub(crate) last: i64,
}

impl FieldTimes {
    /// The times of `value`, if it is a hash with expiring fields.
    #[inline]
    pub(crate) fn of(value: Value<&[u8]>) -> Option<Self> {
        Self::take(&mut body_of(value.kind, value.bytes)?)
    }

    /// Takes the times from the beginning of a hash's `body`, if it has any.
    pub(crate) fn take(body: &mut &[u8]) -> Option<Self> {
        let rest = body.strip_prefix(&[MARK])?;
        let numbers: &[_; 3] = rest.as_chunks().0.first_chunk()?;
        let [origin, first, last] = numbers.map(i64::from_le_bytes);
        *body = &rest[size_of_val(numbers)..];
        Some(Self { origin, first, last })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.push(MARK);
        out.extend([self.origin, self.first, self.last].map(i64::to_le_bytes).as_flattened());
    }

    /// A copy of the `bytes` of a value in which all fields expire so many `millis` later; `None` if no field expires.
    pub(crate) fn shift(kind: Kind, bytes: &[u8], millis: i64) -> Option<Vec<u8>> {
        let mut body = body_of(kind, bytes)?;
        let header = &bytes[..bytes.len() - body.len()];
        let times = Self::take(&mut body)?;

        let mut shifted = header.to_vec();
        Self { origin: times.origin.saturating_add(millis), ..times }.write(&mut shifted);
        shifted.extend_from_slice(body);
        Some(shifted)
    }

    /// A `time` of the hash, by the keyspace's clock.
    pub(crate) fn deadline_of(self, time: i64) -> u64 {
        self.origin.saturating_add(time).try_into().unwrap_or(0)
    }

    /// The inverse of [`deadline_of`](Self::deadline_of).
    pub(crate) fn time_of(self, deadline: u64) -> i64 {
        deadline.cast_signed().saturating_sub(self.origin)
    }

    pub(crate) fn first_deadline(self) -> u64 {
        self.deadline_of(self.first)
    }

    /// The deadline after which no field is left, if all fields expire.
    pub(crate) fn last_deadline(self) -> Option<u64> {
        (self.last != NEVER).then(|| self.deadline_of(self.last))
    }
}

/// The earliest deadline of a field of `value`.
#[inline]
pub(crate) fn first_field_deadline(value: Value<&[u8]>) -> Option<u64> {
    FieldTimes::of(value).map(FieldTimes::first_deadline)
}

#[inline]
fn body_of(kind: Kind, mut bytes: &[u8]) -> Option<&[u8]> {
    // A value whose bytes were taken out of the memtable is empty.
    if kind != Kind::Hash || bytes.is_empty() {
        return None;
    }
    Header::take(&mut bytes);
    Some(bytes)
}
