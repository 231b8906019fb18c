//! Executes a [`Batch`] so that no client's result depends on the other clients in it.
//!
//! The applier executes one log entry at a time, so all clients of a group wait while a command or script runs. One
//! entry also holds the commands of many clients. Three rules keep that wait short, and keep those clients independent:
//!
//! 1. Each *unit*, which is one command or one transaction, has its own budget, whose size is its [`Allowance`]. The
//!    budget is counted in steps and bytes, never in time, so all replicas reach the same decision. A unit first gets a
//!    *fast attempt*, with a budget of about 5 ms.
//! 2. A unit that exceeds its budget is rolled back. That is an error for the client only if the unit had the full
//!    allowance. Otherwise the unit is *postponed*, together with the client's later commands, and the front end sends
//!    them again in a batch that asks for the leader's slow-command slot ([`Batch::takes_slow_slot`]). Units
//!    for which the entry has no steps or reply space left are postponed too, but go into the next ordinary batch.
//! 3. In a batch with that slot, units get the full allowance; in other batches, only an operation that cannot be
//!    postponed does. The leader admits one such batch at a time, and serves the waiting requests between two of them
//!    (`kvserver/src/service/queue.rs`).
//!
//! So an ordinary batch takes little time and memory, whatever its clients ask for. A command with the full allowance
//! earns extra budget for the existing data that it reads (`budget::credit`), and may then run for minutes.
//!
//! A request that is not a batch, such as one from the Rust client (the clerk), is also logged as a fast attempt first.
//! If the request is postponed, the client's session does not record it as executed. Deduplication therefore lets the
//! leader log the request again, this time with the slow-command slot.

use std::iter::repeat_n;

use super::{OverBudget, execute_unit};
use crate::budget::{Allowance, Budget, Spent};
use crate::commands::{CommandError, Context};
use crate::key::KeyRef;
use crate::operation::{Answer, Batch, ClientFlags, LinkedPart, Op, OpError, Protocol};
use crate::reply::Reply;
use crate::tree::ahead::KEYS_AHEAD;

/// Executes `ops`, and returns one answer for each.
pub(super) fn execute<B: AsRef<[u8]>>(
    context: &mut Context<'_>,
    ops: &[Op<B>],
    batch: &Batch,
) -> Vec<Answer> {
    let answers = Vec::with_capacity(ops.len());
    let mut run = BatchRun {
        context,
        ops,
        fetched: 0,
        takes_slow_slot: batch.takes_slow_slot,
        spent: Spent::default(),
        answers,
    };

    let mut rest = ops;
    run.context.is_from_front_end = true;
    let has_links = run.context.data.level() >= Batch::LEVEL_OF_LINKS;
    for LinkedPart { positions, is_transaction, follows, flags } in batch.linked_parts() {
        let Some((part, later)) = rest.split_at_checked(positions.len()) else { break };
        run.context.takes_leases = batch.takes_leases && !is_transaction;
        run.set_client(flags);
        if has_links && follows && run.answers.last().is_some_and(Answer::is_postponed) {
            run.answers.extend(repeat_n(Answer::Error(OpError::Deferred), part.len()));
        } else {
            run.execute_part(part, is_transaction);
        }
        rest = later;
    }
    // Any operations after those that the batch lists must stay atomic, so they are executed as one transaction.
    run.context.takes_leases = false;
    run.context.is_from_front_end = false;
    run.set_client(ClientFlags::default());
    run.execute_part(rest, true);
    run.answers
}

/// A batch that is being executed.
struct BatchRun<'a, 'b, B> {
    context: &'a mut Context<'b>,
    ops: &'a [Op<B>],
    /// The number of operations, from the start of `ops`, whose keys have been prefetched.
    fetched: usize,
    takes_slow_slot: bool,
    /// The sum over all units so far, including those that were postponed.
    spent: Spent,
    answers: Vec<Answer>,
}

impl<B: AsRef<[u8]>> BatchRun<'_, '_, B> {
    fn set_client(&mut self, flags: ClientFlags) {
        self.context.client = flags;
        self.context.data.notes_uses = !flags.touches_no_keys;
    }

    /// Executes one client's operations, up to the first unit that is postponed.
    fn execute_part(&mut self, part: &[Op<B>], is_transaction: bool) {
        let end = self.answers.len() + part.len();
        let unit_len = if is_transaction { part.len().max(1) } else { 1 };

        for unit in part.chunks(unit_len) {
            if self.answers.len() >= self.fetched {
                self.fetch_ahead();
            }
            if let Err(postponed) = self.execute_or_postpone(unit) {
                self.answers.push(Answer::Error(postponed));
                self.answers.resize(end, Answer::Error(OpError::Deferred));
                return;
            }
            if !is_transaction {
                self.put_current_limit_in_error();
            }
        }
    }

