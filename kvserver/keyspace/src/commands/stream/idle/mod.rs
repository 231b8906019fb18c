//! The *idle index*, which sorts a group's pending entries by delivery time and id for `XREADGROUP … CLAIM`.
//!
//! A group has no index until its first `CLAIM`, so other groups neither store nor update one. Each `CLAIM` indexes a
//! bounded number of pending entries in the order of their ids, and records its progress in the group's *watermark*.
//! A search merges the index with a scan of the pending entries above the watermark, so its result does not depend on
//! that progress. When the index is complete, the watermark becomes the highest possible id, and nothing is scanned.
//!
//! The invariants are:
//! - Each key of the index belongs to a pending entry at or below the watermark, and has its current delivery time.
//!   The functions in the module `groups` that change pending entries maintain this.
//! - Each pending entry at or below the watermark has a key, unless its entry is deleted and its id is not above the
//!   stream's last id. `XADD` cannot add such an id again.
//!
//! Deleting or trimming an entry does not visit the groups, and therefore leaves a *stale* key. The first `CLAIM` that
//! passes a stale key removes it. The id itself stays pending.
//!
//! The index and the watermark are replicated state. The constants that pace the construction therefore belong to
//! feature level 5, and a change to one of them needs a field in `Rules`.

use std::collections::BinaryHeap;
use std::ops::{Range, RangeInclusive};

use super::groups::{ConsumerGroup, Pending};
use super::id::StreamId;
use super::value::Stream;
use crate::commands::prelude::*;
use crate::level::sizes;

/// How many pending entries a command indexes, shared between its streams. The work fits into a fast attempt.
const BUILD_LEN: usize = 1024;

/// A command additionally indexes one in this many unindexed entries. It has to scan all of them, so with a fixed
/// number alone, the total cost of building the index would be quadratic.
const SCANNED_PER_INDEXED: usize = 128;

/// The most pending entries that a command indexes in one stream.
const BUILD_LEN_MAX: usize = 16_384;

/// Whether a command may extend an idle index. In a full store, the index would use up the reserve that consumers need
/// to drain their queues.
pub(super) fn may_build_index(data: &Database<'_>) -> bool {
    !data.keyspace().was_full()
}

/// The result of [`Stream::longest_idle`].
#[derive(Default)]
pub(super) struct IdleEntries {
    /// In the order of delivery time and id.
    pub(super) pending: Vec<Pending>,
    /// The ranks of the stale keys that the search passed, in ascending order. Any change to the tree of groups
    /// invalidates them.
    pub(super) stale_ranks: Vec<Range<usize>>,
}

impl IdleEntries {
    pub(super) fn stale_len(&self) -> usize {
        self.stale_ranks.iter().map(ExactSizeIterator::len).sum()
    }
}

/// The ids of the pending entries that the index does not cover yet, or `None` if it is complete. The range omits
/// trimmed entries, which precede `first_id`, because a capped stream can collect any number of them.
fn unindexed_ids(
    group: &ConsumerGroup<'_>,
    first_id: StreamId,
) -> Option<RangeInclusive<StreamId>> {
    let start = group.watermark.map_or(Some(StreamId::MIN), StreamId::next)?;
    Some(start.max(first_id)..=StreamId::MAX)
}

