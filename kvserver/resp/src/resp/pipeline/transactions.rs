//! A pipeline's bookkeeping for the transactions among its commands.

use std::mem;
use std::ops::Range;

use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::{Answer, OpError, SizeLimits};

use crate::error::ExecuteError;
use crate::resp::pipeline::positions::Positions;

/// Replies to `MULTI` and to queued commands, which must wait for the replies to earlier commands.
#[derive(Debug, Default)]
pub(super) struct HeldReplies {
    pub(super) bytes: Vec<u8>,
    pub(super) count: usize,
}

/// A transaction in a pipeline.
#[derive(Debug)]
pub(super) struct Joined {
    /// Where its commands stand among those of the pipeline that have no reply.
    pub(super) positions: Range<usize>,
    /// The replies that come before that of its `EXEC`. It is `None` for one slot's share of a
    /// [split](super::split) transaction, which has no reply of its own.
    pub(super) before: Option<HeldReplies>,
}

/// The transactions of a pipeline.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    pub(super) joined: Vec<Joined>,
    /// The replies for a transaction that has begun after the pipeline's last command.
    pub(super) open: HeldReplies,
}

impl Transactions {
    /// How many replies the client awaits for a pipeline with these transactions and this many operations.
    pub(super) fn replies_for(&self, ops: usize) -> usize {
        let with = |replies, it: &Joined| match &it.before {
            Some(before) => replies - it.positions.len() + before.count + 1,
            None => replies,
        };
        self.joined.iter().fold(ops, with) + self.open.count
    }

    /// Whether the pipeline holds a split transaction. It then holds no other command.
    pub(super) fn is_split(&self) -> bool {
        self.joined.first().is_some_and(|it| it.before.is_none())
    }

    /// The index ranges of the transactions within a request that contains only some of the
    /// pipeline's operations: those for which `sent` is true.
    pub(super) fn positions_among(&self, sent: impl Fn(usize) -> bool) -> Positions {
        let mut counted = 0;
        let mut start = 0;
        let among_sent = |Joined { positions, .. }: &Joined| {
            start += (counted..positions.start).filter(|nth| sent(*nth)).count();
            counted = positions.start;
            sent(positions.start).then_some(start..start + positions.len())
        };
        self.joined.iter().filter_map(among_sent).collect()
    }

    /// The first position at or after `position` that does not split a transaction.
    pub(super) fn end_at_or_after(&self, position: usize) -> usize {
        self.split_by(position).map_or(position, |it| it.end)
    }

    /// The last position at or before `position` that does not split a transaction.
    pub(super) fn start_at_or_before(&self, position: usize) -> usize {
        self.split_by(position).map_or(position, |it| it.start)
    }

    /// The positions of the transaction that has commands on both sides of `position`.
    fn split_by(&self, position: usize) -> Option<&Range<usize>> {
        let begun = self.joined.partition_point(|it| it.positions.start < position);
        self.joined[..begun].last().map(|it| &it.positions).filter(|it| position < it.end)
    }

    /// Takes the transactions among the first `ops` operations, which leave the pipeline.
    pub(super) fn take_first(&mut self, ops: usize) -> Vec<Joined> {
        let count = self.joined.partition_point(|it| it.positions.start < ops);
        let mut later = self.joined.split_off(count);
        for Joined { positions, .. } in &mut later {
            *positions = positions.start - ops..positions.end - ops;
        }
        mem::replace(&mut self.joined, later)
    }
}

/// The error of an `EXEC`, if the `first` answer says that the store has refused its transaction as a whole.
pub(in crate::resp) fn refusal_of(first: &Answer, limits: &SizeLimits) -> Option<CommandError> {
    let Answer::Error(error) = *first else { return unknown_result_in(first) };
    match error {
        OpError::CrossSlot | OpError::NeedsOneGroup => Some(error.into()),
        _ if error.is_denial() => Some(error.into()),
        _ if error.is_limit_of_transaction() => {
            Some(discarded(&CommandError::at_limit(error, limits).message()))
        }
        OpError::OutOfMemory | OpError::DisksAreFull => Some(discarded(&String::from(error))),
        _ => None,
    }
}

/// The `UNKNOWNRESULT` error in `answer`, if it is one. While a slot migrates, the shard router may
/// return results for some commands of a pipeline, and this error for the others.
fn unknown_result_in(answer: &Answer) -> Option<CommandError> {
    let Answer::Reply(reply) = answer else { return None };
    let message = reply.strip_prefix(b"-UNKNOWNRESULT ")?.trim_ascii_end();
    let mark = ExecuteError::UnknownResult { id: None, term: 0 }.to_string();
    (message == mark.as_bytes()).then(|| CommandError::with_code("UNKNOWNRESULT", mark))
}

/// The error for an `EXEC` that executes nothing.
pub(in crate::resp) fn discarded(reason: &str) -> CommandError {
    CommandError::with_code("EXECABORT", format!("Transaction discarded because of: {reason}"))
}
