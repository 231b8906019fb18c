//! The expiry times (deadlines) of one hash's fields, indexed both by field and by time.
//!
//! There are two kinds of deadline. A *relative* deadline, as `HEXPIRE` sets it, is a time of the replicated clock. It
//! is stored as an offset from a base time of the hash, `FieldTimes::origin`. An *absolute* deadline, as `HEXPIREAT`
//! sets it, is a Unix time. It is stored with the constant `ABSOLUTE_TIMES` added, so all absolute deadlines sort after
//! all relative ones. Up to feature level 3, a Unix time is converted to a relative deadline instead.

use crate::clock::Clock;
use crate::collection::field_times::{ABSOLUTE_TIMES, FieldTimes, NEVER};
use crate::collection::{BTree, Chunks, Dict, Element};
use crate::operation::OpError;

const TIME_BYTES: usize = 8;

pub(super) struct Deadlines<'a> {
    /// A summary of the deadlines, including the earliest time (`first`) and the latest (`last`).
    ///
    /// In memory, `times.last` is always the latest time in `by_time`. In the serialised summary, `last` is the time at
    /// which the whole hash expires, so it is `NEVER` unless every field has a deadline.
    times: FieldTimes,
    by_field: Dict<'a>,
    /// The index by time. Each key is an encoded time followed by the field's name.
    by_time: BTree<'a>,
}

impl Default for Deadlines<'_> {
    fn default() -> Self {
        let times = FieldTimes { origin: 0, first: NEVER, last: i64::MIN, kind_boundary: None };
        Self { times, by_field: Dict::default(), by_time: BTree::default() }
    }
}

