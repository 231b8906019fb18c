//! [`CommandProcessor`] turns one client's bytes into requests to the store, and the store's results into replies.
//!
//! It has no socket and never blocks. Its owner passes the received bytes to [`CommandProcessor::feed`], calls
//! [`CommandProcessor::advance`], and does what the result says. Each call of `advance` is one short *time slice*,
//! because an event loop can serve its other connections only between two slices.
//!
//! Commands are executed and answered in order, so a client has at most one request in flight. Each command takes the
//! same path:
//!
//! 1. It is parsed, and becomes the [pending](pending) command.
//! 2. It goes through the ordered list of [checks]. A check may reject it, or make it [wait]. After a wait, it goes
//!    through the whole list again.
//! 3. It is executed: it joins the [pipeline](pipelining), [blocks](blocked), or is handled by the front end itself.
//!
//! This file implements those three steps. [`suspension`] implements the two things that interrupt
//! them: a wait, and a request to the store. Each other submodule implements one feature, and has
//! its own state.

mod admission;
mod back_pressure;
mod blocked;
mod burst;
mod checks;
pub(super) mod client_pause;
mod failover;
mod fences;
mod in_flight;
mod invalidations;
mod login;
mod lookups;
mod monitor;
mod observe;
mod pending;
mod pipelining;
mod precedence;
mod replies;
mod subscribing;
mod suspension;
mod wait;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{
    Arguments, CommandError, CommandId, DataCommand, Flag, WaitingCall,
};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, Message, Protocol};

use self::admission::UserCheck;
use self::back_pressure::WriteAllowance;
use self::blocked::{Blocked, Step};
use self::checks::{Checks, Route, Stop};
use self::failover::Failover;
use self::fences::Fences;
use self::in_flight::{Sent, TransactionCopy};
use self::login::LoginVerdict;
use self::observe::Observer;
use self::pending::{ParsedCommand, Pending};
use self::pipelining::PipelineBuilder;
use self::precedence::Precedence;
use self::subscribing::Subscribing;
use self::wait::{Activity, Reason};
use super::commands::context::{ClientState, Command, Context, Handler, Watching};
use super::commands::table::COMMANDS;
use super::commands::transactions::{self, TransactionStep};
use super::parse::{ParseLimits, Parser, TooLarge, has_oversized_argument, memory_bytes};
use super::pipeline::StoreRequest;
use super::server_state::FrontEnd;
use super::server_state::clients::{Blocking, Client};
use super::server_state::drops::DropReason;
use super::server_state::users::Login;

pub(super) use self::back_pressure::{expected_write_bytes, would_await_eviction};
pub(super) use self::failover::sentinel_messages;

/// A time slice ends once this many bytes of replies are waiting to be sent, even if more commands have arrived.
const SLICE_REPLY_BYTES_MAX: usize = 1 << 20;

/// A time slice also ends once the commands that the front end executes itself have taken this long.
const SLICE_TIME_MAX: Duration = Duration::from_millis(1);

/// What the owner must do after [`CommandProcessor::advance`].
#[derive(Debug)]
pub(super) enum Next {
    /// Send the replies, then feed more bytes.
    NeedsInput,
    /// Wait for the result of the request in flight. More bytes may be fed meanwhile.
    NeedsAnswers,
    /// Send the replies. Advance again when the client is woken, or at [`CommandProcessor::wakes_at`].
    Sleeps,
    /// Send the replies, then advance again.
    More,
    /// Send this request to the store, pass its result to [`CommandProcessor::answer`], and advance again. The replies
    /// so far may be sent at once.
    Ask(StoreRequest),
    /// Send the replies, then close the connection.
    Close,
}

/// One call of [`CommandProcessor::advance`].
struct TimeSlice<'a> {
    now: Instant,
    /// The buffer for replies.
    out: &'a mut Vec<u8>,
    /// How long the commands that the front end executes itself have taken so far.
    spent: Duration,
}