    /// Prefetches the string keys of the next operations. Collections are not prefetched, because they are few and
    /// usually in the CPU cache already.
    fn fetch_ahead(&mut self) {
        let next = self.ops[self.answers.len()..].iter().take(KEYS_AHEAD);
        self.fetched = self.answers.len() + next.len();
        if next.len() == 1 {
            return;
        }
        let position_of = |op: &Op<B>| match op {
            Op::Get { key } | Op::Put { key, .. } => Some(KeyRef::of(0, key.as_ref()).position),
            _ => None,
        };
        self.context.data.keyspace().tree.fetch_ahead(0, next.filter_map(position_of).collect());
    }

    /// If the last result is an `OpError` about a size limit, replaces it with a Redis error reply that states the
    /// limit's current value.
    ///
    /// The size limits are configurable, but the message of an `OpError` is fixed, so it can only state the lowest
    /// value that the limit can have.
    fn put_current_limit_in_error(&mut self) {
        if let Some(answer) = self.answers.last_mut()
            && let Answer::Error(error) = *answer
            && let Some(message) = self.context.data.budget.limits.reword(error)
        {
            let reply = Reply::from(CommandError::new(message));
            *answer = Answer::Reply(reply.encode(Protocol::Resp2).into());
        }
    }

    /// Executes a unit and appends its results. Returns an error with the reason if the unit is postponed.
    fn execute_or_postpone(&mut self, unit: &[Op<B>]) -> Result<(), OpError> {
        let allowance = self.allowance_for(unit);
        let first = self.answers.len();
        let data = &mut self.context.data;
        if let Some(keyspace) = data.writable() {
            keyspace.activity.changes.begin_unit(first);
        }
        let limits = data.budget.limits;
        data.budget = Budget::for_unit(allowance, data.rules(), limits, first).after(&self.spent);
        let long =
            (self.takes_slow_slot && allowance == Allowance::Full).then(|| data.begin_long(unit));

        // Only a transaction needs a savepoint here. A single command charges its budget before it writes, so it fails
        // without any effect, and a script makes its own savepoint.
        let is_transaction = unit.len() > 1;
        let savepoint = if is_transaction { data.begin() } else { None };
        let is_within_budget =
            execute_unit(self.context, unit, &mut self.answers, OverBudget::Stops);

        let data = &mut self.context.data;
        self.spent.add(&data.budget);
        if is_within_budget {
            data.commit(savepoint);
            return Ok(());
        }
        data.roll_back(savepoint);
        if let Some(long) = long {
            long.end(true);
        }

        // With the full allowance there is no larger budget to retry with, so a single command's error is final.
        if allowance == Allowance::Full && !is_transaction {
            return Ok(());
        }
        let error = Answer::Error(exceeded_limit(self.answers.last()));
        self.answers.truncate(first);
        match allowance {
            Allowance::FastAttempt => Err(OpError::NeedsSlowSlot),
            Allowance::Minimal => Err(OpError::Deferred),
            Allowance::Full | Allowance::Shared => {
                self.answers.extend(repeat_n(error, unit.len()));
                Ok(())
            }
        }
    }

    fn allowance_for(&self, unit: &[Op<B>]) -> Allowance {
        match unit {
            [op] if !op.can_be_postponed() => Allowance::Full,
            _ if self.context.data.is_brief || self.spent.ends_batch() => Allowance::Minimal,
            _ if self.takes_slow_slot => Allowance::Full,
            _ => Allowance::FastAttempt,
        }
    }
}

/// The error for a transaction whose budget has run out at the operation with this `answer`.
fn exceeded_limit(answer: Option<&Answer>) -> OpError {
    match answer {
        Some(Answer::Error(OpError::TooManyBytes | OpError::CollectionTooLarge)) => {
            OpError::TransactionTooManyBytes
        }
        Some(Answer::Error(OpError::TooManySteps)) => OpError::TransactionTooManySteps,
        Some(Answer::Error(OpError::AnswerTooLarge)) => OpError::TransactionAnswersTooLarge,
        // A script that runs out of steps has an error reply of its own.
        _ => OpError::TransactionTooManyScriptSteps,
    }
}

#[cfg(test)]
mod tests;
