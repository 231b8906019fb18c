//! Collects a client's consecutive data commands, so that they become one request to the store.
//!
//! A *plain* transaction joins the pipeline too: it has only data commands, and watches no key.
//! Fifty of them in a row then cost one log entry instead of fifty.
//!
//! An *offset* in this module is a byte position in the client's input stream.

use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Arguments, CommandError, Planned};
use oarlock_keyspace::reply::Writer;

use crate::resp::commands::context::{ClientState, Command, Handler, Mute, Queued, Transaction};
use crate::resp::commands::pubsub;
use crate::resp::commands::table::COMMANDS;
use crate::resp::cross_slot;
use crate::resp::parse::{Parser, memory_bytes};
use crate::resp::pipeline::split::{Parts, SplitCommand};
use crate::resp::pipeline::{Pipeline, Replier, SentPipeline, StoreRequest};
use crate::resp::rejection::RejectedPipeline;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::subscriptions::COUNTING_WORK_MAX;

#[derive(Default)]
pub(super) struct PipelineBuilder {
    pub(super) commands: Pipeline,
    /// The offset at which the first of `commands` begins.
    offset: u64,
    /// The last pipeline that failed with an error after which clients retry.
    rejected: Option<RejectedPipeline>,
}

impl PipelineBuilder {
    /// Whether the command at `offset`, which takes about `bytes` of memory, may join the commands so far.
    pub(super) fn has_room_for(
        &self,
        front: &FrontEnd,
        state: &ClientState,
        offset: u64,
        planned: &Planned,
        bytes: usize,
    ) -> bool {
        // A command that is not part of a rejected pipeline must not be grouped with commands that
        // are, or it would get their error.
        let follows_rejected = self.rejection_at(self.offset, state).is_some()
            && self.rejection_at(offset, state).is_none();
        !follows_rejected && self.commands.has_room_for(planned, bytes, &*front.store)
    }

    /// Adds that command. Returns how long it took to count the receivers of its message, if it publishes one.
    pub(super) fn push(
        &mut self,
        front: &FrontEnd,
        state: &mut ClientState,
        offset: u64,
        row: &Command,
        planned: Planned,
        bytes: usize,
    ) -> Duration {
        self.begin_command(state, offset);
        let channel = pubsub::channel_of(row, &planned.op).cloned();
        let is_muted = state.mute.take();
        match cross_slot::split_command(front, row, &planned.op) {
            Some(split) => {
                self.commands.push_split(split, bytes, planned.answer_bytes_max, is_muted);
            }
            None => self.commands.push(row.id, planned, bytes, is_muted),
        }
        let mut work = COUNTING_WORK_MAX;
        channel.map_or(Duration::ZERO, |it| self.count_receivers(front, row, &it, &mut work))
    }

    /// Whether the command `row` is a part of a transaction that can be added to the pipeline
    /// instead of being sent separately. That can apply to `MULTI`, a queued command, `EXEC`, and a
    /// preceding `CLIENT CACHING`.
    pub(super) fn takes_transaction_step(
        &self,
        front: &FrontEnd,
        state: &ClientState,
        parser: &Parser,
        row: &Command,
        arguments: &Arguments,
    ) -> bool {
        let commands = &self.commands;
        let fits = match (row.handler, &state.transaction) {
            (Handler::Exec, Some(transaction)) => {
                let has_company = !commands.is_empty() || parser.unread_bytes() > 0;
                state.plain_transaction().is_some()
                    && has_company
                    && commands.is_of_same_group(&transaction.ops, &*front.store)
                    && commands
                        .has_room_for_transaction(transaction.ops.len(), transaction.argument_bytes)
            }
            _ if commands.is_empty() => false,
            (Handler::Data(_), Some(transaction)) => {
                let bytes = transaction.argument_bytes + memory_bytes(arguments);
                commands.has_room_for_transaction(transaction.commands.len() + 1, bytes)
            }
            (_, transaction) => {
                transaction.is_none() && matches!(row.name, "multi" | "client|caching")
            }
        };

        let offset = if commands.is_empty() { parser.begun() } else { self.offset };
        fits && state.mute == Mute::No && self.rejection_at(offset, state).is_none()
    }

