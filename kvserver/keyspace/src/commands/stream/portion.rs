//! How much of a backlog one `XREAD` or `XREADGROUP` returns.
//!
//! If all entries would exceed the reply limit, the command returns only the first ones. Failing instead would leave
//! the reader stuck: every retry would get the same error, while the backlog kept growing.

use crate::budget::{Allowance, Budget};
use crate::commands::prelude::*;

/// A shortened reply may use the available reply space divided by this number. The streams of the command share that
/// amount.
///
/// The reply is then small enough to be kept in the client's session, which stores replies for the deduplication of
/// retried requests.
const ROOM_DIVISOR: usize = 8;

/// Each entry uses at least this much reply space.
const ENTRY_BYTES_MIN: usize = 64;

/// The reply space for the entries of one stream.
#[derive(Clone, Copy)]
pub(super) struct Portion {
    bytes: usize,
}

impl Portion {
    /// Calls `read` with an unlimited portion. If the reply is too large, calls it again with a limited portion, which
    /// is the same for each stream. `streams` is the number of streams that the command reads.
    ///
    /// Because `read` may be called twice, it must have no side effects.
    pub(super) fn all_or_some<T>(
        data: &Database<'_>,
        streams: usize,
        read: impl Fn(Self) -> CommandResult<T>,
    ) -> CommandResult<T> {
        let room = data.budget.answer_bytes_left.get();
        // Shorten the reply only if the command has its final budget. With the smaller budget of a first attempt, the
        // command is postponed instead, and gets more reply space when it runs again.
        let may_shorten = data.rules().reads_streams_in_portions
            && matches!(data.budget.allowance, Allowance::Full | Allowance::Shared);

        let memory_bytes = data.budget.spent().bytes;

        match read(Self { bytes: usize::MAX }) {
            Err(CommandError::Store(OpError::AnswerTooLarge | OpError::TooManyBytes))
                if may_shorten =>
            {
                data.budget.answer_bytes_left.set(room);
                data.budget.release(data.budget.spent().bytes - memory_bytes);
                read(Self { bytes: room / ROOM_DIVISOR / streams })
            }
            result => result,
        }
    }

    /// What is left of this portion after `used_bytes`. `None` if they exceed it.
    pub(super) fn after(self, used_bytes: usize) -> Option<Self> {
        self.bytes.checked_sub(used_bytes).map(|bytes| Self { bytes })
    }

    /// An upper bound on the number of entries in this portion.
    pub(super) fn len_max(self) -> usize {
        self.bytes / ENTRY_BYTES_MIN + 1
    }

    /// Limits `entries` to this portion. The iterator always yields the first entry. It stops once the replies that the
    /// caller has charged to `budget` since this call exceed the portion.
    pub(super) fn of<I: Iterator>(
        self,
        entries: I,
        budget: &Budget,
    ) -> impl Iterator<Item = I::Item> {
        let room = budget.answer_bytes_left.get();
        entries.take_while(move |_| room - budget.answer_bytes_left.get() <= self.bytes)
    }
}
