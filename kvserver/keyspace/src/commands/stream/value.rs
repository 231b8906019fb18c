//! The stored form of a stream: two sorted trees and a few counters. One tree holds the entries. The other holds the
//! consumer groups, their consumers and their pending entries (see the module `groups`). In the layout below, `var` is
//! a varint.
//!
//! ```text
//! body:   var var  the last id          an entry's key:    its id, as 16 bytes
//!         var var  the highest deleted id         value:   var  how many fields and values it has
//!         var      entries added                           for each: var its length, the bytes
//!         var      the last number of a group or a consumer
//!                  the tree of entries, the tree of groups
//! ```

use std::ops::{Range, RangeInclusive};

use super::id::StreamId;
use crate::budget::Budget;
use crate::collection::{BTree, Body, Collection, Element};
use crate::commands::prelude::*;
use crate::encoding::{put_varint, take_varint};

/// The defaults for the command-table rows of all commands on streams.
pub(super) const STREAM: DataCommand =
    DataCommand { level: Level::TWO, group: Group::Stream, keys: Keys::FIRST, ..DEFAULTS };

/// The length of a field or a value takes at most this many bytes.
const LENGTH_BYTES_MAX: usize = 5;

/// `Stream::trim` can copy the remaining entries instead of removing the old ones. It does so only if at least this
/// many entries are removed. The next two constants are additional conditions.
const COPYING_TRIM_LEN_MIN: usize = 10_000;

/// `Stream::trim` copies only if at least this many entries are removed for each one that remains.
const REMOVED_PER_COPIED: usize = 32;

/// `Stream::trim` copies only if the command's total memory, including the copies of both trees, stays within this
/// size.
const COPY_BYTES_MAX: usize = 16 << 20;

/// A stream that a command has opened for reading or changing.
pub(crate) type Stream<'a> = Collection<'a, StreamBody<'a>>;

/// The counters and the roots of a stream.
#[derive(Default)]
pub(crate) struct StreamBody<'a> {
    pub(crate) history: History,
    /// Each new group and each new consumer gets the next number.
    pub(super) last_number: u64,
    entries: BTree<'a>,
    pub(super) groups: BTree<'a>,
}

/// Counters that cover all entries ever added to a stream, including deleted ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    /// No entry has a higher id than this, and every new entry must have a higher one.
    pub(crate) last_id: StreamId,
    /// The highest id that `XDEL` has deleted. Trimming does not change it.
    pub(crate) max_deleted_id: StreamId,
    pub(crate) entries_added: u64,
}

impl<'a> Body<'a> for StreamBody<'a> {
    const KIND: Kind = Kind::Stream;

    fn take(input: &mut &'a [u8]) -> Self {
        let history = History {
            last_id: StreamId::take(input),
            max_deleted_id: StreamId::take(input),
            entries_added: take_varint(input),
        };
        let last_number = take_varint(input);
        Self { history, last_number, entries: BTree::take(input), groups: BTree::take(input) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.history.last_id.write(out);
        self.history.max_deleted_id.write(out);
        put_varint(out, self.history.entries_added);
        put_varint(out, self.last_number);
        self.entries.write(out);
        self.groups.write(out);
    }

    /// An empty stream is not deleted. It keeps its last id and its consumer groups.
    fn deletes_key(&self) -> bool {
        false
    }
}

/// One entry of a stream.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'s> {
    pub(crate) id: StreamId,
    encoded: &'s [u8],
}

impl<'s> Entry<'s> {
    fn of(element: Element<'s>) -> Self {
        Self { id: StreamId::ending(element.key), encoded: element.value }
    }