/// Processes the commands of one client.
pub(super) struct CommandProcessor {
    front: Arc<FrontEnd>,
    pub(super) parser: Parser,
    pub(super) state: ClientState,
    /// Whether the connection is running, waiting, or has a request in flight.
    activity: Activity,
    /// The command that has been parsed and cannot finish yet. No later command is parsed meanwhile.
    pending: Option<Pending>,
    /// The commands before `pending` that have not been sent to the store.
    pipeline: PipelineBuilder,
    users: UserCheck,
    subscribing: Subscribing,
    fences: Fences,
    precedence: Precedence,
    allowance: WriteAllowance,
    failover: Failover,
    observer: Observer,
}

impl CommandProcessor {
    /// Begins to serve `client`. Dropping the processor removes it from the client list.
    pub(super) fn new(front: Arc<FrontEnd>, client: Arc<Client>) -> Self {
        let state = ClientState::new(client, &front);
        Self {
            front,
            parser: Parser::new(parse_limits(&state)),
            state,
            activity: Activity::Running,
            pending: None,
            pipeline: PipelineBuilder::default(),
            users: UserCheck::default(),
            subscribing: Subscribing::default(),
            fences: Fences::default(),
            precedence: Precedence::default(),
            allowance: WriteAllowance::default(),
            failover: Failover::default(),
            observer: Observer::default(),
        }
    }