impl Stream<'_> {
    /// The `count` pending entries that have been idle for the longest. Entries that were deleted from the stream are
    /// skipped. If `is_idle` is false for an entry, it must also be false for all that were delivered later.
    pub(super) fn longest_idle(
        &self,
        group: &ConsumerGroup<'_>,
        count: usize,
        is_idle: impl Fn(Pending) -> bool,
    ) -> Result<IdleEntries, OpError> {
        let budget = self.chunks.budget();
        let Some(first_id) = self.first_id()? else { return Ok(IdleEntries::default()) };
        let indexed = self.search_idle_index(group, first_id, count, &is_idle)?;
        let Some(ids) = unindexed_ids(group, first_id) else { return Ok(indexed) };

        // The top of the heap is the most recently delivered of the entries that have been chosen so far.
        let mut chosen = BinaryHeap::from(indexed.pending);
        for pending in self.pending_in(group, None, ids)? {
            let pending = pending?;
            let is_full = chosen.len() >= count;
            let is_too_recent = is_full && chosen.peek().is_none_or(|latest| pending > *latest);
            if is_too_recent || !is_idle(pending) || self.entry(pending.id)?.is_none() {
                continue;
            }

            if is_full {
                chosen.pop();
            } else {
                budget.charge(Work::NewElement { len: sizes::PENDING_BYTES })?;
            }
            chosen.push(pending);
        }

        budget.charge(Work::Sort { count: chosen.len(), len: 0 })?;
        Ok(IdleEntries { pending: chosen.into_sorted_vec(), stale_ranks: indexed.stale_ranks })
    }

    /// Like [`longest_idle`](Self::longest_idle), for the entries in the index.
    ///
    /// The search passes stale keys even if they are not idle yet. A command thereby removes all stale keys that a
    /// probe has seen, and the next probe does not ask for the command again.
    fn search_idle_index(
        &self,
        group: &ConsumerGroup<'_>,
        first_id: StreamId,
        count: usize,
        is_idle: impl Fn(Pending) -> bool,
    ) -> Result<IdleEntries, OpError> {
        let budget = self.chunks.budget();
        let ranks = self.ranks_with_prefix(&group.idle_prefix())?;

        let mut found = IdleEntries::default();
        for (rank, element) in ranks.clone().zip(self.body.groups.range(&self.chunks, ranks)) {
            if found.pending.len() >= count {
                break;
            }
            let id = StreamId::ending(element?.key);
            if id > self.body.history.last_id {
                // The key is not stale, because `XADD` may still add this id.
                continue;
            }

            if id >= first_id && self.entry(id)?.is_some() {
                let pending = self.pending(group, id)?.expect("only pending entries are indexed");
                if !is_idle(pending) {
                    break;
                }
                budget.charge(Work::NewElement { len: sizes::PENDING_BYTES })?;
                found.pending.push(pending);
            } else if let Some(run) = found.stale_ranks.last_mut().filter(|run| run.end == rank) {
                run.end += 1;
            } else {
                budget.charge(Work::NewElement { len: sizes::RANGE_BYTES })?;
                found.stale_ranks.push(rank..rank + 1);
            }
        }
        Ok(found)
    }

    /// Removes the keys at [`IdleEntries::stale_ranks`].
    pub(super) fn remove_stale_keys(&mut self, runs: Vec<Range<usize>>) -> Result<(), OpError> {
        // Removing the last run first keeps the ranks of the other runs valid.
        for run in runs.into_iter().rev() {
            self.body.groups.remove_range(&mut self.chunks, run)?;
        }
        Ok(())
    }

    /// How many pending entries a search has to scan because the index does not cover them.
    pub(super) fn unindexed_len(&self, group: &ConsumerGroup<'_>) -> Result<usize, OpError> {
        match self.first_id()?.and_then(|first_id| unindexed_ids(group, first_id)) {
            Some(ids) => Ok(self.pending_in(group, None, ids)?.len()),
            None => Ok(0),
        }
    }

    /// Indexes the next pending entries, and stores `group` with its new watermark. `streams` is the number of streams
    /// that the command reads.
    pub(super) fn build_idle_index(
        &mut self,
        group: &mut ConsumerGroup<'_>,
        streams: usize,
    ) -> Result<(), OpError> {
        let ids = self.first_id()?.and_then(|first_id| unindexed_ids(group, first_id));
        let Some(ids) = ids else { return Ok(()) };

        let unindexed = self.pending_in(group, None, ids)?;
        let unindexed_len = unindexed.len();
        let len = BUILD_LEN.div_ceil(streams) + unindexed_len / SCANNED_PER_INDEXED;
        let mut batch = Vec::new();
        for pending in unindexed.take(len.min(BUILD_LEN_MAX)) {
            self.chunks.budget().charge(Work::NewElement { len: sizes::PENDING_BYTES })?;
            batch.push(pending?);
        }

        for pending in &batch {
            self.put(&group.idle_key(*pending), &[])?;
        }
        let last_indexed = batch.last().filter(|_| batch.len() < unindexed_len);
        group.watermark = Some(last_indexed.map_or(StreamId::MAX, |pending| pending.id));
        self.put_group(group)
    }

    /// Removes the idle indexes of all groups. This is necessary when the stream's last id is lowered, because `XADD`
    /// can then add an id again that is still pending, but whose key was removed as stale.
    pub(super) fn remove_idle_indexes(&mut self) -> Result<(), OpError> {
        let mut names = Vec::new();
        for group in self.groups()? {
            let group = group?;
            if group.watermark.is_some() {
                let len = sizes::VECTOR_BYTES + group.name.len();
                self.chunks.budget().charge(Work::NewElement { len })?;
                names.push(group.name.to_vec());
            }
        }

        for name in &names {
            let mut group = self.group(name)?.expect("the group was just listed");
            group.watermark = None;
            self.remove_with_prefix(&group.idle_prefix())?;
            self.put_group(&group)?;
        }
        Ok(())
    }

    fn first_id(&self) -> Result<Option<StreamId>, OpError> {
        Ok(self.first_entry()?.map(|entry| entry.id))
    }
}

#[cfg(test)]
mod tests;
