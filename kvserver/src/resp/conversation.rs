//! One client's conversation: it turns the client's bytes into requests to the store, and the store's
//! answers into replies.
//!
//! A conversation knows no socket, and never waits. Its owner passes the received bytes to
//! [`Conversation::feed`], calls [`Conversation::advance`], and does what the result says.
//!
//! Commands are executed and answered in order. So a client has at most one request in flight, and the
//! commands that arrive meanwhile go with its next request.
//!
//! Each call of `advance` is one *time slice*. It is kept short, because an event loop serves its other
//! connections only between two slices.

mod admission;
mod blocked;
mod in_flight;
mod input;
mod level_note;
mod login;
mod lookups;
mod observe;
mod subscribing;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{
    Args, Arguments, CommandError, CommandId, CommandResult, Flag, Planned, WaitingCall,
};
use oarlock_keyspace::reply::{Reply, Writer};
use oarlock_keyspace::{Answer, Bytes, Level, Message};

use self::admission::{Admission, Applicant, NotAdmitted};
use self::blocked::{Blocked, Outcome, Step};
use self::in_flight::{InFlight, Sent, TransactionCopy, UsersRead};
use self::input::Input;
use self::login::Standing;
use self::observe::Observer;
use self::subscribing::Subscribing;
use super::commands::context::{ClientState, Command, Context, Handler, Mute, Watching};
use super::commands::table::COMMANDS;
use super::commands::transactions::{self, SentTransaction, TransactionStep};
use super::commands::{pubsub, sentinel};
use super::parse::{ParseLimits, Parsed, Parser, memory_bytes};
use super::pipeline::{Pipeline, Sharing, StoreRequest, Unanswered};
use super::rejection::RejectedPipeline;
use super::server_state::clients::{Blocking, Client};
use super::server_state::drops::DropReason;
use super::server_state::subscriptions::{COUNTING_WORK_MAX, Topic};
use super::server_state::{FrontEnd, is_retried_by_clients};
use crate::error::ExecuteError;

/// A time slice ends once this many bytes of replies are waiting to be sent, even if more commands
/// have come.
const SLICE_REPLY_BYTES_MAX: usize = 1 << 20;

/// A time slice also ends once the commands that the front end answers itself have taken this long.
const SLICE_TIME_MAX: Duration = Duration::from_millis(1);

/// What the owner must do after [`Conversation::advance`].
#[derive(Debug)]
pub(super) enum Next {
    /// Send the replies, then feed more bytes.
    NeedsInput,
    /// Wait for the answers to the request in flight. More bytes may be fed meanwhile.
    NeedsAnswers,
    /// Send the replies. Advance again when the client is woken, or at [`Conversation::wakes_at`].
    Sleeps,
    /// Send the replies, then advance again.
    More,
    /// Send this request to the store, pass its answers to [`Conversation::answer`], and advance again.
    /// The replies so far may be sent at once.
    Ask(StoreRequest),
    /// Send the replies, then close the connection.
    Close,
}

/// One client's conversation.
pub(super) struct Conversation {
    front: Arc<FrontEnd>,
    parser: Parser,
    state: ClientState,
    pipeline: Pipeline,
    /// The offset in the client's input at which the pipeline's first command begins.
    pipeline_offset: u64,
    /// The input that followed the pipeline. It is handled when the pipeline has been answered.
    held: Option<Input>,
    in_flight: Option<InFlight>,
    /// The command that waits for data. Later commands wait behind it.
    blocked: Option<Box<Blocked>>,
    /// False once the connection is ending.
    may_sleep: bool,
    subscribing: Subscribing,
    admission: Admission,
    /// The last pipeline that failed with an error which clients retry.
    rejected: Option<RejectedPipeline>,
    /// How long the commands that the front end answers itself have taken in this time slice.
    slice_time: Duration,
    /// The client's last command, until the client list has been told of it.
    unreported_command: Option<&'static Command>,
    observer: Observer,
}

