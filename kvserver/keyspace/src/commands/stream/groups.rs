//! The consumer groups of a stream, with their consumers and their pending entries.
//!
//! Groups, consumers and pending entries are all stored in one sorted tree. Together with the tree of entries, a stream
//! therefore has only two trees, however many groups it has. Each group and each consumer gets a number, and other
//! elements of the tree refer to it by that number instead of by name.
//!
//! ```text
//! key                     value
//! 0 name                  a group: its number, last id, entries read, watermark
//! group 'c' name          a consumer: its number, seen time, active time
//! group 'n' consumer      the consumer's name
//! group 'o' consumer id   nothing: the consumer owns this pending entry
//! group 'p' id            a pending entry: its consumer, delivery time, delivery count
//! group 't' time id       nothing: the idle index has this pending entry, with its delivery time
//! ```
//!
//! Numbers are encoded as varints. An optional number comes last in its value, and is omitted if it is absent. No
//! varint is a prefix of another, so all keys that begin with the same group's number are adjacent in the tree. The
//! same holds for the keys of one consumer's pending entries.
//!
//! Only a group that has been read with `CLAIM` has a watermark and an idle index (see the module `idle`), so neither
//! exists below feature level 5. The time in a key takes 8 big-endian bytes. The watermark is an id of 16 bytes, which
//! is longer than any varint, so the length of a group's value shows whether it is present.

use std::ops::{Range, RangeInclusive};

use smallvec::SmallVec;

use super::id::StreamId;
use super::value::Stream;
use crate::collection::Element;
use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::encoding::{put_varint, take_varint};
use crate::level::sizes;

/// The key or the value of an element.
type Buffer = SmallVec<u8, 48>;

/// The prefix of the tree keys under which groups are stored by name. All other keys begin with a group's number, which
/// is never 0.
const GROUPS: &[u8] = &[0];

const CONSUMERS: u8 = b'c';
const NAMES: u8 = b'n';
const OWNED: u8 = b'o';
const PENDING: u8 = b'p';
const IDLE_INDEX: u8 = b't';

/// A copy of a consumer group's own fields. Changes take effect when it is
/// [put](Stream::put_group).
#[derive(Clone, Copy)]
pub(crate) struct ConsumerGroup<'n> {
    pub(crate) name: &'n [u8],
    number: u64,
    /// The entries up to this id have been delivered.
    pub(crate) last_id: StreamId,
    /// How many of all entries ever added have been delivered, if that is known.
    pub(crate) entries_read: Option<u64>,
    /// The idle index covers the pending entries up to this id. `None` if the group has no such index.
    pub(super) watermark: Option<StreamId>,
}

/// A copy of a consumer's own fields. Changes take effect when it is [put](Stream::put_consumer).
#[derive(Clone, Copy)]
pub(crate) struct Consumer<'n> {
    pub(crate) name: &'n [u8],
    pub(crate) number: u64,
    /// The Unix time at which the consumer last asked for entries.
    pub(crate) seen_millis: u64,
    /// The Unix time at which the consumer last received entries.
    pub(crate) active_millis: Option<u64>,
}

/// An entry that was delivered to a consumer and has not been acknowledged. It may since have been deleted from the
/// stream.
///
/// Pending entries compare by delivery time and then by id, which is the order in which `XREADGROUP` claims them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pending {
    /// The Unix time of its last delivery.
    pub(crate) delivered_millis: u64,
    pub(crate) id: StreamId,
    /// The number of its consumer.
    pub(crate) owner: u64,
    pub(crate) delivery_count: u64,
}

impl<'n> ConsumerGroup<'n> {
    fn decode(name: &'n [u8], mut value: &[u8]) -> Self {
        let number = take_varint(&mut value);
        let last_id = StreamId::take(&mut value);
        let (rest, watermark) = match value.split_last_chunk() {
            Some((rest, id)) => (rest, Some(StreamId::from_bytes(*id))),
            None => (value, None),
        };
        Self { name, number, last_id, entries_read: take_optional(rest), watermark }
    }

