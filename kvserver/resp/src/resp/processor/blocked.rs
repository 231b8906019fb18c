//! A blocking command, such as `BLPOP`.
//!
//! The command alternates between *attempts*, each of which is a separate request to the store, and sleep. The node's
//! [listeners](crate::listeners) decide when the next attempt is due.
//!
//! A time-out or `CLIENT UNBLOCK` takes effect only between attempts, so it never discards an element that was popped.
//! A command that has slept until its time-out makes one last attempt. Its nil reply is therefore correct even if it
//! has missed a wake-up.

use std::time::Instant;

use oarlock_keyspace::commands::{
    Attempt, CommandError, CommandId, CommandResult, Finding, WaitingCall,
};
use oarlock_keyspace::reply::Reply;
use oarlock_keyspace::{Answer, ClientFlags, OpError};

use super::failover;
use crate::listeners::BlockedClient;
use crate::resp::commands::context::ClientState;
use crate::resp::pipeline::positions::Positions;
use crate::resp::pipeline::{Sharing, StoreRequest, error_code_of};
use crate::resp::server_state::clients::{Blocking, Client};
use crate::resp::server_state::{FrontEnd, RETRY_PAUSE};

/// About how much memory a blocked client's entry in the wait queue of one key takes.
const LINE_BYTES: usize = 512;

/// What a blocked command does next, while it has no attempt in flight.
pub(super) enum Step {
    /// It sends this request.
    Attempt(StoreRequest),
    /// It sleeps until it is woken, or `until` this time.
    Sleeps { is_first_time: bool, until: Option<Instant> },
    /// It ends without data, with this reply.
    GivesUp(CommandResult),
    /// It times out although there are elements, because this error has prevented it from popping them.
    IsRefused(OpError),
    /// It ends without a reply, because the connection is ending.
    Closes,
}

/// What the result of an attempt means for a blocked command.
pub(super) enum Outcome<'a> {
    /// It ends, and this answer is its reply.
    Answered {
        answer: &'a Answer,
        error_code: Option<&'a str>,
    },
    /// It ends without data, with this reply.
    GivesUp(CommandResult),
    GoesOn,
}

/// A blocking command that is under way.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Blocked {
    id: CommandId,
    call: WaitingCall,
    /// About how much memory the arguments take.
    bytes: usize,
    client: BlockedClient,
    /// The attempt to send next. `None` during an attempt, and during sleep.
    next: Option<Attempt>,
    /// The attempt that was sent last.
    last: Option<Attempt>,
    /// Set if `next` retries a failed attempt: the time of the retry. The command sleeps until
    /// then, even beyond its timeout.
    repeats_at: Option<Instant>,
    /// When the command checks its keys again, even if no write has woken it. See `WaitingCall::take_probe_delay`.
    probes_at: Option<Instant>,
    /// Whether the attempt `next` must be made even after the timeout. That is so for the first
    /// attempt, for the pop that follows a read which has found data, and for the retry of a failed
    /// attempt.
    is_next_owed: bool,
    /// What the last attempt has found.
    finding: Finding,
    /// Whether `finding` may be outdated, because the command has slept or has refreshed its stream
    /// consumer since it last examined its keys.
    is_finding_old: bool,
    deadline: Option<Instant>,
    has_slept: bool,
    /// Whether the client is evicted, so that the attempt in flight is the last.
    is_evicted: bool,
}

impl Blocked {
    /// Joins the wait queues of the keys of `call`, whose arguments take about `bytes` of memory.
    pub(super) fn begin(
        id: CommandId,
        call: WaitingCall,
        bytes: usize,
        front: &FrontEnd,
        state: &ClientState,
        now: Instant,
    ) -> CommandResult<Self> {
        let listeners = front.listeners.clone().ok_or_else(|| {
            CommandError::new("this store cannot wait; use a command that does not block")
        })?;
        let (client, attempt) =
            BlockedClient::join(listeners, &call, state.expects_data, state.waker());
        let telling = front.awaited.note_own(call.keys().map(|key| key.position()), now);
        state.client.update(|details| details.telling = telling);

        Ok(Self {
            id,
            deadline: call.timeout().and_then(|timeout| now.checked_add(timeout)),
            call: call.with_refresh(),
            bytes,
            client,
            next: Some(attempt),
            last: None,
            repeats_at: None,
            probes_at: None,
            is_next_owed: true,
            finding: Finding::Nothing,
            is_finding_old: false,
            has_slept: false,
            is_evicted: false,
        })
    }

    pub(super) fn id(&self) -> CommandId {
        self.id
    }

    pub(super) fn call(&self) -> &WaitingCall {
        &self.call
    }

    fn is_about_to_take(&self) -> bool {
        self.finding == Finding::Ready || (self.next.is_some() && self.is_next_owed)
    }