impl Conversation {
    /// Begins a conversation. Dropping it takes `client` out of the client list.
    pub(super) fn new(front: Arc<FrontEnd>, client: Arc<Client>) -> Self {
        let state = ClientState::new(client, &front);
        Self {
            front,
            parser: Parser::new(parse_limits(&state)),
            state,
            pipeline: Pipeline::default(),
            pipeline_offset: 0,
            held: None,
            in_flight: None,
            blocked: None,
            may_sleep: true,
            subscribing: Subscribing::default(),
            admission: Admission::default(),
            rejected: None,
            slice_time: Duration::ZERO,
            unreported_command: None,
            observer: Observer::default(),
        }
    }

    /// Takes bytes that the client has sent.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.front.stats.bytes_in.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.parser.feed(bytes);
    }

    /// Whether the client has given the password, or none is required.
    pub(super) fn is_authenticated(&self) -> bool {
        self.state.is_authenticated()
    }

    /// Whether a request to the store is in flight.
    pub(super) fn is_waiting(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether bytes that arrive at `now` belong to a rejected pipeline.
    pub(super) fn is_rejecting(&self, now: Instant) -> bool {
        let offset = self.parser.next_begins();
        self.rejected
            .as_ref()
            .is_some_and(|rejected| rejected.covers(offset) || rejected.continues(now))
    }

    /// If a pipeline is rejected, extends it over all bytes fed so far and over `in_socket` more.
    pub(super) fn extend_rejection(&mut self, in_socket: u64, last_arrival: Instant, now: Instant) {
        if let Some(rejected) = &mut self.rejected {
            rejected.extend(self.parser.fed() + in_socket, last_arrival, now);
        }
    }

    /// Handles the commands that have been fed, and appends the replies to `out`.
    pub(super) fn advance(&mut self, now: Instant, out: &mut Vec<u8>) -> Next {
        self.review_login();
        let next = self.run_time_slice(now, out);
        self.report_to_client_list(now, self.parser.unread_bytes());
        next
    }

    /// Takes the store's result for the request in flight, and appends the replies to `out`.
    ///
    /// If it returns a request, the owner sends that request next. Otherwise it calls
    /// [`advance`](Self::advance).
    pub(super) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let noted = result.ok().and_then(|it| level_note::added_to(it, &*self.front.store));
        let result = noted.as_deref().map_or(result, Ok);
        let InFlight { sent, takes_turn } =
            self.in_flight.take().expect("the store answers only requests in flight");
        let answers = result.unwrap_or_default();
        self.observer.on_answered(&sent, answers, took, &self.front, &self.state.client);
        if result.is_err_and(|error| self.hangs_up_at(error, &sent)) {
            self.end_wait();
            self.state.is_closing = true;
            return None;
        }

        let sent = match sent {
            Sent::Users(sent) => return self.on_users(sent, result, out),
            commands => commands,
        };
        self.admission.on_answered(&self.front, answers);
        login::confirm_by(answers, &mut self.state);

        let result = result.map_err(|error| {
            let reply = in_flight::error_reply(error, takes_turn, &*self.front.store);
            if is_retried_by_clients(error) {
                self.rejected = Some(RejectedPipeline::new(reply.clone(), self.parser.fed()));
            }
            reply
        });

        let mut writer = Writer { out, protocol: self.state.protocol };
        match (sent, result) {
            (Sent::Pipeline(sent), Ok(answers)) => {
                let again = sent.answer(answers, took, &self.front.stats, &mut writer);
                if let Some((request, sent)) = again {
                    return Some(self.send(request, Sent::Pipeline(sent)));
                }
            }
            (Sent::Pipeline(sent), Err(error)) => {
                sent.fail(&error, took, &self.front.stats, &mut writer);
            }
            (Sent::Attempt(mut request), Ok([answer])) if answer.is_postponed() => {
                request.sharing = request.sharing.after(answer);
                return Some(self.send(request.clone(), Sent::Attempt(request)));
            }
            (Sent::Attempt(_), result) => self.on_attempt(result.map(|it| &it[0]), took, out),
            (Sent::Transaction(copy), Ok([first, ..])) if first.is_postponed() => {
                return Some(self.send(copy.request_after(first), Sent::Transaction(copy)));
            }
            (Sent::Transaction(TransactionCopy { sent, is_muted, .. }), result) => {
                self.reply_to_transaction(sent, is_muted, result, took, out);
            }
            (Sent::Users(_), _) => unreachable!("a read of the users has no reply"),
        }
        self.admission.on_replied(&self.pipeline);
        self.subscribing.release_messages(out);
        None
    }

    /// Whether the connection is closed in place of the reply `error`. The workers of job queues
    /// connect again after a closed connection, but many of them exit at an error.
    fn hangs_up_at(&self, error: &ExecuteError, sent: &Sent) -> bool {
        matches!((error, sent), (ExecuteError::Stopped, Sent::Attempt(_)))
            || sentinel::sends_away(&self.front, &self.state.client, error)
    }

    /// Notes that `request` is in flight for the commands that were `sent`, and returns it.
    fn send(&mut self, request: StoreRequest, sent: Sent) -> StoreRequest {
        self.subscribing.on_sent();
        self.observer.on_sent(&request.ops);
        self.in_flight = Some(InFlight { sent, takes_turn: request.sharing == Sharing::Turn });
        request
    }

    fn run_time_slice(&mut self, now: Instant, out: &mut Vec<u8>) -> Next {
        loop {
            if self.is_waiting() {
                return Next::NeedsAnswers;
            }
            if let Some(request) = self.continue_wait(now, out) {
                return Next::Ask(request);
            }
            if let Err(error) = self.subscribing.check_catch_up(now) {
                self.reject_held(error);
            }
            if self.is_paused() {
                return Next::Sleeps;
            }
            if self.state.is_closing {
                return Next::Close;
            }
            if out.len() >= SLICE_REPLY_BYTES_MAX || self.slice_time >= SLICE_TIME_MAX {
                self.slice_time = Duration::ZERO;
                return Next::More;
            }

            let request = match self.next_input() {
                Some(Input::Data { command, planned, bytes }) => {
                    self.add_to_pipeline(command, planned, bytes, out)
                }
                // Replies keep the order of the commands, so the pipeline must be answered first.
                input if !self.pipeline.is_empty() => {
                    self.held = input;
                    self.send_pipeline(out)
                }
                Some(
                    Input::NeedsUsers(command, arguments) | Input::Unchecked(command, arguments),
                ) => Some(self.read_users(command, arguments)),
                Some(Input::Local(command, arguments))
                    if self.subscribing.must_catch_up(command, &self.state, &self.parser) =>
                {
                    self.held = Some(Input::Local(command, arguments));
                    self.subscribing.begin_catch_up(&self.front, &self.state, &self.parser, now);
                    None
                }
                Some(Input::Local(command, arguments)) => {
                    let request = self.handle_locally(command, arguments, out);
                    self.parser.set_limits(parse_limits(&self.state));
                    self.unreported_command = Some(command);
                    request
                }
                Some(Input::Failed(command, error)) => {
                    self.reply_to_call(command.id, Err(error), out);
                    None
                }
                Some(Input::Waits { command, call, bytes }) => {
                    self.block(command.id, *call, bytes, now, out);
                    None
                }
                Some(Input::Rejected { command, error, closes }) => {
                    self.state.is_closing = closes;
                    if closes {
                        self.record_protocol_error(&error);
                    }
                    self.reject(command, error, out);
                    None
                }
                None => return Next::NeedsInput,
            };
            if let Some(request) = request {
                return Next::Ask(request);
            }
        }
    }

    // Taking the next command.

    /// The command that is held, or else the next one, if all of it has arrived.
    fn next_input(&mut self) -> Option<Input> {
        match self.held.take() {
            Some(Input::Unchecked(command, arguments)) => {
                return Some(self.assign(command, arguments));
            }
            Some(held) => return Some(held),
            None => {}
        }

        match self.parser.next() {
            Ok(None) => None,
            Ok(Some(Parsed::Command(arguments))) => Some(self.classify(arguments)),
            Ok(Some(Parsed::TooLarge(reason))) => {
                Some(Input::too_large(reason, self.state.is_authenticated()))
            }
            Err(error) => {
                let error = CommandError::new(error.to_string());
                Some(Input::Rejected { command: None, error, closes: true })
            }
        }
    }

    /// Finds the command's row, and decides what becomes of the command.
    fn classify(&mut self, arguments: Arguments) -> Input {
        let command = match COMMANDS.resolve(&arguments) {
            Ok(command) => command,
            Err(error) => return Input::unknown(&arguments[0], error),
        };
        if !command.accepts(arguments.len()) {
            return Input::rejected(command, CommandError::WrongArity(command.name));
        }
        self.assign(command, arguments)
    }

    /// Checks that the client may give `command`, and decides who executes it.
    fn assign(&mut self, command: &'static Command, mut arguments: Arguments) -> Input {
        let reject = |error| Input::rejected(command, error);
        match self.admit(command, &mut arguments) {
            Ok(()) => {}
            Err(NotAdmitted::Yet) => return Input::NeedsUsers(command, arguments),
            Err(NotAdmitted::Ever(error)) => return reject(error),
        }
        if let Err(error) = subscribing::check_subscribed_mode(&self.state, command) {
            return reject(error);
        }
        if command.level > Level::ONE
            && let Err(why) = self.front.store.check_level(command.level)
        {
            let name = command.name.replace('|', " ").to_uppercase();
            return reject(CommandError::new(format!("{name} is not available: {why}")));
        }
        if command.has(Flag::DenyOom)
            && let Err(error) = self.front.check_address_space()
        {
            return reject(error);
        }

        // A command that must wait for the pipeline's answers is admitted again after them. The login may
        // change meanwhile, and the store trusts a request that names the present users.
        let follows_pipeline = !self.pipeline.is_empty();
        let (Handler::Data(data_command), None) = (command.handler, &self.state.transaction) else {
            if follows_pipeline {
                return Input::Unchecked(command, arguments);
            }
            return Input::Local(command, arguments);
        };
        self.unreported_command = Some(command);
        let bytes = memory_bytes(&arguments);
        let ClientState { db, protocol, .. } = self.state;
        if let Some(call) = WaitingCall::of(data_command, &arguments, db, protocol) {
            if follows_pipeline {
                return Input::Unchecked(command, arguments);
            }
            return Input::Waits { command, call: Box::new(call), bytes };
        }
        match self.state.plan(data_command, arguments, db) {
            Ok(planned) => Input::Data { command, planned, bytes },
            Err(error) => Input::Failed(command, error),
        }
    }

    // Commands on data.

    /// Adds a command on data to the pipeline. If it cannot join the commands there, they are sent first.
    fn add_to_pipeline(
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
        let may_join = !follows_rejected && self.pipeline.has_room_for(&planned, bytes);
        let request = if may_join { None } else { self.send_pipeline(out) };

        if self.pipeline.is_empty() {
            self.pipeline_offset = offset;
            self.pipeline.set_caller(self.state.caller());
        }
        let is_muted = self.state.mute.take();
        let channel = pubsub::channel_of(command, &planned.op);
        let receivers = channel.map(|channel| self.count_receivers(command, channel));
        self.pipeline.push(command.id, planned, bytes, is_muted);
        if let Some(receivers) = receivers {
            self.pipeline.set_receivers(receivers);
        }
        request
    }

    /// Returns the request for the pipeline. A rejected pipeline is answered at once instead.
    fn send_pipeline(&mut self, out: &mut Vec<u8>) -> Option<StoreRequest> {
        let (request, sent) = self.pipeline.take_request()?;
        if let Some(error) = self.rejection_at(self.pipeline_offset) {
            let mut writer = Writer { out, protocol: self.state.protocol };
            sent.fail(error, Duration::ZERO, &self.front.stats, &mut writer);
            return None;
        }
        Some(self.send(request, Sent::Pipeline(sent)))
    }

    /// The error for the command that begins at `offset`, if it belongs to a rejected pipeline.
    fn rejection_at(&self, offset: u64) -> Option<&CommandError> {
        self.rejected.as_ref()?.error_at(offset, self.state.mute)
    }

    // Commands that join no pipeline: local ones, and transactions.

    /// Handles a command that is not on data, or any command inside `MULTI`.
    fn handle_locally(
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
            (
                Handler::Data(_)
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

    fn run_local(&mut self, command: &'static Command, arguments: &Arguments, out: &mut Vec<u8>) {
        // The command may be `CLIENT LIST`, which must show this client as it is now.
        if !command.has(Flag::Fast) {
            self.unreported_command = Some(command);
            let query_bytes = self.parser.fed() - self.parser.begun();
            self.report_to_client_list(
                Instant::now(),
                query_bytes.try_into().unwrap_or(usize::MAX),
            );
        }

        let (result, took) = self.context().run(command, Args::new(command, arguments));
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
                let copy = TransactionCopy { sent, is_muted, request: request.clone() };
                return Some(self.send(request, Sent::Transaction(copy)));
            }
            (Some(_), Some(error)) => Err(error.clone()),
            (None, _) => Ok(&[][..]),
        };
        self.reply_to_transaction(sent, is_muted, result, Duration::ZERO, out);
        None
    }

    fn reply_to_transaction(
        &mut self,
        sent: SentTransaction,
        is_muted: bool,
        result: CommandResult<&[Answer]>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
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

    // Commands that wait for data.

    /// Whether a command is under way that may sleep.
    pub(super) fn is_paused(&self) -> bool {
        self.blocked.is_some() || self.subscribing.catch_up_deadline().is_some()
    }

    /// When the conversation must advance, even if it is not woken.
    pub(super) fn wakes_at(&self) -> Option<Instant> {
        let time_out = || self.blocked.as_ref().filter(|_| !self.is_waiting())?.deadline();
        self.subscribing.catch_up_deadline().or_else(time_out)
    }

    /// Says that the connection is ending. The conversation then closes where it would wait for data.
    pub(super) fn forbid_sleep(&mut self) {
        self.may_sleep = false;
    }

    /// Blocks this thread until the conversation, which has no event loop, can advance.
    pub(super) fn sleep(&self) {
        self.state.client.sleep(self.wakes_at());
    }

    /// Begins a command that may wait. Its arguments take about `bytes` of memory.
    fn block(
        &mut self,
        id: CommandId,
        call: WaitingCall,
        bytes: usize,
        now: Instant,
        out: &mut Vec<u8>,
    ) {
        if let Some(error) = self.rejection_at(self.parser.begun()).cloned() {
            return self.reply_to_call(id, Err(error), out);
        }
        let Some(listeners) = self.front.listeners.clone() else {
            let error =
                CommandError::new("this store cannot wait; use a command that does not block");
            return self.reply_to_call(id, Err(error), out);
        };

        self.blocked = Some(Box::new(Blocked::new(id, call, bytes, listeners, &self.state, now)));
    }

    /// Goes on with the blocked command, which has no attempt in flight. Returns the request for the
    /// next attempt. Otherwise the command sleeps, or has ended.
    fn continue_wait(&mut self, now: Instant, out: &mut Vec<u8>) -> Option<StoreRequest> {
        match self.blocked.as_mut()?.step(&self.state.client, self.may_sleep, now) {
            Step::Attempt(request) => {
                let request = StoreRequest { caller: self.state.caller(), ..request };
                return Some(self.send(request.clone(), Sent::Attempt(request)));
            }
            Step::FallsAsleep => {
                self.report_to_client_list(now, self.parser.unread_bytes());
                self.state.client.update(|details| details.blocking = Blocking::Yes);
            }
            Step::Sleeps => {}
            Step::GivesUp(result) => {
                self.state.expects_data = false;
                let id = self.end_wait()?;
                self.reply_to_call(id, result, out);
            }
            // Many workers exit at an error. Those that know Sentinels connect again after a hang-up.
            Step::IsRefused(error) if !sentinel::has_served(&self.front, &self.state.client) => {
                let id = self.end_wait()?;
                self.reply_to_call(id, Err(error.into()), out);
            }
            Step::IsRefused(_) | Step::Closes => {
                self.end_wait();
                self.state.is_closing = true;
            }
        }
        None
    }

    /// Takes the result of an attempt that was not postponed.
    fn on_attempt(&mut self, result: CommandResult<&Answer>, took: Duration, out: &mut Vec<u8>) {
        let blocked = self.blocked.as_mut().expect("an attempt belongs to a blocked command");
        let id = blocked.id();
        match blocked.on_attempt(result, &mut self.state) {
            Outcome::Answered { answer, error_code } => {
                self.end_wait();
                self.front.stats.count_call(id, took, error_code);
                if !self.state.mute.take() {
                    Writer { out, protocol: self.state.protocol }.answer(answer);
                }
            }
            Outcome::GivesUp(result) => {
                self.end_wait();
                self.reply_to_call(id, result, out);
            }
            Outcome::GoesOn => {}
        }
    }

    /// Ends the blocked command without a reply, and returns its id.
    fn end_wait(&mut self) -> Option<CommandId> {
        let blocked = self.blocked.take()?;
        blocked.end(&self.state.client);
        Some(blocked.id())
    }

    // Publish and subscribe.

    pub(super) fn is_subscriber(&self) -> bool {
        self.state.subscriber.is_some()
    }

    /// Ends the subscriptions, and closes the conversation once its request in flight is answered.
    pub(super) fn close_subscriber(&mut self) {
        self.state.subscriber = None;
        self.state.is_closing = true;
        self.subscribing.cancel_catch_up();
    }

    /// The reply to a `command` that publishes on `channel`. That counts for the time slice.
    fn count_receivers(&mut self, command: &Command, channel: &[u8]) -> u32 {
        let began = Instant::now();
        let mut work = COUNTING_WORK_MAX;
        let receivers = pubsub::receivers(&self.front, command, channel, &mut work);
        self.slice_time += began.elapsed();
        receivers
    }

    /// Whether the client still subscribes to `pattern`, or else to the channel of `message`.
    pub(super) fn subscribes_to(&self, message: &Message, pattern: Option<&Bytes>) -> bool {
        let (topic, name) = match pattern {
            Some(pattern) => (Topic::Pattern, pattern),
            None => (Topic::of_channel(message.is_sharded), &message.channel),
        };
        self.state.subscriber.as_ref().is_some_and(|it| it.names(topic).contains(name))
    }

    /// Appends a message that has matched a subscription, by `pattern` or else by its channel. Unless
    /// it is `with_payload`, the caller must append that.
    pub(super) fn push_message(
        &mut self,
        message: &Message,
        pattern: Option<&Bytes>,
        with_payload: bool,
        out: &mut Vec<u8>,
    ) {
        let out = if self.is_waiting() { self.subscribing.held_messages() } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        subscribing::write_envelope(&mut writer, message, pattern);
        if with_payload {
            writer.bulk(&message.payload);
        }
    }

    /// The bytes of the messages that wait for the replies to a request.
    pub(super) fn held_message_bytes(&self) -> usize {
        self.subscribing.held_message_bytes()
    }

    /// Takes the result of catching up for the command at `offset`, unless that has failed meanwhile.
    pub(super) fn on_caught_up(&mut self, offset: u64, result: &Result<(), ExecuteError>) {
        if offset != self.parser.begun() || self.subscribing.catch_up_deadline().is_none() {
            return;
        }
        if let Err(error) = self.subscribing.end_catch_up(result) {
            return self.reject_held(error);
        }

        // No request will check the held command, so it is admitted again by the users that are here now.
        self.confirm_login();
        self.held = match self.held.take() {
            Some(Input::Local(command, arguments)) => Some(Input::Unchecked(command, arguments)),
            other => other,
        };
    }

    fn reject_held(&mut self, error: CommandError) {
        if let Some(Input::Local(command, _)) = self.held {
            self.held = Some(Input::rejected(command, error));
        }
    }

    // Users.

    /// Fails unless the client may give `command` now.
    fn admit(&mut self, command: &Command, arguments: &mut Arguments) -> Result<(), NotAdmitted> {
        let are_users_current = self.front.users.are_current();
        self.review_login();
        let applicant = Applicant {
            front: &self.front,
            are_users_current,
            state: &self.state,
            parser: &self.parser,
            pipeline: &self.pipeline,
            rejected: self.rejected.as_ref(),
        };
        self.admission.admit(&applicant, command, arguments)
    }

    /// The request that reads the users for `command`, which waits meanwhile.
    fn read_users(&mut self, command: &'static Command, arguments: Arguments) -> StoreRequest {
        let sent = self.admission.begin_read(&self.front, self.parser.fed());
        self.held = Some(Input::Unchecked(command, arguments));
        self.send(sent.request.clone(), Sent::Users(sent))
    }

    /// Takes the result of that request. Returns it again if the store has postponed it.
    fn on_users(
        &mut self,
        mut sent: UsersRead,
        result: Result<&[Answer], &ExecuteError>,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        if let Ok([answer]) = result
            && answer.is_postponed()
        {
            sent.request.sharing = sent.request.sharing.after(answer);
            return Some(self.send(sent.request.clone(), Sent::Users(sent)));
        }
        if let Some(error) = self.admission.end_read(&self.front, &self.state, sent.read, result) {
            self.rejected = Some(RejectedPipeline::new(error, self.parser.fed()));
        } else if self.admission.has_read(&self.parser) {
            self.confirm_login();
        }
        self.subscribing.release_messages(out);
        None
    }

    /// Settles a new login by users that this node has learnt after it.
    fn confirm_login(&mut self) {
        self.review_login();
        login::confirm(&mut self.state);
    }

    /// Takes up the changes of the client's user, which may end the conversation.
    pub(super) fn review_login(&mut self) {
        // The request in flight settles a new login, and may itself be the change that would end it.
        if self.is_waiting() && self.state.login.as_ref().is_some_and(|it| !it.is_confirmed()) {
            return;
        }

        let blocked = self.blocked.as_deref().map(Blocked::call);
        if login::review(&self.front, &mut self.state, blocked) == Standing::Stays {
            return;
        }
        self.may_sleep = false;
        if !self.is_waiting() {
            self.end_wait();
        }
        self.close_subscriber();
    }

    // Memory and eviction.

    /// About how much memory the conversation holds, in bytes, without its request to the store.
    pub(super) fn kept_bytes(&self) -> usize {
        let blocked_bytes = || self.blocked.as_ref().map_or(0, |blocked| blocked.kept_bytes());
        let held_bytes =
            self.held.as_ref().and_then(Input::kept_bytes).unwrap_or_else(blocked_bytes);
        self.parser.kept_bytes()
            + self.pipeline.bytes()
            + held_bytes
            + self.state.kept_bytes()
            + self.subscribing.kept_bytes()
    }

    /// How many received bytes have not been parsed yet.
    pub(super) fn unread_bytes(&self) -> usize {
        self.parser.unread_bytes()
    }

    /// How many received bytes have been parsed.
    pub(super) fn parsed_bytes(&self) -> u64 {
        self.parser.fed() - self.parser.unread_bytes() as u64
    }

    /// The offset in the client's input and the length of the argument that is arriving.
    pub(super) fn awaited_argument(&self) -> Option<(u64, usize)> {
        self.parser.awaited_argument()
    }

    /// Whether no command is arriving or being executed, or the conversation is over.
    pub(super) fn is_idle(&self) -> bool {
        self.state.is_closing || !(self.is_waiting() || self.parser.is_within_command())
    }

    /// Gives up all commands that have not gone to the store. Returns the parser with the rest of
    /// the input, and the number of parsed commands that have no reply. Afterwards the conversation
    /// only takes the answers to its request in flight.
    pub(super) fn abandon_input(&mut self) -> (Parser, usize) {
        self.state.transaction = None;
        self.subscribing.cancel_catch_up();
        self.state.watching = Watching::default();
        let mut commands = mem::take(&mut self.pipeline).len() + self.held.take().map_or(0, |_| 1);
        match &mut self.blocked {
            Some(blocked) if self.in_flight.is_some() => blocked.abandon(),
            _ => commands += self.end_wait().map_or(0, |_| 1),
        }
        (mem::replace(&mut self.parser, Parser::new(ParseLimits::NORMAL)), commands)
    }

    /// Gives up the request that [`answer`](Self::answer) has returned to be sent again.
    pub(super) fn abandon_request(&mut self) -> Unanswered {
        match self.in_flight.take().expect("a request was to be sent again").sent {
            Sent::Pipeline(sent) => sent.unanswered(),
            // Its command is counted with the input.
            Sent::Users(_) => Unanswered { commands: 0, is_any_executed: false },
            Sent::Transaction(_) | Sent::Attempt(_) => {
                self.end_wait();
                Unanswered { commands: 1, is_any_executed: false }
            }
        }
    }

    // Replies, and the client list.

    /// Counts a call that the store has not answered, and replies to it.
    fn reply_to_call(&mut self, id: CommandId, result: CommandResult, out: &mut Vec<u8>) {
        let error_code = result.as_ref().err().map(CommandError::code);
        self.front.stats.count_call(id, Duration::ZERO, error_code);
        self.reply(result, out);
    }

    /// Notes why the connection is closed.
    fn record_protocol_error(&self, error: &CommandError) {
        let addr = &self.state.client.addr;
        self.front.stats.drops.record(DropReason::Protocol, addr, error.message().escape_debug());
    }

    /// Replies to a command that cannot be executed. Inside `MULTI` that aborts the transaction.
    fn reject(
        &mut self,
        command: Option<&'static Command>,
        error: CommandError,
        out: &mut Vec<u8>,
    ) {
        self.front.stats.count_rejection(command.map(|command| command.id), error.code());
        let is_exec = command.is_some_and(|command| matches!(command.handler, Handler::Exec));
        let error = transactions::abort(&mut self.state, error, is_exec);
        self.reply(Err(error), out);
    }

    /// Appends a command's reply to `out`, unless the client has turned it off.
    fn reply(&mut self, result: CommandResult, out: &mut Vec<u8>) {
        if !self.state.mute.take() {
            Writer { out, protocol: self.state.protocol }
                .reply(&result.unwrap_or_else(Reply::from));
        }
    }

    fn context(&mut self) -> Context<'_> {
        Context { commands: &COMMANDS, front: &self.front, state: &mut self.state }
    }

    /// Updates this client's entry in the client list, if it has given a command since the last update.
    fn report_to_client_list(&mut self, now: Instant, query_bytes: usize) {
        let Some(command) = self.unreported_command.take() else { return };
        let state = &self.state;
        state.client.update(|details| {
            details.last_command = command.name;
            details.last_active = now;
            details.query_bytes = query_bytes;
            details.queued =
                state.transaction.as_ref().map(|transaction| transaction.commands.len());
            details.db = state.db;
            details.watched = state.watching.keys.len();
        });
    }
}

impl Drop for Conversation {
    fn drop(&mut self) {
        self.front.clients.remove(self.state.client.id);
    }
}

fn parse_limits(state: &ClientState) -> ParseLimits {
    if state.is_authenticated() { ParseLimits::NORMAL } else { ParseLimits::UNAUTHENTICATED }
}