    /// Takes bytes that the client has sent.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.front.stats.bytes_in.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.failover.burst.on_bytes(bytes.len());
        self.parser.feed(bytes);
    }

    /// Takes the only command of a client that was authenticated and parsed elsewhere.
    pub(super) fn feed_parsed(&mut self, login: Login, protocol: Protocol, arguments: Arguments) {
        self.state.set_login(Some(login));
        self.state.protocol = protocol;
        self.state.is_forwarded = true;
        self.pending = Some(Pending::look_up(arguments));
    }

    /// Processes the commands that have been fed, and appends the replies to `out`.
    pub(super) fn advance(&mut self, now: Instant, out: &mut Vec<u8>) -> Next {
        self.review_login();
        if self.state.review_limits(&self.front) {
            self.parser.set_limits(parse_limits(&self.state));
        }

        let slice = &mut TimeSlice { now, out, spent: Duration::ZERO };
        let next = loop {
            if let Some(next) = self.resume(slice).or_else(|| self.step(slice)) {
                break next;
            }
        };
        self.observer.update_client_list(&self.state, now, self.parser.unread_bytes());
        next
    }

    /// Takes one step while nothing is waiting. Returns `None` if the next step can follow at once.
    fn step(&mut self, slice: &mut TimeSlice<'_>) -> Option<Next> {
        self.write_pushes(slice);
        if self.is_blocked() {
            return self.step_blocked(slice);
        }
        if self.pending.is_none() {
            // These were kept for the previous command.
            self.state.cluster_query = None;
            self.state.password_check = None;
            self.fences.demand = None;
        }
        if self.state.is_closing {
            self.subscribing.release_held(slice.out);
            return Some(Next::Close);
        }
        if slice.out.len() >= SLICE_REPLY_BYTES_MAX || slice.spent >= SLICE_TIME_MAX {
            return Some(Next::More);
        }

        match self.pending.take().or_else(|| Pending::parse(&mut self.parser, &self.state)) {
            Some(Pending::Unchecked(command)) => {
                return self.process(command, slice).map(Next::Ask);
            }
            // An error must not overtake earlier replies, and no command may stay unsent when the input runs out.
            pending if self.has_unanswered_commands() => {
                self.pending = pending;
                return self.finish_earlier_commands(slice).map(Next::Ask);
            }
            Some(Pending::Rejected(rejection)) => {
                replies::reject(&self.front, &mut self.state, rejection, slice.out);
            }
            Some(Pending::Failed(id, error)) => {
                replies::write_for_call(&self.front, &mut self.state, id, Err(error), slice.out);
            }
            Some(Pending::Blocked(_)) => unreachable!("a blocked command takes its own steps"),
            None => return Some(self.on_idle()),
        }
        None
    }

    /// Checks `command`, and then executes it, rejects it, or makes it wait.
    fn process(
        &mut self,
        mut command: ParsedCommand,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        // Read this flag before reviewing the login. If the flag says that the ACL is current, the
        // login is then checked against that ACL or a newer one.
        let are_users_current = self.front.users.are_current();
        self.review_login();
        if self.state.is_closing {
            return None;
        }

        let checks = Checks {
            front: &self.front,
            state: &self.state,
            parser: &self.parser,
            pipeline: &self.pipeline,
            subscribing: &self.subscribing,
            fences: &self.fences,
            users: &mut self.users,
            precedence: &mut self.precedence,
            allowance: &mut self.allowance,
            failover: &mut self.failover,
            are_users_current,
            now: slice.now,
        };
        match checks.run(&mut command) {
            Ok(route) => return self.execute(command, route, slice),
            Err(Stop::Wait(wait)) => return self.hold(command, wait, slice),
            Err(Stop::Reject(error)) => self.pending = Some(Pending::rejected(command.row, error)),
            Err(Stop::Close) => self.state.is_closing = true,
        }
        None
    }

    /// Executes a command that has passed its checks. Each command gets here at most once.
    fn execute(
        &mut self,
        command: ParsedCommand,
        route: Route,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        let ParsedCommand { row, arguments, .. } = command;
        self.allowance.spend();
        self.observer.on_command(&self.front, &self.state, row, &arguments);
        if let Some(tracking) = &mut self.state.tracking {
            tracking.on_command(row, &arguments, self.state.transaction.is_some());
        }

        match route {
            Route::Pipeline(data) => return self.add_to_pipeline(row, data, arguments, slice),
            Route::PipelinedTransaction => self.add_transaction_step(row, arguments, slice),
            Route::SplitTransaction(split) => {
                let offset = self.parser.begun();
                self.pipeline.push_split_transaction(&self.front, &mut self.state, offset, *split);
            }
            Route::Blocking(call) => self.block(row.id, *call, memory_bytes(&arguments), slice),
            Route::Alone => {
                let request = self.execute_alone(row, arguments, slice);
                self.parser.set_limits(parse_limits(&self.state));
                self.observer.note_last_command(row);
                return request;
            }
        }
        None
    }

    /// Adds a data command to the pipeline. If it cannot join the commands there, they are sent
    /// first.
    fn add_to_pipeline(
        &mut self,
        row: &'static Command,
        data: &DataCommand,
        arguments: Arguments,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        // The limit for one argument may have fallen since the command was parsed, as it does at a gateway's first
        // report. The limit for the whole request is checked when the request is sent.
        let bytes = memory_bytes(&arguments);
        let value_bytes_max = self.state.limits.value_bytes;
        if bytes > value_bytes_max && has_oversized_argument(&arguments, value_bytes_max) {
            self.pending = Some(Pending::too_large(TooLarge::Argument, &self.state));
            return None;
        }

        let planned = match self.state.plan(data, arguments, self.state.db) {
            Ok(planned) => planned,
            Err(error) => {
                self.pending = Some(Pending::Failed(row.id, error));
                return None;
            }
        };

        let offset = self.parser.begun();
        let has_room =
            self.pipeline.has_room_for(&self.front, &self.state, offset, &planned, bytes);
        let request = if has_room { None } else { self.send_pipeline(slice.out) };
        slice.spent +=
            self.pipeline.push(&self.front, &mut self.state, offset, row, planned, bytes);
        request
    }

    /// Handles one command of a transaction that joins the pipeline. For `EXEC`, adds all queued
    /// commands to the pipeline. For `MULTI` or a queued command, adds only its reply (`OK` or
    /// `QUEUED`).
    fn add_transaction_step(
        &mut self,
        row: &'static Command,
        arguments: Arguments,
        slice: &mut TimeSlice<'_>,
    ) {
        let is_exec = matches!(row.handler, Handler::Exec);
        if let Some(transaction) = self.state.transaction.take_if(|_| is_exec) {
            let offset = self.parser.begun();
            self.front.stats.count_call(row.id, Duration::ZERO, None);
            slice.spent +=
                self.pipeline.push_transaction(&self.front, &mut self.state, offset, transaction);
            return;
        }

        let mut reply = Vec::new();
        let request =
            self.execute_alone(row, arguments, &mut TimeSlice { out: &mut reply, ..*slice });
        assert!(request.is_none(), "{} makes a request", row.name);
        self.pipeline.commands.hold_reply(&reply);
    }

    fn send_pipeline(&mut self, out: &mut Vec<u8>) -> Option<StoreRequest> {
        let (request, sent) = self.pipeline.take_request(&self.front, &mut self.state, out)?;
        Some(self.send(request, Sent::Pipeline(sent)))
    }

    /// Executes a command that does not join the pipeline, or queues it for `EXEC`.
    fn execute_alone(
        &mut self,
        row: &'static Command,
        arguments: Arguments,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        let step = match (row.handler, &self.state.transaction) {
            (Handler::Exec, _) => transactions::exec(&mut self.state),
            (Handler::Watch, _) => transactions::watch(&mut self.state, &arguments),
            (Handler::ConfigGet(_), None) => {
                Ok(transactions::config_get(&self.front, &self.state, &arguments))
            }
            (Handler::Subscription(_), None) => {
                let mut withheld = self.subscribing.take_held();
                slice.spent += self.run_local(row, &arguments, &mut withheld);
                self.subscribing.withhold_replies(withheld);
                return None;
            }
            (Handler::Unqueued(_), _) | (_, None) => {
                slice.spent += self.run_local(row, &arguments, slice.out);
                return None;
            }
            (_, Some(_)) => {
                let queued = transactions::queue(&mut self.state, row, arguments);
                replies::write(&mut self.state, queued, slice.out);
                return None;
            }
        };

        let error_code = step.as_ref().err().map(CommandError::code);
        self.front.stats.count_call(row.id, Duration::ZERO, error_code);
        match step {
            Ok(step) => return self.send_transaction(step, slice.out),
            Err(error) => replies::write(&mut self.state, Err(error), slice.out),
        }
        None
    }

    /// Executes a command about the connection or the server. Returns how long it took.
    fn run_local(
        &mut self,
        row: &'static Command,
        arguments: &Arguments,
        out: &mut Vec<u8>,
    ) -> Duration {
        let Self { front, state, .. } = self;
        if let Some(reply) = front.role.forward(row.name, arguments, state.protocol, &state.client)
        {
            front.stats.count_call(row.id, Duration::ZERO, None);
            state.background_reply = (!state.mute.take()).then_some(reply);
            return Duration::ZERO;
        }

        // The command may be `CLIENT LIST`, which must show this client as it is now.
        if !row.has(Flag::Fast) {
            let query_bytes = (self.parser.fed() - self.parser.begun()).try_into();
            self.observer.update_client_list(
                state,
                Instant::now(),
                query_bytes.unwrap_or(usize::MAX),
            );
        }

        let (result, took) = Context { commands: &COMMANDS, front, state }.run(row, arguments);
        if self.users.has_read(&self.parser) {
            login::confirm(&mut self.state);
        }

        if let (Handler::Subscription(_), Ok(confirmations)) = (row.handler, &result) {
            self.state.mute.take();
            Writer { out, protocol: self.state.protocol }.reply(confirmations);
        } else {
            replies::write(&mut self.state, result, out);
        }
        took
    }

    /// Returns the store request for `WATCH`, `EXEC` or `CONFIG GET`. Instead replies at once and
    /// returns `None` if the command needs no request, or if it is part of a pipeline that is being
    /// rejected after an earlier error.
    fn send_transaction(
        &mut self,
        step: TransactionStep,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let TransactionStep { request, sent } = step;
        let is_muted = self.state.mute.take();
        let result = match (request, self.pipeline.rejection_at(self.parser.begun(), &self.state)) {
            (Some(request), None) => {
                let copy = TransactionCopy { sent, is_muted, request: request.clone() };
                return Some(self.send_alone(request, Sent::Transaction(copy)));
            }
            (Some(_), Some(error)) => Err(error.clone()),
            (None, _) => Ok(&[][..]),
        };
        self.reply_to_transaction(sent, is_muted, result, Duration::ZERO, out);
        None
    }

    /// Begins a blocking command, whose arguments take about `bytes` of memory.
    fn block(&mut self, id: CommandId, call: WaitingCall, bytes: usize, slice: &mut TimeSlice<'_>) {
        let blocked = match self.pipeline.rejection_at(self.parser.begun(), &self.state) {
            Some(error) => Err(error.clone()),
            None => Blocked::begin(id, call, bytes, &self.front, &self.state, slice.now),
        };
        match blocked {
            Ok(blocked) => self.pending = Some(Pending::Blocked(Box::new(blocked))),
            Err(error) => {
                replies::write_for_call(&self.front, &mut self.state, id, Err(error), slice.out);
            }
        }
    }

    /// Lets the blocked command make its next attempt, sleep, or end.
    fn step_blocked(&mut self, slice: &mut TimeSlice<'_>) -> Option<Next> {
        let Self { front, state, failover, pending, .. } = self;
        let blocked = pending.as_mut()?.as_blocked_mut()?;
        // The connection may have been marked for closing during the last attempt, because its user
        // lost a permission. It must not make another attempt then.
        let step = if state.is_closing || failover.must_block_elsewhere(front, &state.client) {
            Step::Closes
        } else {
            blocked.step(front, state, slice.now)
        };

        match step {
            Step::Attempt(request) => {
                let request = StoreRequest { caller: state.caller(), ..request };
                return Some(Next::Ask(self.send_alone(request.clone(), Sent::Attempt(request))));
            }
            Step::Sleeps { is_first_time, until } => {
                if is_first_time {
                    self.observer.update_client_list(state, slice.now, self.parser.unread_bytes());
                    state.client.update(|details| details.blocking = Blocking::Yes);
                }
                self.activity = Activity::waiting(Reason::Data, until);
                return Some(Next::Sleeps);
            }
            Step::GivesUp(result) => {
                state.expects_data = false;
                let id = self.unblock()?;
                replies::write_for_call(&self.front, &mut self.state, id, result, slice.out);
            }
            // Reply with the error, unless a disconnection is better for this client. Many queue
            // workers exit on an error, whereas those that use Sentinels reconnect after a
            // disconnection.
            Step::IsRefused(error) if !failover.prefers_disconnection(front, &state.client) => {
                let id = self.unblock()?;
                replies::write_for_call(
                    &self.front,
                    &mut self.state,
                    id,
                    Err(error.into()),
                    slice.out,
                );
            }
            Step::IsRefused(_) | Step::Closes => self.disconnect(),
        }
        None
    }

    /// Ends the blocked command, if there is one, without a reply. Returns its id.
    fn unblock(&mut self) -> Option<CommandId> {
        let mut pending = self.pending.take_if(|it| matches!(it, Pending::Blocked(_)))?;
        Some(pending.as_blocked_mut()?.end(&self.state.client))
    }

    /// Decides whether to wait for more input or to close the connection, now that all commands
    /// received so far have their replies.
    fn on_idle(&mut self) -> Next {
        self.precedence.on_idle();
        let offset = self.parser.next_begins();
        let expects_more = self.state.transaction.is_some()
            || offset < self.parser.fed()
            || self.pipeline.is_rejected_at(offset);
        self.state.is_closing |= !expects_more && self.failover.on_idle();
        if self.state.is_closing { Next::Close } else { Next::NeedsInput }
    }
}