    /// Like [`push`](Self::push), for the plain transaction whose `EXEC` is at `offset`.
    pub(super) fn push_transaction(
        &mut self,
        front: &FrontEnd,
        state: &mut ClientState,
        offset: u64,
        transaction: Transaction,
    ) -> Duration {
        self.begin_command(state, offset);
        let len = transaction.ops.len();
        let mut work = COUNTING_WORK_MAX;
        let mut took = Duration::ZERO;
        for (queued, op) in transaction.commands.into_iter().zip(transaction.ops) {
            let (Queued::Data(id) | Queued::Publish(id, _)) = queued else {
                unreachable!("a plain transaction has only commands on data")
            };
            self.commands.push_op(id, op, false);
            if let Queued::Publish(_, channel) = queued {
                let row = &COMMANDS.rows()[usize::from(id)];
                took += self.count_receivers(front, row, &channel, &mut work);
            }
        }
        self.commands.end_transaction(
            len,
            transaction.argument_bytes,
            transaction.answer_bytes_max,
        );
        took
    }

    /// Ends the client's transaction, and adds the parts into which it was `split`. The pipeline must be empty.
    pub(super) fn push_split_transaction(
        &mut self,
        front: &FrontEnd,
        state: &mut ClientState,
        offset: u64,
        split: (SplitCommand, Parts),
    ) {
        let transaction = state.transaction.take().expect("the client is inside MULTI");
        for queued in &transaction.commands {
            front.stats.count_call(queued.id(), Duration::ZERO, None);
        }

        self.begin_command(state, offset);
        let Transaction { argument_bytes, answer_bytes_max, .. } = transaction;
        self.commands.push_split(split, argument_bytes, answer_bytes_max, state.mute.take());
    }

    fn begin_command(&mut self, state: &mut ClientState, offset: u64) {
        if self.commands.is_empty() {
            self.offset = offset;
            self.commands.set_caller(state.caller());
        }
        if let Some(tracking) = &mut state.tracking {
            tracking.on_joined();
        }
    }

    /// Sets the reply of the last command, which publishes on `channel`. Returns how long that took.
    fn count_receivers(
        &mut self,
        front: &FrontEnd,
        row: &Command,
        channel: &[u8],
        work: &mut usize,
    ) -> Duration {
        let began = Instant::now();
        self.commands.set_receivers(pubsub::receivers(front, row, channel, work));
        began.elapsed()
    }

    /// Empties the pipeline, and returns its request. A rejected pipeline is answered at once instead.
    pub(super) fn take_request(
        &mut self,
        front: &FrontEnd,
        state: &mut ClientState,
        out: &mut Vec<u8>,
    ) -> Option<(StoreRequest, SentPipeline)> {
        let (request, sent) = self.commands.take_request()?;
        if let Some(tracking) = &mut state.tracking {
            tracking.before_pipeline();
        }
        if let Some(error) = self.rejection_at(self.offset, state) {
            sent.fail(error, &mut replier(front, state, Duration::ZERO, out));
            return None;
        }
        Some((request, sent))
    }

    /// Gives `error` to all commands that begin before `end`, and to those that follow without a pause.
    pub(super) fn reject_rest(&mut self, error: CommandError, end: u64) {
        self.rejected = Some(RejectedPipeline::new(error, end));
    }

    /// See [`RejectedPipeline::extend`].
    pub(super) fn extend_rejection(&mut self, end: u64, last_arrival: Instant, now: Instant) {
        if let Some(rejected) = &mut self.rejected {
            rejected.extend(end, last_arrival, now);
        }
    }

    /// The error for the command that begins at `offset`, if it is rejected.
    pub(super) fn rejection_at(&self, offset: u64, state: &ClientState) -> Option<&CommandError> {
        self.rejected.as_ref()?.error_at(offset, state.mute)
    }

    pub(super) fn is_rejected_at(&self, offset: u64) -> bool {
        self.rejected.as_ref().is_some_and(|rejected| rejected.covers(offset))
    }

    /// Whether bytes that arrive at `now` are rejected, if the next command begins at `offset`.
    pub(super) fn is_rejecting(&self, offset: u64, now: Instant) -> bool {
        self.rejected.as_ref().is_some_and(|it| it.covers(offset) || it.continues(now))
    }
}

/// Creates the writer of a pipeline's replies. `took` is the latency of its request.
pub(super) fn replier<'a>(
    front: &'a FrontEnd,
    state: &'a ClientState,
    took: Duration,
    out: &'a mut Vec<u8>,
) -> Replier<'a> {
    let writer = Writer { out, protocol: state.protocol };
    Replier { writer, took, stats: &front.stats, limits: &state.limits }
}
