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
//!
//! This file has the loop of a time slice, and takes the answers. Each of the loop's steps has a file:
//!
//! | module | step |
//! |---|---|
//! | `dispatch` | takes the next command, and decides who executes it |
//! | `rights` | checks that the client may give it |
//! | `back_pressure`, `allowance` | let a write wait for eviction, unless its client writes little |
//! | `standing` | knows whether the client may use the reserve of a full store |
//! | `pipelining` | collects the commands on data, and plain transactions |
//! | `local` | executes other transactions, and the commands about connection and node |
//! | `waiting` | sleeps in a command that waits for data |
//! | `precedence` | lets the waiters of a key go before its producer's next command |
//! | `messages` | serves a subscriber |
//! | `caching` | sends the invalidations of the client's cache |
//! | `tools` | serves monitors, pauses and saves |
//! | `other_nodes` | waits for a survey of the other nodes, or for an announcement to them |
//! | `failover` | follows a change of the named master, and has the rule for a node that fails |
//! | `memory` | counts what the conversation holds, and gives it up |

mod admission;
mod allowance;
mod back_pressure;
mod blocked;
mod burst;
mod caching;
mod dispatch;
mod failover;
mod fence;
mod in_flight;
mod input;
mod level_note;
mod local;
mod login;
mod lookups;
mod memory;
mod messages;
mod node_wait;
mod observe;
mod other_nodes;
mod pipelining;
mod precedence;
mod rights;
mod signs;
mod standing;
mod subscribing;
mod tools;
mod unshown;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{CommandError, CommandId, CommandResult};
use oarlock_keyspace::reply::{Reply, Writer};
use oarlock_keyspace::{Answer, Protocol};

use self::admission::UserCheck;
use self::allowance::Allowance;
use self::blocked::Blocked;
use self::burst::Burst;
use self::fence::Fences;
use self::in_flight::{InFlight, Sent, TransactionCopy};
use self::input::Input;
use self::node_wait::{Awaited, NodeWait};
use self::observe::Observer;
use self::precedence::Precedence;
use self::signs::Signs;
use self::subscribing::Subscribing;
use self::unshown::UnshownLines;
use super::commands::context::{ClientState, Command, Context, Handler};
use super::commands::table::COMMANDS;
use super::commands::transactions;
use super::parse::{ParseLimits, Parser};
use super::pipeline::{Pipeline, Sharing, StoreRequest};
use super::rejection::RejectedPipeline;
use super::server_state::clients::Client;
use super::server_state::drops::DropReason;
use super::server_state::users::Login;
use super::server_state::{FrontEnd, is_retried_by_clients};
use crate::error::ExecuteError;
use crate::error::REQUEST_BYTES_MAX;

/// A time slice ends once this many bytes of replies are waiting to be sent, even if more commands
/// have come.
const SLICE_REPLY_BYTES_MAX: usize = 1 << 20;

/// A time slice also ends once the commands that the front end answers itself have taken this long.
const SLICE_TIME_MAX: Duration = Duration::from_millis(1);