/// What the server sends unasked.
impl CommandProcessor {
    /// Whether messages, invalidations and `MONITOR` lines must wait for replies that go first.
    pub(super) fn holds_pushes(&self) -> bool {
        self.is_in_flight() || self.subscribing.withholds_replies()
    }

    /// Appends the invalidations and the `MONITOR` lines that are due.
    fn write_pushes(&mut self, slice: &mut TimeSlice<'_>) {
        self.write_invalidations(slice.out);
        if self.monitor_due_at().is_some()
            && let Err(why) =
                monitor::write_lines(&self.front, &mut self.state, slice.now, slice.out)
        {
            let why = format_args!("it runs MONITOR, and {why}");
            self.front.stats.drops.record(DropReason::Gap, &self.state.client.addr, why);
            self.close();
        }
    }

    fn write_invalidations(&mut self, out: &mut Vec<u8>) {
        if !invalidations::may_be_due(&self.state) || self.holds_pushes() {
            return;
        }
        // A processor whose command is waiting still advances, even if its client does not read. So
        // leave the invalidations in their queues while the output is backlogged: those queues are
        // bounded, but `out` is not.
        let has_room = !self.state.socket.is_backlogged || !self.is_sleeping();
        // Pass nothing on while this client's replies are withheld. An invalidation that is
        // redirected to another connection would overtake those replies.
        if (has_room || invalidations::are_redirected(&self.state)) && !self.withholds_output() {
            invalidations::pass_on_own(&self.front, &mut self.state, out);
        }
        if has_room {
            invalidations::write_redirected(&self.state, out);
        }
    }