    /// Whether the idle index covers `id`, and must therefore follow each change to that pending entry.
    pub(super) fn indexes(&self, id: StreamId) -> bool {
        self.watermark.is_some_and(|watermark| id <= watermark)
    }

    /// Builds a tree key that belongs to this group. It consists of the group's number, the `tag`, the number of the
    /// `consumer` if one is given, and `rest`.
    fn key(&self, tag: u8, consumer: Option<u64>, rest: &[u8]) -> Buffer {
        let mut key = varints([self.number]);
        key.push(tag);
        key.extend(varints(consumer));
        key.extend_from_slice_copy(rest);
        key
    }

    fn pending_key(&self, id: StreamId) -> Buffer {
        self.key(PENDING, None, &id.to_bytes())
    }

    fn owned_key(&self, pending: Pending) -> Buffer {
        self.key(OWNED, Some(pending.owner), &pending.id.to_bytes())
    }

    pub(super) fn idle_prefix(&self) -> Buffer {
        self.key(IDLE_INDEX, None, &[])
    }

    pub(super) fn idle_key(&self, pending: Pending) -> Buffer {
        let mut key = self.key(IDLE_INDEX, None, &pending.delivered_millis.to_be_bytes());
        key.extend_from_slice_copy(&pending.id.to_bytes());
        key
    }
}

impl<'n> Consumer<'n> {
    fn decode(name: &'n [u8], mut value: &[u8]) -> Self {
        let [number, seen_millis] = [(); 2].map(|()| take_varint(&mut value));
        Self { name, number, seen_millis, active_millis: take_optional(value) }
    }
}

impl Pending {
    fn decode(id: StreamId, mut value: &[u8]) -> Self {
        let [owner, delivered_millis, delivery_count] = [(); 3].map(|()| take_varint(&mut value));
        Self { delivered_millis, id, owner, delivery_count }
    }

    /// The time since its last delivery.
    pub(super) fn idle_millis(self, now_millis: u64) -> u64 {
        now_millis.saturating_sub(self.delivered_millis)
    }
}

/// Groups.
impl<'a> Stream<'a> {
    /// The stream at `key` and its group `name`, if both exist.
    pub(super) fn open_group<'n>(
        data: &'a Database<'a>,
        key: &[u8],
        name: &'n [u8],
    ) -> Result<Option<(Self, ConsumerGroup<'n>)>, OpError> {
        let Some(stream) = Self::open(data, key)? else { return Ok(None) };
        Ok(stream.group(name)?.map(|group| (stream, group)))
    }

    pub(crate) fn group<'n>(&self, name: &'n [u8]) -> Result<Option<ConsumerGroup<'n>>, OpError> {
        Ok(self.get(&group_key(name))?.map(|value| ConsumerGroup::decode(name, value)))
    }

    /// All groups, in the order of their names.
    pub(crate) fn groups(
        &self,
    ) -> Result<impl ExactSizeIterator<Item = Result<ConsumerGroup<'_>, OpError>>, OpError> {
        let elements = self.body.groups.range(&self.chunks, self.ranks_with_prefix(GROUPS)?);
        Ok(elements.map(|it| it.map(|it| ConsumerGroup::decode(&it.key[GROUPS.len()..], it.value))))
    }

    /// Copies of all groups that do not borrow the stream, so that the caller can change their pending entries. The
    /// copies lack their names, and must not be [put](Self::put_group).
    pub(super) fn unnamed_groups(&self) -> Result<Vec<ConsumerGroup<'static>>, OpError> {
        let mut groups = Vec::new();
        for group in self.groups()? {
            let ConsumerGroup { number, last_id, entries_read, watermark, .. } = group?;
            self.chunks.budget().charge(Work::NewElement { len: sizes::CONSUMER_GROUP_BYTES })?;
            groups.push(ConsumerGroup { name: &[], number, last_id, entries_read, watermark });
        }
        Ok(groups)
    }

    /// Adds a group without consumers. No group may have this name yet.
    pub(crate) fn create_group<'n>(
        &mut self,
        name: &'n [u8],
        last_id: StreamId,
        entries_read: Option<u64>,
    ) -> Result<ConsumerGroup<'n>, OpError> {
        let number = self.next_number();
        let group = ConsumerGroup { name, number, last_id, entries_read, watermark: None };
        self.put_group(&group)?;
        Ok(group)
    }

    pub(super) fn put_group(&mut self, group: &ConsumerGroup<'_>) -> Result<(), OpError> {
        let mut value = varints([group.number]);
        group.last_id.write(&mut value);
        value.extend(varints(group.entries_read));
        value.extend(group.watermark.into_iter().flat_map(StreamId::to_bytes));
        self.put(&group_key(group.name), &value)
    }

    /// Removes a group with its consumers and its pending entries.
    pub(super) fn destroy_group(&mut self, group: &ConsumerGroup<'_>) -> Result<(), OpError> {
        self.remove_with_prefix(&varints([group.number]))?;
        self.remove(&group_key(group.name))
    }
}

