//! What the removal of an entry does about the consumer groups that still refer to it: the options `KEEPREF`, `DELREF`
//! and `ACKED` of `XDELEX`, `XACKDEL`, `XADD` and `XTRIM`.
//!
//! A group *refers* to an entry if it has not read the entry yet, or if the entry is pending in the group.

use std::ops::Range;

use super::groups::ConsumerGroup;
use super::id::StreamId;
use super::value::Stream;
use crate::commands::prelude::*;
use crate::level::sizes;

/// How a command treats an entry to which a consumer group refers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ReferencePolicy {
    /// `KEEPREF`: the entry is removed, and its id stays pending.
    #[default]
    Keep,
    /// `DELREF`: the entry is removed, also from the pending entries of every group.
    Delete,
    /// `ACKED`: the entry stays in the stream.
    OnlyAcknowledged,
}

impl ReferencePolicy {
    pub(super) fn parse(option: &[u8]) -> Option<Self> {
        [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::OnlyAcknowledged)]
            .into_iter()
            .find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, policy)| policy)
    }
}

impl Stream<'_> {
    /// Whether one of `groups` refers to `id`. The stream need not have such an entry.
    pub(super) fn is_referenced(
        &self,
        groups: &[ConsumerGroup<'_>],
        id: StreamId,
    ) -> Result<bool, OpError> {
        for group in groups {
            if group.last_id < id || self.pending(group, id)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes `id` from the pending entries of all `groups`. Returns whether it was pending in any of them.
    pub(super) fn acknowledge_in_all(
        &mut self,
        groups: &[ConsumerGroup<'_>],
        id: StreamId,
    ) -> Result<bool, OpError> {
        let mut was_pending = false;
        for group in groups {
            was_pending |= self.acknowledge(group, id)?;
        }
        Ok(was_pending)
    }

    /// Like [`trim`](Self::trim), and also removes the trimmed entries from the pending entries of every group.
    ///
    /// As in Redis, an id stays pending if its entry had been deleted earlier.
    pub(super) fn trim_with_references(&mut self, count: usize) -> Result<(), OpError> {
        let first = self.entries(0..count).next().transpose()?.map(|entry| entry.id);
        let last = self.entries(0..count).next_back().transpose()?.map(|entry| entry.id);
        let Some((first, last)) = first.zip(last) else { return Ok(()) };

        for group in self.unnamed_groups()? {
            let mut ids = Vec::new();
            for pending in self.pending_in(&group, None, first..=last)? {
                let id = pending?.id;
                if self.entry(id)?.is_some() {
                    self.chunks
                        .budget()
                        .charge(Work::NewElement { len: sizes::STREAM_ID_BYTES })?;
                    ids.push(id);
                }
            }
            for id in ids {
                self.acknowledge(&group, id)?;
            }
        }
        self.trim(count)
    }

    /// Removes the oldest entries to which no group refers, and returns their number. It considers only the first
    /// `end` entries, and removes at most `count_max`.
    pub(super) fn trim_acknowledged(
        &mut self,
        end: usize,
        count_max: usize,
    ) -> Result<usize, OpError> {
        if count_max == 0 {
            return Ok(0);
        }
        let runs = self.unreferenced_runs(end, count_max)?;

        // Removing the last run first keeps the ranks of the other runs valid.
        for run in runs.iter().rev() {
            self.remove_ranks(run.clone())?;
        }
        Ok(runs.iter().map(ExactSizeIterator::len).sum())
    }

    /// The ranks of the entries that [`trim_acknowledged`](Self::trim_acknowledged) removes, in ascending order.
    ///
    /// A capped stream runs this for every `XADD`, and must skip all pending entries at its start each time. So the
    /// entries and the pending entries of each group are walked side by side, which is much cheaper than one search
    /// for each entry and group.
    fn unreferenced_runs(
        &self,
        end: usize,
        count_max: usize,
    ) -> Result<Vec<Range<usize>>, OpError> {
        let budget = self.chunks.budget();
        let Some(first) = self.first_entry()? else { return Ok(Vec::new()) };
        let groups = self.unnamed_groups()?;
        let read_by_all = groups.iter().map(|group| group.last_id).min().unwrap_or(StreamId::MAX);
        let end = end.min(self.ranks_after(read_by_all)?.start);

        let mut cursors = Vec::new();
        for group in &groups {
            budget.charge(Work::NewElement { len: sizes::PENDING_CURSOR_BYTES })?;
            cursors.push(self.pending_in(group, None, first.id..=StreamId::MAX)?.peekable());
        }

        let mut runs: Vec<Range<usize>> = Vec::new();
        let mut count = 0;
        for (rank, entry) in self.entries(0..end).enumerate() {
            let id = entry?.id;
            let mut is_pending = false;
            for cursor in &mut cursors {
                budget.charge(Work::NextElement)?;
                while let Some(pending) = cursor.next_if(|it| !it.is_ok_and(|it| it.id > id)) {
                    is_pending |= pending?.id == id;
                }
            }
            if is_pending {
                continue;
            }

            if let Some(run) = runs.last_mut().filter(|run| run.end == rank) {
                run.end += 1;
            } else {
                budget.charge(Work::NewElement { len: 0 })?;
                runs.push(rank..rank + 1);
            }
            count += 1;
            if count == count_max {
                break;
            }
        }
        Ok(runs)
    }
}
