//! How a conversation executes the commands that join no pipeline: those that the front end answers
//! itself, and transactions that need a request of their own.

use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::{Arguments, CommandError, CommandResult, Flag};
use oarlock_keyspace::reply::Writer;

use super::in_flight::{Sent, TransactionCopy};
use super::input::Input;
use super::{Conversation, login, parse_limits};
use crate::resp::commands::context::{Command, Handler, Mute};
use crate::resp::commands::transactions::{self, SentTransaction, TransactionStep};
use crate::resp::pipeline::StoreRequest;
use crate::resp::server_state::home::is_for_home;

impl Conversation {
    /// Handles a command that is not on data, or any command inside `MULTI`. If the command must first wait
    /// for the leader or the other nodes, it is held.
    pub(super) fn begin_local(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        if self.subscribing.must_catch_up(command, &self.state, &self.parser) {
            self.held = Some(Input::Local(command, arguments));
            self.subscribing.begin_catch_up(&self.front, &self.state, &self.parser, now);
            return None;
        }
        if self.begin_survey(command, &arguments) || self.await_naming(command, now) {
            self.held = Some(Input::Unchecked(command, arguments));
            return None;
        }
        if self.turns_away(command) {
            self.state.is_closing = true;
            return None;
        }

        self.on_accepted(command, &arguments);
        let request = self.handle_locally(command, arguments, out);
        self.parser.set_limits(parse_limits(&self.state));
        self.unreported_command = Some(command);
        request
    }

    pub(super) fn handle_locally(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let step = match (command.handler, &self.state.transaction) {
            (Handler::Exec, _) => transactions::exec(&self.front, &mut self.state),
            (Handler::Watch, _) => transactions::watch(&mut self.state, &arguments),
            (Handler::ConfigGet(_), None) => {
                Ok(transactions::config_get(&self.front, &self.state, &arguments))
            }
            (Handler::Subscription(_), None) => {
                self.change_subscriptions(command, &arguments);
                return None;
            }
            (
                Handler::Data(_)
                | Handler::Survey(..)
                | Handler::Local(_)
                | Handler::Select(_)
                | Handler::ConfigGet(_)
                | Handler::Subscription(_),
                Some(_),
            ) => {
                let queued = transactions::queue(&mut self.state, command, arguments);
                self.reply(queued, out);
                return None;
            }
            _ if self.front.is_gateway && is_for_home(command.name) => {
                self.front.stats.count_call(command.id, Duration::ZERO, None);
                self.ask_home(arguments.to_vec());
                return None;
            }
            _ => {
                self.run_local(command, &arguments, out);
                return None;
            }
        };

        let error_code = step.as_ref().err().map(CommandError::code);
        self.front.stats.count_call(command.id, Duration::ZERO, error_code);
        match step {
            Ok(step) => self.send_transaction(step, out),
            Err(error) => {
                self.reply(Err(error), out);
                None
            }
        }
    }

    pub(super) fn run_local(
        &mut self,
        command: &'static Command,
        arguments: &Arguments,
        out: &mut Vec<u8>,
    ) {
        // The command may be `CLIENT LIST`, which must show this client as it is now.
        if !command.has(Flag::Fast) {
            self.unreported_command = Some(command);
            let query_bytes = self.parser.fed() - self.parser.begun();
            self.report_to_client_list(
                Instant::now(),
                query_bytes.try_into().unwrap_or(usize::MAX),
            );
        }

        let (result, took) = self.context().run(command, arguments);
        self.slice_time += took;
        if self.admission.has_read(&self.parser) {
            login::confirm(&mut self.state);
        }
        if let (Handler::Subscription(_), Ok(confirmations)) = (command.handler, &result) {
            self.state.mute.take();
            return Writer { out, protocol: self.state.protocol }.reply(confirmations);
        }
        self.reply(result, out);
    }

    /// Returns the request for a `WATCH` or an `EXEC`. If the step needs no request, or belongs to a
    /// rejected pipeline, it is answered at once instead.
    fn send_transaction(
        &mut self,
        step: TransactionStep,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let TransactionStep { request, sent } = step;
        let is_muted = self.state.mute.take();
        let result = match (request, self.rejection_at(self.parser.begun())) {
            (Some(request), None) => {
                if let Some(tracker) = &mut self.state.tracker {
                    tracker.before_last();
                }
                let copy = TransactionCopy { sent, is_muted, request: request.clone() };
                return Some(self.send(request, Sent::Transaction(copy)));
            }
            (Some(_), Some(error)) => Err(error.clone()),
            (None, _) => Ok(&[][..]),
        };
        self.reply_to_transaction(sent, is_muted, result, Duration::ZERO, out);
        None
    }

    pub(super) fn reply_to_transaction(
        &mut self,
        sent: SentTransaction,
        is_muted: bool,
        result: CommandResult<&[Answer]>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
        // The guard of the watched keys is the first operation. After an error the transaction may have been executed.
        self.show_transaction(matches!(result, Ok([Answer::Ok, ..]) | Err(_)));

        // Even a muted transaction is answered, since that executes its local commands.
        let mut discarded = Vec::new();
        let out = if is_muted { &mut discarded } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        sent.answer(result, took, &mut self.context(), &mut writer);

        // A `CLIENT REPLY SKIP` inside the transaction has had its reply, as part of that of `EXEC`.
        if self.state.mute == Mute::ThisAndNext {
            self.state.mute = Mute::This;
        }
    }
}