/// A longer request takes a turn at once. A trial would put it into the log twice.
const TRIED_BYTES_MAX: usize = REQUEST_BYTES_MAX - (64 << 10);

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
    node_wait: Option<NodeWait>,
    admission: UserCheck,
    burst: Burst,
    signs: Signs,
    precedence: Precedence,
    allowance: Allowance,
    /// Until then the client is a consumer.
    consumes_until: Option<Instant>,
    fences: Fences,
    /// Whether the connection is closed once the present burst has its errors.
    closes_after_burst: bool,
    /// The offset in the client's input of the last command that has waited for a naming.
    awaited_naming_at: Option<u64>,
    /// The lines for monitors of the open transaction, which they see only if it is executed.
    unshown: UnshownLines,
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
            node_wait: None,
            admission: UserCheck::default(),
            burst: Burst::default(),
            signs: Signs::default(),
            precedence: Precedence::default(),
            allowance: Allowance::default(),
            consumes_until: None,
            fences: Fences::default(),
            closes_after_burst: false,
            awaited_naming_at: None,
            unshown: UnshownLines::default(),
            rejected: None,
            slice_time: Duration::ZERO,
            unreported_command: None,
            observer: Observer::default(),
        }
    }

    /// Lets the conversation go on with `login` and `protocol`, as if its client had chosen them.
    pub(super) fn act_as(&mut self, login: Login, protocol: Protocol) {
        self.state.set_login(Some(login));
        self.state.protocol = protocol;
        self.parser.set_limits(parse_limits(&self.state));
    }

    /// Takes bytes that the client has sent.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.front.stats.bytes_in.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.burst.on_bytes(bytes.len());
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
        if self.state.review_limits(&self.front) {
            self.parser.set_limits(parse_limits(&self.state));
        }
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
        let result = result.map(|answers| self.note_takes(answers));
        let result = result.as_deref().map_err(|error| *error);
        let noted = result.ok().and_then(|it| level_note::added_to(it, &*self.front.store));
        self.on_result(noted.as_deref().map_or(result, Ok), took, out)
    }

    fn on_result(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let InFlight { sent, takes_turn } =
            self.in_flight.take().expect("the store answers only requests in flight");
        let answers = result.unwrap_or_default();
        self.observer.on_answered(&sent, answers, took, &self.front, &self.state);
        if !matches!(sent, Sent::Users(_)) {
            self.burst.on_result(result.err());
        }
        if result.is_err_and(|error| self.hangs_up_at(error, &sent)) {
            self.end_wait();
            self.state.is_closing = true;
            return None;
        }

        if matches!(sent, Sent::Attempt(_))
            && result.is_err_and(|error| self.waits_on_after(error))
            && self.blocked.as_mut().is_some_and(|it| it.repeat_attempt(Instant::now()))
        {
            return None;
        }

        let is_refresh = self.blocked.as_ref().is_some_and(|it| it.call().is_refreshing());
        let result = if is_refresh { Ok(result.unwrap_or(&[Answer::Nil])) } else { result };
        self.closes_after_burst |= result.is_err_and(|error| self.hangs_up_after(error));

        let sent = match sent {
            Sent::Users(sent) => return self.on_users(sent, result, out),
            commands => commands,
        };
        self.admission.on_answered(&self.front, answers);
        login::confirm_by(answers, &mut self.state);

        let result = result.map_err(|error| {
            let mut reply = in_flight::error_reply(error, takes_turn, &*self.front.store);
            if is_retried_by_clients(error) {
                if matches!(&sent, Sent::Pipeline(sent) if sent.has_executed_later_write()) {
                    reply = in_flight::forbidding_a_repeat(&reply);
                }
                self.rejected = Some(RejectedPipeline::new(reply.clone(), self.parser.fed()));
            }
            reply
        });

        match (sent, result) {
            (Sent::Pipeline(sent), Ok(answers)) => {
                let again = sent.answer(answers, &mut self.replier(took, out));
                if let Some((request, sent)) = again {
                    return Some(self.send(request, Sent::Pipeline(sent)));
                }
            }
            (Sent::Pipeline(sent), Err(error)) => {
                sent.fail(&error, &mut self.replier(took, out));
            }
            (Sent::Attempt(_), Ok([answer])) if answer.is_postponed() && self.state.is_closing => {
                self.end_wait();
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
        self.fence_after_request();
        self.subscribing.release_messages(out);
        None
    }

    /// Notes that `request` is in flight for the commands that were `sent`, and returns it.
    fn send(&mut self, mut request: StoreRequest, sent: Sent) -> StoreRequest {
        if request.bytes > TRIED_BYTES_MAX {
            request.sharing = Sharing::Turn;
        }
        request.flags = self.flags();
        self.subscribing.on_sent();
        self.plan_fence(&request.ops);
        self.observer.on_sent(&request.ops);
        self.in_flight = Some(InFlight { sent, takes_turn: request.sharing == Sharing::Turn });
        request
    }

    fn run_time_slice(&mut self, now: Instant, out: &mut Vec<u8>) -> Next {
        loop {
            if self.is_waiting() {
                return Next::NeedsAnswers;
            }
            if let Some(next) = self.continue_late_reply(out) {
                return next;
            }
            self.continue_catch_up(now);
            self.await_kills(now);
            self.continue_node_wait(now, out);
            self.write_invalidations(out);
            self.write_monitor_lines(now, out);
            if self.node_wait.is_none()
                && let Some(request) = self.continue_wait(now, out)
            {
                return Next::Ask(request);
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
                input if self.must_announce_before(input.as_ref()) => {
                    self.await_announcement(input, now);
                    None
                }
                Some(Input::Data { command, planned, bytes }) => {
                    self.add_to_pipeline(command, planned, bytes, out)
                }
                Some(Input::Joins(command, arguments)) => {
                    self.join_pipeline(command, arguments);
                    None
                }
                // Replies keep the order of the commands, so the pipeline must be answered first.
                input if !self.pipeline.is_empty() => {
                    self.held = input;
                    self.send_pipeline(out)
                }
                // The admission of this command has found the client's user gone.
                _ if self.state.is_closing => return Next::Close,
                Some(input) => self.handle_alone(input, now, out),
                None => return self.on_idle(),
            };
            if let Some(request) = request {
                return Next::Ask(request);
            }
        }
    }

    /// Handles an `input` that joins no pipeline, once all earlier commands are answered.
    fn handle_alone(
        &mut self,
        input: Input,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        match input {
            Input::NeedsUsers(command, arguments) | Input::Unchecked(command, arguments) => {
                return Some(self.read_users(command, arguments));
            }
            Input::Local(command, arguments) => {
                return self.begin_local(command, arguments, now, out);
            }
            Input::Withheld(command, arguments, deadline) => {
                self.hold_until(command, arguments, Awaited::Departure, deadline);
            }
            Input::InPause(command, arguments, until) => {
                self.state.client.update(|details| details.is_postponed = true);
                self.hold_until(command, arguments, Awaited::Unpause, until);
            }
            Input::AfterEviction(command, arguments, until) => {
                self.state.client.update(|details| details.is_postponed = true);
                self.unreported_command = Some(command);
                self.hold_until(command, arguments, Awaited::Eviction, until);
            }
            Input::AfterFence(command, arguments, place) => {
                self.hold_at_fence(command, arguments, place, now);
            }
            Input::AfterWaiters(command, arguments) => self.await_waiters(command, arguments, now),
            Input::Failed(command, error) => self.reply_to_call(command.id, Err(error), out),
            Input::Waits { command, call, bytes } => self.block(command.id, *call, bytes, now, out),
            Input::Rejected { command, error, closes } => {
                self.state.is_closing = closes;
                if closes {
                    self.record_protocol_error(&error);
                }
                self.reject(command, error, out);
            }
            Input::Data { .. } | Input::Joins(..) => unreachable!("these join the pipeline"),
        }
        None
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
        if let Some(tracker) = &mut self.state.tracker {
            tracker.has_opted &= self.state.transaction.is_some();
        }
        self.reply(Err(error), out);
    }

    /// Appends a command's reply to `out`, unless the client has turned it off.
    fn reply(&mut self, result: CommandResult, out: &mut Vec<u8>) {
        if self.state.mute.take() {
            self.state.late_reply = None;
        } else {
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
    if state.is_authenticated() {
        ParseLimits::of(&state.limits)
    } else {
        ParseLimits::UNAUTHENTICATED
    }
}
