//! A summary of a hash's field expiry times, which the keyspace can read without opening the hash.
//!
//! A hash's value consists of a header and a body. If the hash has expiring fields, its body begins with the summary
//! below. The first byte, 2 or 3, identifies the summary, because an encoded dictionary begins with 0 or 1. A field's
//! expiry time is of one of two kinds: relative (a time to live) or absolute (a Unix time).
//!
//! ```text
//! u8   2; or 3 if the hash has times of both kinds

//! i64  the origin: the time of the keyspace's clock from which the hash counts
//! i64  the earliest time of a field
//! i64  the latest time of a field; the highest number if a field has none
//! i64  after a 3: the latest time that counts from the origin
//! i64  after a 3: the earliest absolute time
//! ```
//!
//! Relative field times count from the *origin*, a time that is stored once for the whole hash. Each Raft group has its
//! own clock, so a hash's times must be converted when it migrates to another group. With an origin, only that one
//! number changes, and none of the hash's chunks. An absolute deadline does not count from the origin. It is stored as
//! a Unix time plus 2^62, and so sorts after all relative times.

use crate::clock::{Clock, absolute_deadline, unix_time_in};
use crate::collection::header::Header;
use crate::key::{Kind, Value};

const MARK: u8 = 2;
const MARK_OF_BOTH_KINDS: u8 = 3;

/// The offset that is added to absolute deadlines. All lower times are relative to the origin.
pub(crate) const ABSOLUTE_TIMES: i64 = 1 << 62;

/// The time of a field that does not expire.
pub(crate) const NEVER: i64 = i64::MAX;

/// The summary of a hash's field expiry times. All times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldTimes {
    pub(crate) origin: i64,
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// If the hash has both relative and absolute expiry times: the latest relative time, and the earliest absolute
    /// time.
    pub(crate) kind_boundary: Option<[i64; 2]>,
}

impl FieldTimes {
    /// The times of `value`, if it is a hash with expiring fields.
    #[inline]
    pub(crate) fn of(value: Value<&[u8]>) -> Option<Self> {
        Self::take(&mut body_of(value.kind, value.bytes)?)
    }

    /// Takes the times from the beginning of a hash's `body`, if it has any.
    pub(crate) fn take(body: &mut &[u8]) -> Option<Self> {
        let (&mark, mut rest) =
            body.split_first().filter(|(mark, _)| [MARK, MARK_OF_BOTH_KINDS].contains(mark))?;
        let [origin, first, last] = take_numbers(&mut rest)?;
        let kind_boundary = if mark == MARK { None } else { Some(take_numbers(&mut rest)?) };
        *body = rest;
        Some(Self { origin, first, last, kind_boundary })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.push(if self.kind_boundary.is_some() { MARK_OF_BOTH_KINDS } else { MARK });
        let numbers = [self.origin, self.first, self.last]
            .into_iter()
            .chain(self.kind_boundary.into_iter().flatten());
        out.extend(numbers.flat_map(i64::to_le_bytes));
    }

    /// Returns a copy of the hash value `bytes`, in which all relative field deadlines are later by `millis`. Only the
    /// origin changes. Returns `None` unless the value is a hash with expiring fields.
    pub(crate) fn shift(kind: Kind, bytes: &[u8], millis: i64) -> Option<Vec<u8>> {
        let mut body = body_of(kind, bytes)?;
        let header = &bytes[..bytes.len() - body.len()];
        let times = Self::take(&mut body)?;

        let mut shifted = header.to_vec();
        Self { origin: times.origin.saturating_add(millis), ..times }.write(&mut shifted);
        shifted.extend_from_slice(body);
        Some(shifted)
    }

    /// Converts a `time` that is stored in the hash to a deadline.
    pub(crate) fn deadline_of(self, time: i64) -> u64 {
        let unix_millis = u64::try_from(time.saturating_sub(ABSOLUTE_TIMES)).ok();
        let relative = || self.origin.saturating_add(time).try_into().unwrap_or(0);
        unix_millis.and_then(absolute_deadline).unwrap_or_else(relative)
    }

    /// The inverse of [`deadline_of`](Self::deadline_of).
    pub(crate) fn time_of(self, deadline: u64) -> i64 {
        match unix_time_in(deadline) {
            Some(unix_millis) => ABSOLUTE_TIMES + unix_millis.cast_signed(),
            None => deadline.cast_signed().saturating_sub(self.origin),
        }
    }

    /// The earliest deadline of each kind that the hash has.
    pub(crate) fn first_deadlines(self) -> impl Iterator<Item = u64> {
        let first_absolute = self.kind_boundary.map(|[_, time]| time);
        [self.first].into_iter().chain(first_absolute).map(move |time| self.deadline_of(time))
    }

    /// The time of the `clock` at which the first field expires.
    pub(crate) fn first_deadline(self, clock: Clock) -> u64 {
        self.first_deadlines().map(|deadline| clock.resolve(deadline)).fold(u64::MAX, u64::min)
    }

    /// The time of the `clock` after which no field is left, if all fields expire.
    pub(crate) fn last_deadline(self, clock: Clock) -> Option<u64> {
        let last_relative = self.kind_boundary.map(|[time, _]| time);
        let times = [self.last].into_iter().chain(last_relative).filter(|_| self.last != NEVER);
        times.map(|time| clock.resolve(self.deadline_of(time))).max()
    }
}

fn take_numbers<const N: usize>(bytes: &mut &[u8]) -> Option<[i64; N]> {
    let numbers: &[_; N] = bytes.as_chunks().0.first_chunk()?;
    *bytes = &bytes[size_of_val(numbers)..];
    Some(numbers.map(i64::from_le_bytes))
}

#[inline]
fn body_of(kind: Kind, mut bytes: &[u8]) -> Option<&[u8]> {
    // The value can be empty: a write that changes a value in place first takes its bytes out of the memtable.
    if kind != Kind::Hash || bytes.is_empty() {
        return None;
    }
    Header::take(&mut bytes);
    Some(bytes)
}