/// Consumers.
impl Stream<'_> {
    pub(crate) fn consumer<'n>(
        &self,
        group: &ConsumerGroup<'_>,
        name: &'n [u8],
    ) -> Result<Option<Consumer<'n>>, OpError> {
        let value = self.get(&group.key(CONSUMERS, None, name))?;
        Ok(value.map(|value| Consumer::decode(name, value)))
    }

    /// The consumers of a group, in the order of their names.
    pub(crate) fn consumers(
        &self,
        group: &ConsumerGroup<'_>,
    ) -> Result<impl ExactSizeIterator<Item = Result<Consumer<'_>, OpError>>, OpError> {
        let prefix = group.key(CONSUMERS, None, &[]);
        let elements = self.body.groups.range(&self.chunks, self.ranks_with_prefix(&prefix)?);
        Ok(elements.map(move |it| it.map(|it| Consumer::decode(&it.key[prefix.len()..], it.value))))
    }

    /// Adds a consumer that has never been active. The group must not already have a consumer of this name.
    pub(crate) fn create_consumer<'n>(
        &mut self,
        group: &ConsumerGroup<'_>,
        name: &'n [u8],
        seen_millis: u64,
    ) -> Result<Consumer<'n>, OpError> {
        let number = self.next_number();
        let consumer = Consumer { name, number, seen_millis, active_millis: None };
        self.put(&group.key(NAMES, Some(number), &[]), name)?;
        self.put_consumer(group, &consumer)?;
        Ok(consumer)
    }

    /// Finds the consumer `name`, or creates it, and sets its seen time to `now_millis`. If the consumer is new, the
    /// name of the keyspace notification for its creation is returned too.
    ///
    /// The caller must [store](Self::put_consumer) the consumer afterwards.
    pub(super) fn touch_consumer<'n>(
        &mut self,
        group: &ConsumerGroup<'_>,
        name: &'n [u8],
        now_millis: u64,
    ) -> Result<(Consumer<'n>, Option<&'static str>), OpError> {
        Ok(match self.consumer(group, name)? {
            Some(consumer) => (Consumer { seen_millis: now_millis, ..consumer }, None),
            None => (self.create_consumer(group, name, now_millis)?, Some("xgroup-createconsumer")),
        })
    }

    pub(crate) fn put_consumer(
        &mut self,
        group: &ConsumerGroup<'_>,
        consumer: &Consumer<'_>,
    ) -> Result<(), OpError> {
        let mut value = varints([consumer.number, consumer.seen_millis]);
        value.extend(varints(consumer.active_millis));
        self.put(&group.key(CONSUMERS, None, consumer.name), &value)
    }

    /// Removes a consumer with its pending entries, and returns how many it had.
    pub(super) fn delete_consumer(
        &mut self,
        group: &ConsumerGroup<'_>,
        consumer: &Consumer<'_>,
    ) -> Result<usize, OpError> {
        let owned_prefix = group.key(OWNED, Some(consumer.number), &[]);
        let mut ids = Vec::new();
        for owned in self.body.groups.range(&self.chunks, self.ranks_with_prefix(&owned_prefix)?) {
            self.chunks.budget().charge(Work::NewElement { len: sizes::STREAM_ID_BYTES })?;
            ids.push(StreamId::ending(owned?.key));
        }

        for id in &ids {
            if group.indexes(*id)
                && let Some(pending) = self.pending(group, *id)?
            {
                self.remove(&group.idle_key(pending))?;
            }
            self.remove(&group.pending_key(*id))?;
        }
        self.remove_with_prefix(&owned_prefix)?;
        self.remove(&group.key(NAMES, Some(consumer.number), &[]))?;
        self.remove(&group.key(CONSUMERS, None, consumer.name))?;
        Ok(ids.len())
    }

    /// The name of the consumer of a pending entry.
    pub(super) fn owner_of(
        &self,
        group: &ConsumerGroup<'_>,
        pending: Pending,
    ) -> Result<&[u8], OpError> {
        let name = self.get(&group.key(NAMES, Some(pending.owner), &[]))?;
        Ok(name.expect("a consumer is deleted together with its pending entries"))
    }
}

