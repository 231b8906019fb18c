//! How a conversation collects commands on data in its pipeline, and sends them as one request.
//!
//! A *plain* transaction joins the pipeline too: it has only commands on data, and watches no key. Fifty of
//! them in a row then cost one log entry, not fifty.

use std::time::Duration;

use oarlock_keyspace::Batch;
use oarlock_keyspace::commands::{Arguments, CommandError, Planned};
use oarlock_keyspace::reply::Writer;

use super::Conversation;
use super::in_flight::Sent;
use crate::resp::commands::context::{Command, Handler, Mute, Queued};
use crate::resp::commands::pubsub;
use crate::resp::commands::table::COMMANDS;
use crate::resp::parse::memory_bytes;
use crate::resp::pipeline::{Replier, StoreRequest};
use crate::resp::server_state::subscriptions::COUNTING_WORK_MAX;

impl Conversation {
    /// Adds a command on data to the pipeline. If it cannot join the commands there, they are sent first.
    pub(super) fn add_to_pipeline(
        &mut self,
        command: &'static Command,
        planned: Planned,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        // A command that came after a rejected pipeline must not be rejected together with it.
        let offset = self.parser.begun();
        let follows_rejected = self.rejection_at(self.pipeline_offset).is_some()
            && self.rejection_at(offset).is_none();
        let may_join =
            !follows_rejected && self.pipeline.has_room_for(&planned, bytes, &*self.front.store);
        let request = if may_join { None } else { self.send_pipeline(out) };

        self.open_pipeline();
        let is_muted = self.state.mute.take();
        let channel = pubsub::channel_of(command, &planned.op);
        let mut work = COUNTING_WORK_MAX;
        let receivers = channel.map(|channel| self.count_receivers(command, channel, &mut work));
        if let Some(tracker) = &mut self.state.tracker {
            tracker.on_joined();
        }
        self.pipeline.push(command.id, planned, bytes, is_muted);
        if let Some(receivers) = receivers {
            self.pipeline.set_receivers(receivers);
        }
        request
    }

    /// Notes where the pipeline begins and whose it is, if the command that was parsed last is its first.
    fn open_pipeline(&mut self) {
        if self.pipeline.is_empty() {
            self.pipeline_offset = self.parser.begun();
            self.pipeline.set_caller(self.state.caller());
        }
    }

    /// Whether `command` is a step of a transaction that can [join the pipeline](Self::join_pipeline).
    pub(super) fn may_join_pipeline(&self, command: &Command, arguments: &Arguments) -> bool {
        let Self { pipeline, state, .. } = self;
        let fits = match (command.handler, &state.transaction) {
            (Handler::Exec, Some(transaction)) => {
                let is_plain = !transaction.is_aborted
                    && !transaction.ops.is_empty()
                    && transaction.ops.len() == transaction.commands.len()
                    && state.watching.keys.is_empty()
                    && !state.watching.has_failed;
                let has_company = !pipeline.is_empty() || self.parser.unread_bytes() > 0;
                is_plain
                    && has_company
                    && pipeline.is_of_same_group(&transaction.ops, &*self.front.store)
                    && pipeline
                        .has_room_for_transaction(transaction.ops.len(), transaction.argument_bytes)
            }
            _ if pipeline.is_empty() => false,
            (Handler::Data(_), Some(transaction)) => {
                let bytes = transaction.argument_bytes + memory_bytes(arguments);
                pipeline.has_room_for_transaction(transaction.commands.len() + 1, bytes)
            }
            (_, transaction) => {
                transaction.is_none() && matches!(command.name, "multi" | "client|caching")
            }
        };

        let offset = if pipeline.is_empty() { self.parser.begun() } else { self.pipeline_offset };
        fits && state.mute == Mute::No
            && !state.is_closing
            && !self.admission.changes_users
            && self.rejection_at(offset).is_none()
            && self.front.store.known_level() >= Batch::LEVEL_OF_LINKS
    }

    /// Takes a `CLIENT CACHING`, a `MULTI` or a queued command, and holds its reply. An `EXEC` adds the queued commands.
    pub(super) fn join_pipeline(&mut self, command: &'static Command, arguments: Arguments) {
        self.on_accepted(command, &arguments);
        self.unreported_command = Some(command);
        let Some(transaction) =
            self.state.transaction.take_if(|_| matches!(command.handler, Handler::Exec))
        else {
            let mut reply = Vec::new();
            let request = self.handle_locally(command, arguments, &mut reply);
            assert!(request.is_none(), "{} makes a request", command.name);
            return self.pipeline.hold_reply(&reply);
        };

        self.front.stats.count_call(command.id, Duration::ZERO, None);
        self.open_pipeline();
        if let Some(tracker) = &mut self.state.tracker {
            tracker.on_joined();
        }
        let len = transaction.ops.len();
        let mut work = COUNTING_WORK_MAX;
        for (queued, op) in transaction.commands.into_iter().zip(transaction.ops) {
            let (Queued::Data(id) | Queued::Publish(id, _)) = queued else {
                unreachable!("a plain transaction has only commands on data")
            };
            self.pipeline.push_op(id, op, false);
            if let Queued::Publish(_, channel) = queued {
                let receivers =
                    self.count_receivers(&COMMANDS.rows()[usize::from(id)], &channel, &mut work);
                self.pipeline.set_receivers(receivers);
            }
        }
        self.pipeline.end_transaction(
            len,
            transaction.argument_bytes,
            transaction.answer_bytes_max,
        );
    }

    /// What writes the replies to a pipeline whose request `took` so long.
    pub(super) fn replier<'a>(&'a self, took: Duration, out: &'a mut Vec<u8>) -> Replier<'a> {
        let writer = Writer { out, protocol: self.state.protocol };
        Replier { writer, took, stats: &self.front.stats, limits: &self.state.limits }
    }

    /// Returns the request for the pipeline. A rejected pipeline is answered at once instead.
    pub(super) fn send_pipeline(&mut self, out: &mut Vec<u8>) -> Option<StoreRequest> {
        let (request, sent) = self.pipeline.take_request()?;
        if let Some(tracker) = &mut self.state.tracker {
            tracker.before_pipeline();
        }
        if let Some(error) = self.rejection_at(self.pipeline_offset) {
            sent.fail(error, &mut self.replier(Duration::ZERO, out));
            return None;
        }
        Some(self.send(request, Sent::Pipeline(sent)))
    }

    /// The error for the command that begins at `offset`, if it belongs to a rejected pipeline.
    pub(super) fn rejection_at(&self, offset: u64) -> Option<&CommandError> {
        self.rejected.as_ref()?.error_at(offset, self.state.mute)
    }
}