    /// Decides the next step of the command, which has no attempt in flight. If the connection is
    /// ending, the command makes at most an attempt that is required (see `is_next_owed`), and does
    /// not sleep.
    pub(super) fn step(&mut self, front: &FrontEnd, state: &ClientState, now: Instant) -> Step {
        let may_sleep = !state.socket.is_ending;
        let is_owed = self.next.is_some() && self.is_next_owed;
        if !may_sleep && (self.has_slept || !is_owed) {
            return Step::Closes;
        }

        if let Some(error) = front.write_refusal().filter(|_| self.call.takes() > 0) {
            return Step::GivesUp(Err(error));
        }

        // During `CLIENT PAUSE`, the command pops nothing. It can time out only if it has found no
        // data.
        let paused_until = front.pause.holds_until(|| self.call.takes() > 0);
        // While the Sentinels switch to another master, the command makes no attempt, unless it
        // times out.
        let withheld_until = failover::jobs_withheld_until(front, now);
        self.repeats_at.take_if(|at| *at <= now);
        if let Some(delay) = self.call.take_probe_delay() {
            self.probes_at = now.checked_add(delay);
        }
        let has_timed_out = self.deadline.is_some_and(|deadline| deadline <= now);
        let must_end = !is_owed && has_timed_out;
        let is_paused = paused_until.is_some() && may_sleep;
        let is_held = paused_until.is_some() && self.is_about_to_take();
        let deadlines = [self.deadline.filter(|_| !is_held), paused_until, withheld_until];
        let until = self.repeats_at.or(deadlines.into_iter().flatten().min());
        match state.client.blocking() {
            Blocking::Unblocked { is_error: true } => {
                let message = "client unblocked via CLIENT UNBLOCK";
                Step::GivesUp(Err(CommandError::with_code("UNBLOCKED", message)))
            }
            Blocking::Unblocked { is_error: false } => Step::GivesUp(Ok(Reply::NullArray)),
            _ if self.repeats_at.is_some() => self.sleep(until),
            _ if is_paused && (!has_timed_out || self.is_about_to_take()) => self.sleep(until),
            _ if must_end && (self.is_finding_old || self.finding == Finding::Ready) => {
                self.client.take_call();
                let attempt = self.call.attempt_at_time_out(self.finding);
                Step::Attempt(self.request(attempt))
            }
            _ if must_end => {
                let error = self.call.error_at_time_out();
                error.map_or(Step::GivesUp(Ok(Reply::NullArray)), Step::IsRefused)
            }
            _ if withheld_until.is_some() && may_sleep && !has_timed_out => self.sleep(until),
            _ => self.attempt_or_sleep(until, now),
        }
    }

    fn attempt_or_sleep(&mut self, until: Option<Instant>, now: Instant) -> Step {
        let timed = self.probes_at.take_if(|at| *at <= now).map(|_| Attempt::Probe);
        if let Some(attempt) = self.next.take().or_else(|| self.client.take_call()).or(timed) {
            return Step::Attempt(self.request(attempt));
        }
        self.sleep(until.into_iter().chain(self.probes_at).min())
    }

    fn sleep(&mut self, until: Option<Instant>) -> Step {
        self.is_finding_old = true;
        Step::Sleeps { is_first_time: !std::mem::replace(&mut self.has_slept, true), until }
    }

    /// The request for an attempt.
    fn request(&mut self, attempt: Attempt) -> StoreRequest {
        self.last = Some(attempt);
        let planned = self.call.plan(attempt);
        StoreRequest {
            sharing: if planned.op.is_read() { Sharing::Reads } else { Sharing::Writes },
            ops: [planned.op].into(),
            bytes: self.bytes,
            answer_bytes_max: planned.answer_bytes_max,
            transactions: Positions::default(),
            caller: None,
            flags: ClientFlags::default(),
        }
    }

    /// Handles the result of an attempt that was not postponed.
    pub(super) fn on_attempt<'a>(
        &mut self,
        result: CommandResult<&'a Answer>,
        state: &mut ClientState,
    ) -> Outcome<'a> {
        let answer = match result {
            Ok(answer) => answer,
            Err(error) => return Outcome::GivesUp(Err(error)),
        };
        let has_looked = !self.call.is_refreshing();
        match self.call.on_answer(answer) {
            Finding::Reply => {
                let error_code = error_code_of(answer);
                if error_code.is_none() {
                    self.client.set_taken();
                }
                state.expects_data = error_code.is_none() && !self.has_slept;
                Outcome::Answered { answer, error_code }
            }
            _ if self.is_evicted => Outcome::GivesUp(Ok(Reply::NullArray)),
            finding => {
                self.next = self.client.next_attempt(finding);
                self.finding = finding;
                self.is_finding_old = !has_looked;
                self.is_next_owed = finding != Finding::Nothing;
                Outcome::GoesOn
            }
        }
    }

    /// Schedules a repetition of the last attempt, which has failed. Returns false if the client is evicted.
    pub(super) fn repeat_attempt(&mut self, now: Instant) -> bool {
        self.next = self.last;
        self.is_next_owed = true;
        self.repeats_at = Some(now + RETRY_PAUSE);
        !self.is_evicted
    }

    /// Makes the attempt in flight the last one, because the client is evicted.
    pub(super) fn note_eviction(&mut self) {
        self.is_evicted = true;
    }

    /// Notes in the client list that the command has ended, and returns its id.
    pub(super) fn end(&self, client: &Client) -> CommandId {
        if self.has_slept {
            client.update(|details| details.blocking = Blocking::No);
        }
        self.id
    }

    /// About how much memory the wait takes, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        2 * self.bytes + LINE_BYTES * self.call.keys().len()
    }
}