    /// Passes on the invalidations for another connection, which must not wait until this client reads its replies.
    pub(super) fn redirect_invalidations(&mut self, out: &mut Vec<u8>) {
        if invalidations::are_redirected(&self.state) && self.state.background_reply.is_none() {
            self.write_invalidations(out);
        }
    }

    /// When this client next fetches lines, if it has sent `MONITOR` and no reply must go first.
    pub(super) fn monitor_due_at(&self) -> Option<Instant> {
        let monitor = self.state.monitor.as_ref()?;
        let is_held =
            self.holds_pushes() || self.state.background_reply.is_some() || self.state.is_closing;
        (!is_held).then_some(monitor.due_at)
    }

    /// Appends a message that has matched a subscription, by `pattern` or else by its channel. Unless it is
    /// `with_payload`, the caller must append the payload.
    pub(super) fn push_message(
        &mut self,
        message: &Message,
        pattern: Option<&Bytes>,
        with_payload: bool,
        out: &mut Vec<u8>,
    ) {
        let out = if self.holds_pushes() { self.subscribing.held_mut() } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        subscribing::write_envelope(&mut writer, message, pattern);
        if with_payload {
            writer.bulk(&message.payload);
        }
    }

    /// The length of the messages that wait for replies.
    pub(super) fn held_message_bytes(&self) -> usize {
        self.subscribing.held_bytes()
    }
}

