//! How many entries a consumer group has read, and how many it has yet to read.
//!
//! These are the fields `entries-read` and `lag` of `XINFO GROUPS`. Both are derived from the number of entries ever
//! added to the stream. If `XDEL` may have deleted entries in the range that has to be counted, the result is unknown.
//! The rules match those of Redis, because clients use these numbers to scale their workers.

use super::groups::ConsumerGroup;
use super::id::StreamId;
use super::value::{History, Stream};
use crate::operation::OpError;

/// The facts about a stream from which the counters of its consumer groups are computed.
pub(crate) struct StreamSummary {
    history: History,
    len: u64,
    /// `None` if the stream is empty.
    first_id: Option<StreamId>,
}

impl StreamSummary {
    pub(crate) fn of(stream: &Stream<'_>) -> Result<Self, OpError> {
        let first_id = stream.first_entry()?.map(|entry| entry.id);
        Ok(Self { history: stream.body.history, len: stream.len() as u64, first_id })
    }

    /// Records that `group` has read its next entry, which has this `id`.
    pub(super) fn advance(&self, group: &mut ConsumerGroup<'_>, id: StreamId) {
        let is_overtaken = self.first_id.is_some_and(|first_id| group.last_id < first_id);
        let skips_none = !is_overtaken && !self.has_gap_from(group.last_id);
        let counted = group.entries_read.filter(|_| skips_none);
        group.entries_read =
            counted.map(|read| read.saturating_add(1)).or_else(|| self.added_up_to(id));
        group.last_id = id;
    }

    /// How many entries `group` has yet to read, if that is known.
    pub(super) fn lag(&self, group: &ConsumerGroup<'_>) -> Option<i64> {
        let Some(first_id) = self.first_id.filter(|_| self.history.entries_added > 0) else {
            return Some(0);
        };
        // Every entry of the stream is still unread. Either the group has read nothing yet, or trimming has removed all
        // entries that it has read.
        if group.last_id.max(self.history.max_deleted_id) < first_id {
            return Some(self.len.cast_signed());
        }

        let counted = group.entries_read.filter(|_| !self.has_gap_from(group.last_id));
        let read = counted.or_else(|| self.added_up_to(group.last_id))?;
        Some(self.history.entries_added.wrapping_sub(read).cast_signed())
    }

    /// Whether `XDEL` may have left a gap at or after `id`. Deletions before the stream's first entry do not count as
    /// gaps.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.first_id.is_some_and(|first_id| first_id.max(id) <= self.history.max_deleted_id)
    }

    /// The number of entries ever added to the stream whose id is at most `id`, or `None` if that is unknown. It can be
    /// computed only if `id` is at one end of the stream, because deleted entries are not recorded individually.
    pub(crate) fn added_up_to(&self, id: StreamId) -> Option<u64> {
        let History { last_id, entries_added, .. } = self.history;
        if entries_added == 0 || id == last_id {
            return Some(entries_added);
        }
        let Some(first_id) = self.first_id else { return (id < last_id).then_some(entries_added) };

        let trimmed = entries_added.saturating_sub(self.len);
        let is_known = id <= first_id && !self.has_gap_from(first_id);
        is_known.then(|| trimmed + u64::from(id == first_id))
    }
}