impl<'a> Deadlines<'a> {
    /// Decodes the deadlines at the start of a hash's body, if [`write`](Self::write) stored any there.
    pub(super) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let times = FieldTimes::take(input)?;
        let last = decode(input.split_off(..TIME_BYTES)?);
        Some(Self {
            times: FieldTimes { last, ..times },
            by_field: Dict::take(input),
            by_time: BTree::take(input),
        })
    }

    /// Appends the deadlines of a hash with `field_count` fields.
    pub(super) fn write(&self, field_count: usize, out: &mut Vec<u8>) {
        let last = if self.by_time.len() == field_count { self.times.last } else { NEVER };
        FieldTimes { last, ..self.times }.write(out);
        out.extend(encode(self.times.last));
        self.by_field.write(out);
        self.by_time.write(out);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_time.is_empty()
    }

    /// The time of the `clock` at which the first field expires.
    pub(super) fn earliest(&self, clock: Clock) -> u64 {
        self.times.first_deadline(clock)
    }

    /// The Unix time, in milliseconds, at which the first field expires.
    pub(super) fn earliest_unix_millis(&self, clock: Clock) -> u64 {
        self.times.first_deadlines().map(|it| clock.unix_millis_of(it)).fold(u64::MAX, u64::min)
    }

    /// The field with the [`earliest`](Self::earliest) deadline.
    pub(super) fn earliest_field(
        &self,
        chunks: &Chunks<'_>,
        clock: Clock,
    ) -> Result<Option<Vec<u8>>, OpError> {
        let is_first =
            clock.resolve(self.times.deadline_of(self.times.first)) == self.earliest(clock);
        let rank = if is_first { 0 } else { self.count_relative(chunks)? };
        Ok(self.by_time.at(chunks, rank)?.map(|element| element.key[TIME_BYTES..].to_vec()))
    }

    /// The number of fields that expire before `millis`, which is a time of the replicated `clock`. `millis` must not
    /// be 0.
    pub(super) fn count_before(
        &self,
        chunks: &Chunks<'_>,
        clock: Clock,
        millis: u64,
    ) -> Result<usize, OpError> {
        let relative = self.by_time.rank_of(chunks, &encode(self.times.time_of(millis)))?;
        if self.times.last < ABSOLUTE_TIMES {
            return Ok(relative);
        }
        let unix_millis = millis.saturating_add(clock.unix_millis()).saturating_sub(clock.millis());
        let time = ABSOLUTE_TIMES.saturating_add_unsigned(unix_millis);
        Ok(relative + self.by_time.rank_of(chunks, &encode(time))? - self.count_relative(chunks)?)
    }

    /// How many deadlines are not absolute. They come first in `by_time`.
    fn count_relative(&self, chunks: &Chunks<'_>) -> Result<usize, OpError> {
        self.by_time.rank_of(chunks, &encode(ABSOLUTE_TIMES))
    }

    /// Recomputes `times.kind_boundary`. If the hash has both relative and absolute deadlines, that field holds the
    /// latest relative time and the earliest absolute time. Otherwise it is `None`.
    fn update_kind_boundary(&mut self, chunks: &Chunks<'_>) -> Result<(), OpError> {
        self.times.kind_boundary = None;
        if self.times.first < ABSOLUTE_TIMES && ABSOLUTE_TIMES <= self.times.last {
            let rank = self.count_relative(chunks)?;
            let times = self.time_at(chunks, rank - 1)?.zip(self.time_at(chunks, rank)?);
            self.times.kind_boundary = times.map(Into::into);
        }
        Ok(())
    }

    pub(super) fn get(&self, chunks: &Chunks<'_>, field: &[u8]) -> Result<Option<u64>, OpError> {
        Ok(self.by_field.get(chunks, field)?.map(|time| self.times.deadline_of(decode(time))))
    }

    pub(super) fn set(
        &mut self,
        chunks: &mut Chunks<'_>,
        field: &[u8],
        deadline: u64,
    ) -> Result<(), OpError> {
        self.remove_from_order(chunks, field)?;

        let time = self.times.time_of(deadline);
        self.by_field.insert(chunks, field, &encode(time))?;
        self.by_time
            .insert(chunks, Element { key: &[&encode(time), field].concat(), value: &[] })?;
        self.times.first = self.times.first.min(time);
        self.times.last = self.times.last.max(time);
        self.update_kind_boundary(chunks)
    }

    /// Returns the deadline that `field` had.
    pub(super) fn remove(
        &mut self,
        chunks: &mut Chunks<'_>,
        field: &[u8],
    ) -> Result<Option<u64>, OpError> {
        let Some(time) = self.remove_from_order(chunks, field)? else { return Ok(None) };
        self.by_field.remove(chunks, field)?;
        self.update_kind_boundary(chunks)?;
        Ok(Some(self.times.deadline_of(time)))
    }

    /// Takes `field` out of `by_time`, and returns its time.
    fn remove_from_order(
        &mut self,
        chunks: &mut Chunks<'_>,
        field: &[u8],
    ) -> Result<Option<i64>, OpError> {
        let Some(time) = self.by_field.get(chunks, field)?.map(decode) else { return Ok(None) };
        self.by_time.remove(chunks, &[&encode(time), field].concat())?;

        if time == self.times.first {
            self.times.first = self.time_at(chunks, 0)?.unwrap_or(NEVER);
        }
        if time == self.times.last {
            let last_rank = self.by_time.len().saturating_sub(1);
            self.times.last = self.time_at(chunks, last_rank)?.unwrap_or(i64::MIN);
        }
        Ok(Some(time))
    }

    fn time_at(&self, chunks: &Chunks<'_>, rank: usize) -> Result<Option<i64>, OpError> {
        Ok(self.by_time.at(chunks, rank)?.map(|element| decode(element.key)))
    }
}

/// Encodes a time so that the byte order matches the numeric order.
fn encode(time: i64) -> [u8; TIME_BYTES] {
    (time ^ i64::MIN).to_be_bytes()
}

fn decode(bytes: &[u8]) -> i64 {
    i64::from_be_bytes(*bytes.first_chunk().expect("values are as they were written")) ^ i64::MIN
}
