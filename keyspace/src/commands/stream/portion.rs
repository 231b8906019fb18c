//! How much of a backlog one `XREAD` or `XREADGROUP` returns.
//!
//! If the reply has no room for all entries, the command returns the first ones. An error would meet the
//! reader again at each call, while the backlog grows.

use crate::budget::{Allowance, Budget};
use crate::commands::prelude::*;

/// The portions of all streams take this fraction of the reply's room. A session can then keep the reply for a
/// request that is repeated.
const ROOM_DIVISOR: usize = 8;

/// The room in a reply for the entries of one stream.
#[derive(Clone, Copy)]
pub(super) struct Portion {
    bytes: usize,
}

impl Portion {
    /// Calls `read`, which has no effect, for all entries of so many `streams`. If they are too many, calls
    /// it again for a portion of each.
    pub(super) fn all_or_some<T>(
        data: &Database<'_>,
        streams: usize,
        read: impl Fn(Self) -> CommandResult<T>,
    ) -> CommandResult<T> {
        let room = data.budget.answer_bytes_left.get();
        // With a smaller allowance the command is postponed, and gets more room.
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

    /// The first of `entries`, and further ones until their replies have taken the portion from `budget`.
    pub(super) fn of<I: Iterator>(
        self,
        entries: I,
        budget: &Budget,
    ) -> impl Iterator<Item = I::Item> {
        let room = budget.answer_bytes_left.get();
        entries.take_while(move |_| room - budget.answer_bytes_left.get() <= self.bytes)
    }
}