/// Pending entries.
impl Stream<'_> {
    pub(crate) fn pending(
        &self,
        group: &ConsumerGroup<'_>,
        id: StreamId,
    ) -> Result<Option<Pending>, OpError> {
        Ok(self.get(&group.pending_key(id))?.map(|value| Pending::decode(id, value)))
    }

    /// The group's pending entries whose ids are in the range `ids`, in ascending order. If `owner` is given, only that
    /// consumer's entries are returned.
    pub(crate) fn pending_in(
        &self,
        group: &ConsumerGroup<'_>,
        owner: Option<&Consumer<'_>>,
        ids: RangeInclusive<StreamId>,
    ) -> Result<
        impl DoubleEndedIterator<Item = Result<Pending, OpError>> + ExactSizeIterator,
        OpError,
    > {
        let owner = owner.map(|consumer| consumer.number);
        let tag = if owner.is_some() { OWNED } else { PENDING };
        let first = group.key(tag, owner, &ids.start().to_bytes());
        let mut after_last = group.key(tag, owner, &ids.end().to_bytes());
        after_last.push(0);

        let elements =
            self.body.groups.range(&self.chunks, self.ranks_between(&first, &after_last)?);
        Ok(elements.map(move |element| {
            let element = element?;
            let id = StreamId::ending(element.key);
            if owner.is_none() {
                return Ok(Pending::decode(id, element.value));
            }
            Ok(self.pending(group, id)?.expect("a consumer owns only entries that are pending"))
        }))
    }

    /// Like [`pending_in`](Self::pending_in), for all ids.
    pub(crate) fn all_pending(
        &self,
        group: &ConsumerGroup<'_>,
        owner: Option<&Consumer<'_>>,
    ) -> Result<
        impl DoubleEndedIterator<Item = Result<Pending, OpError>> + ExactSizeIterator,
        OpError,
    > {
        self.pending_in(group, owner, StreamId::MIN..=StreamId::MAX)
    }

    /// Makes an entry pending, or changes it. Its owner must be a consumer of the group.
    pub(crate) fn put_pending(
        &mut self,
        group: &ConsumerGroup<'_>,
        pending: Pending,
    ) -> Result<(), OpError> {
        let old = self.pending(group, pending.id)?;
        if old.is_none_or(|old| old.owner != pending.owner) {
            if let Some(old) = old {
                self.remove(&group.owned_key(old))?;
            }
            self.put(&group.owned_key(pending), &[])?;
        }

        if group.indexes(pending.id) {
            if let Some(old) = old {
                self.remove(&group.idle_key(old))?;
            }
            self.put(&group.idle_key(pending), &[])?;
        }

        let value = varints([pending.owner, pending.delivered_millis, pending.delivery_count]);
        self.put(&group.pending_key(pending.id), &value)
    }

    /// Removes a pending entry, and returns whether there was one.
    pub(super) fn acknowledge(
        &mut self,
        group: &ConsumerGroup<'_>,
        id: StreamId,
    ) -> Result<bool, OpError> {
        let Some(pending) = self.pending(group, id)? else { return Ok(false) };
        self.remove(&group.pending_key(id))?;
        self.remove(&group.owned_key(pending))?;
        if group.indexes(id) {
            self.remove(&group.idle_key(pending))?;
        }
        Ok(true)
    }
}