    /// The entry's fields and values, alternating. The caller must charge the budget for each.
    pub(crate) fn items(self) -> impl ExactSizeIterator<Item = &'s [u8]> {
        let mut input = self.encoded;
        let count = take_varint(&mut input) as usize;
        (0..count).map(move |_| {
            let len = take_varint(&mut input) as usize;
            input.split_off(..len).expect("entries are as they were written")
        })
    }

    /// Builds the reply item for this entry, and charges `budget` for it.
    pub(super) fn reply(self, budget: &Budget) -> Result<Reply, OpError> {
        charged_array(budget, [self.id.into(), self.fields_reply(budget)?])
    }

    /// Like [`reply`](Self::reply), in the longer form of `XREADGROUP … CLAIM`. It adds for how long the entry was
    /// idle, and how often it was delivered before. Both are 0 for a new entry.
    pub(super) fn claim_reply(
        self,
        budget: &Budget,
        idle_millis: u64,
        delivery_count: u64,
    ) -> Result<Reply, OpError> {
        let fields = self.fields_reply(budget)?;
        let [idle, deliveries] = [idle_millis, delivery_count].map(Reply::integer);
        charged_array(budget, [self.id.into(), fields, idle, deliveries])
    }

    fn fields_reply(self, budget: &Budget) -> Result<Reply, OpError> {
        let mut items = Items::default();
        for item in self.items() {
            budget.charge_reply(item.len())?;
            items.push_bulk(item);
        }
        Ok(items.into_array())
    }
}

impl Stream<'_> {
    pub(crate) fn len(&self) -> usize {
        self.body.entries.len()
    }

    /// The entries at `ranks`, clamped to the stream's length.
    pub(crate) fn entries(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Result<Entry<'_>, OpError>> + ExactSizeIterator {
        self.body.entries.range(&self.chunks, ranks).map(|element| element.map(Entry::of))
    }

    pub(crate) fn entry(&self, id: StreamId) -> Result<Option<Entry<'_>>, OpError> {
        let encoded = self.body.entries.get(&self.chunks, &id.to_bytes())?;
        Ok(encoded.map(|encoded| Entry { id, encoded }))
    }

    pub(crate) fn first_entry(&self) -> Result<Option<Entry<'_>>, OpError> {
        Ok(self.body.entries.at(&self.chunks, 0)?.map(Entry::of))
    }

    pub(crate) fn last_entry(&self) -> Result<Option<Entry<'_>>, OpError> {
        Ok(self.body.entries.at(&self.chunks, self.len().saturating_sub(1))?.map(Entry::of))
    }

    /// How many entries have a lower id.
    pub(super) fn rank_of(&self, id: StreamId) -> Result<usize, OpError> {
        if id == StreamId::MIN {
            return Ok(0);
        }
        if id > self.body.history.last_id {
            return Ok(self.len());
        }
        self.body.entries.rank_of(&self.chunks, &id.to_bytes())
    }

    /// The ranks of the entries that have a higher id.
    pub(super) fn ranks_after(&self, id: StreamId) -> Result<Range<usize>, OpError> {
        let start = id.next().map_or(Ok(self.len()), |next| self.rank_of(next))?;
        Ok(start..self.len())
    }

    /// The ranks of the entries with these ids.
    pub(super) fn ranks_of(&self, ids: RangeInclusive<StreamId>) -> Result<Range<usize>, OpError> {
        let end = self.ranks_after(*ids.end())?.start;
        Ok(self.rank_of(*ids.start())?.min(end)..end)
    }

    /// Appends an entry whose `items` alternate between fields and values. `id` must be higher than the stream's last
    /// id, and becomes the new last id.
    pub(crate) fn append(
        &mut self,
        id: StreamId,
        items: &[impl AsRef<[u8]>],
    ) -> Result<(), OpError> {
        let history = &mut self.body.history;
        assert!(id > history.last_id, "{id:?} after {:?}", history.last_id);
        history.last_id = id;
        history.entries_added = history.entries_added.saturating_add(1);

        let items_len: usize = items.iter().map(|item| item.as_ref().len()).sum();
        let mut value = Vec::with_capacity(items_len + (items.len() + 1) * LENGTH_BYTES_MAX);
        put_varint(&mut value, items.len() as u64);
        for item in items {
            put_varint(&mut value, item.as_ref().len() as u64);
            value.extend_from_slice(item.as_ref());
        }

        // The id is the highest, so its place needs no search by key.
        let end = self.len();
        let element = Element { key: &id.to_bytes(), value: &value };
        self.body.entries.insert_at(&mut self.chunks, end, element)
    }

    /// Deletes an entry, and returns whether there was one.
    pub(super) fn delete(&mut self, id: StreamId) -> Result<bool, OpError> {
        let is_deleted = self.body.entries.remove(&mut self.chunks, &id.to_bytes())?;
        if is_deleted {
            self.body.history.max_deleted_id = self.body.history.max_deleted_id.max(id);
        }
        Ok(is_deleted)
    }

    /// Removes the oldest `count` entries.
    ///
    /// Removing a range from the tree reads every branch node above that range, which takes seconds if the stream has
    /// gigabytes on disk. So if only a few entries remain, they are copied into a new tree instead, and garbage
    /// collection frees the whole old stream later.
    pub(super) fn trim(&mut self, count: usize) -> Result<(), OpError> {
        let chunks = &mut self.chunks;
        let StreamBody { entries, groups, .. } = &mut self.body;
        let rest_len = entries.len().saturating_sub(count) + groups.len();
        let budget = chunks.budget();
        let bytes_before = budget.spent().bytes;
        if budget.rules.works_in_bulk
            && count >= COPYING_TRIM_LEN_MIN.max(REMOVED_PER_COPIED * rest_len)
            && let Some(kept_entries) = entries.copy_tail(chunks, count, COPY_BYTES_MAX)?
            && let Some(kept_groups) = groups.copy_tail(chunks, 0, COPY_BYTES_MAX)?
        {
            chunks.abandon();
            *entries = kept_entries.finish(chunks)?;
            *groups = kept_groups.finish(chunks)?;
            return Ok(());
        }

        // If a copy was abandoned, release the memory that was charged for it.
        budget.release(budget.spent().bytes - bytes_before);
        entries.remove_range(chunks, 0..count)
    }

    /// Removes the entries at `ranks`. This counts as trimming, so it does not change the highest deleted id.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) -> Result<(), OpError> {
        if ranks.start == 0 {
            return self.trim(ranks.end);
        }
        self.body.entries.remove_range(&mut self.chunks, ranks)
    }

    /// Builds an array reply from these `entries`, and charges the budget for it.
    pub(super) fn reply_of<'s>(
        &self,
        entries: impl Iterator<Item = Result<Entry<'s>, OpError>>,
    ) -> Result<Reply, OpError> {
        array_of(entries, |entry| entry.reply(self.chunks.budget()))
    }
}