/// The client's login and memory, and the end of its connection.
impl CommandProcessor {
    /// Applies the changes of the client's user, which may close the connection.
    pub(super) fn review_login(&mut self) {
        // Do not review an unconfirmed login while its request is in flight. The store's result
        // will confirm the login, and the request may itself be the ACL change that would
        // invalidate it. A subscriber is reviewed anyway, because the store does not check its
        // messages.
        let is_new = self.state.login.as_ref().is_some_and(|it| !it.is_confirmed());
        if is_new && self.is_in_flight() && self.state.subscriber.is_none() {
            return;
        }

        let blocked = self.pending.as_ref().and_then(Pending::as_blocked).map(Blocked::call);
        if login::review(&self.front, &mut self.state, blocked) == LoginVerdict::MustLeave {
            self.state.background_reply = None;
            if !self.is_in_flight() {
                self.unblock();
            }
            self.close();
        }
    }

    /// Reviews a new login and marks it as confirmed. Call this once the node has received an ACL
    /// that is more recent than the login.
    fn confirm_login(&mut self) {
        self.review_login();
        login::confirm(&mut self.state);
    }

    /// Ends the subscriptions and `MONITOR`, and closes the connection once its request in flight is answered.
    pub(super) fn close(&mut self) {
        self.state.subscriber = None;
        self.state.monitor = None;
        self.state.is_closing = true;
    }