/// The tree.
impl Stream<'_> {
    fn next_number(&mut self) -> u64 {
        self.body.last_number += 1;
        self.body.last_number
    }

    fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, OpError> {
        self.charge_search(key)?;
        self.body.groups.get(&self.chunks, key)
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), OpError> {
        self.charge_search(key)?;
        self.body.groups.insert(&mut self.chunks, Element { key, value }).map(drop)
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), OpError> {
        self.charge_search(key)?;
        self.body.groups.remove(&mut self.chunks, key).map(drop)
    }

    pub(super) fn remove_with_prefix(&mut self, prefix: &[u8]) -> Result<(), OpError> {
        let ranks = self.ranks_with_prefix(prefix)?;
        self.body.groups.remove_range(&mut self.chunks, ranks)
    }

    /// The ranks of the tree keys that begin with `prefix`.
    ///
    /// The end of the range is found by incrementing the last byte of the prefix. That cannot overflow, because a
    /// prefix ends with a tag or a varint, whose last byte is below 128.
    pub(super) fn ranks_with_prefix(&self, prefix: &[u8]) -> Result<Range<usize>, OpError> {
        let mut after = Buffer::from(prefix);
        after[prefix.len() - 1] += 1;
        self.ranks_between(prefix, &after)
    }

    fn ranks_between(&self, first: &[u8], after_last: &[u8]) -> Result<Range<usize>, OpError> {
        let end = self.count_below(after_last)?;
        Ok(self.count_below(first)?.min(end)..end)
    }

    fn count_below(&self, key: &[u8]) -> Result<usize, OpError> {
        self.charge_search(key)?;
        self.body.groups.rank_of(&self.chunks, key)
    }

    fn charge_search(&self, key: &[u8]) -> Result<(), OpError> {
        self.chunks.budget().charge(Work::SearchGroups { len: key.len() })
    }
}

fn group_key(name: &[u8]) -> Buffer {
    let mut key = Buffer::from(GROUPS);
    key.extend_from_slice_copy(name);
    key
}

fn varints(numbers: impl IntoIterator<Item = u64>) -> Buffer {
    let mut bytes = Buffer::new();
    for number in numbers {
        put_varint(&mut bytes, number);
    }
    bytes
}

fn take_optional(mut rest: &[u8]) -> Option<u64> {
    (!rest.is_empty()).then(|| take_varint(&mut rest))
}

/// The error for a stream that lacks a group.
pub(super) fn no_such_group(key: &[u8], group: &[u8]) -> CommandError {
    let [key, group] = [key, group].map(quoted);
    CommandError::with_code(
        "NOGROUP",
        format!("No such consumer group '{group}' for key name '{key}'"),
    )
}

/// The error for a missing stream or group. `suffix` ends the message.
pub(super) fn no_such_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> CommandError {
    let [key, group] = [key, group].map(quoted);
    CommandError::with_code(
        "NOGROUP",
        format!("No such key '{key}' or consumer group '{group}'{suffix}"),
    )
}