/// An array of the reply to each item.
pub(super) fn array_of<T>(
    items: impl Iterator<Item = Result<T, OpError>>,
    mut reply_to: impl FnMut(T) -> Result<Reply, OpError>,
) -> Result<Reply, OpError> {
    items.map(|item| reply_to(item?)).collect::<Result<_, _>>().map(Items::into_array)
}

/// Charges `item` against the reply limit of `budget`, and returns it. If `item` is an array, the caller must already
/// have charged its elements.
pub(super) fn charged(budget: &Budget, item: Reply) -> Result<Reply, OpError> {
    budget.charge_reply(if let Reply::Bulk(bytes) = &item { bytes.len() } else { 0 })?;
    Ok(item)
}

/// An array that is [`charged`], with each of its items.
pub(super) fn charged_array<const N: usize>(
    budget: &Budget,
    items: [Reply; N],
) -> Result<Reply, OpError> {
    let mut array = Vec::with_capacity(N);
    for item in items {
        array.push(charged(budget, item)?);
    }
    charged(budget, Reply::Array(array))
}

/// Parses the argument of `COUNT`, for which 0 or less means no limit.
pub(super) fn parse_limit(argument: &[u8]) -> CommandResult<usize> {
    let count = usize::try_from(integer(argument)?).ok();
    Ok(count.filter(|count| *count > 0).unwrap_or(usize::MAX))
}

/// The Unix time in milliseconds, for new ids and for idle times.
pub(super) fn now_millis(data: &Database<'_>) -> u64 {
    data.clock.unix_micros() / 1000
}

pub(super) fn no_such_key() -> CommandError {
    CommandError::new("no such key")
}