    /// Closes the connection in place of the reply to the current command.
    fn disconnect(&mut self) {
        self.unblock();
        self.state.is_closing = true;
    }

    /// Whether every command that has been parsed is finished. The commands of an open transaction are not.
    pub(super) fn has_finished_all_commands(&self) -> bool {
        matches!(self.activity, Activity::Running)
            && self.pending.is_none()
            && !self.has_unanswered_commands()
            && self.state.transaction.is_none()
    }

    /// Whether no command is arriving or being executed, or the connection is closing.
    pub(super) fn is_idle(&self) -> bool {
        self.state.is_closing || !(self.is_in_flight() || self.parser.is_within_command())
    }

    /// Whether bytes that arrive at `now` belong to a rejected pipeline.
    pub(super) fn is_rejecting(&self, now: Instant) -> bool {
        self.pipeline.is_rejecting(self.parser.next_begins(), now)
    }

    /// If the current pipeline is being rejected after an error, extends the rejection to all input
    /// that has been fed so far, and to the `in_socket` bytes that have arrived but have not been
    /// fed.
    pub(super) fn extend_rejection(&mut self, in_socket: u64, last_arrival: Instant, now: Instant) {
        self.pipeline.extend_rejection(self.parser.fed() + in_socket, last_arrival, now);
    }

    /// About how much memory the processor holds, in bytes, without its request to the store.
    pub(super) fn kept_bytes(&self) -> usize {
        self.parser.kept_bytes()
            + self.pipeline.commands.bytes()
            + self.pending.as_ref().map_or(0, Pending::kept_bytes)
            + self.activity.gathered_bytes()
            + self.state.kept_bytes()
            + self.subscribing.kept_bytes()
            + self.observer.monitor_feed.kept_bytes()
    }

    /// Gives up all commands that have not gone to the store, because the client is evicted. Returns the parser with
    /// the rest of the input, and the number of parsed commands that have no reply.
    ///
    /// Afterwards the owner calls only [`answer`](Self::answer) and [`end_wait_if_over`](Self::end_wait_if_over).
    pub(super) fn abandon_input(&mut self, out: &mut Vec<u8>) -> (Parser, usize) {
        self.end_wait(out);
        self.subscribing.release_held(out);
        self.state.transaction = None;
        self.state.watching = Watching::default();
        self.observer.monitor_feed.clear();

        let mut commands = mem::take(&mut self.pipeline.commands).len();
        let is_in_flight = self.is_in_flight();
        match self.pending.as_mut().and_then(Pending::as_blocked_mut) {
            Some(blocked) if is_in_flight => blocked.note_eviction(),
            _ => commands += usize::from(self.unblock().is_some() || self.pending.take().is_some()),
        }
        (mem::replace(&mut self.parser, Parser::new(ParseLimits::NORMAL)), commands)
    }
}

impl Drop for CommandProcessor {
    fn drop(&mut self) {
        self.front.clients.remove(self.state.client.id);
    }
}

fn parse_limits(state: &ClientState) -> ParseLimits {
    if state.is_authenticated() {
        ParseLimits::of(&state.limits)
    } else {
        ParseLimits::UNAUTHENTICATED
    }
}
