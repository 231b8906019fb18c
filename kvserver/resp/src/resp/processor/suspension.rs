//! Suspends a connection and resumes it: the transitions between its [states](super::wait).
//!
//! A connection is suspended while it waits, or while its request is at the store.
//!
//! - [`hold`](CommandProcessor::hold) begins a wait, and [`end_wait_if_over`](CommandProcessor::end_wait_if_over) ends
//!   it.
//! - [`send`](CommandProcessor::send) puts a request in flight, and [`answer`](CommandProcessor::answer) takes its
//!   result.

use std::mem;
use std::task::Waker;
use std::time::{Duration, Instant};

use crossbeam_channel::TryRecvError;
use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::{CommandError, CommandResult, Flag};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::users::PasswordHash;

use super::blocked::{Blocked, Outcome};
use super::fences::FencePoint;
use super::in_flight::{self, InFlight, Sent, TransactionCopy, UsersRead};
use super::pending::{ParsedCommand, Pending};
use super::subscribing::{self, ATTEMPT_MAX};
use super::wait::{Activity, Reason, Wait};
use super::{
    CommandProcessor, Next, TimeSlice, back_pressure, checks, client_pause, failover, login,
    observe, pipelining, replies,
};
use crate::error::{ExecuteError, REQUEST_BYTES_MAX};
use crate::mistake::NodeMistake;
use crate::resp::commands::connection::credentials_in;
use crate::resp::commands::context::{Context, Mute};
use crate::resp::commands::table::COMMANDS;
use crate::resp::commands::transactions::SentTransaction;
use crate::resp::pipeline::{Sharing, StoreRequest, Unanswered};
use crate::resp::server_state::announcer::PEER_TIMEOUT;
use crate::resp::server_state::kills::KILL_WAIT_MAX;
use crate::resp::server_state::saving::Piece;
use crate::resp::server_state::{RETRY_PAUSE, is_retried_by_clients};

/// A request above this size asks for the slow-command slot (the permission to run a long command)
/// from the start. Other requests first try without the slot, and are resent if they need it. That
/// would append this large request to the log twice.
const FAST_ATTEMPT_BYTES_MAX: usize = REQUEST_BYTES_MAX - (64 << 10);

/// Waits.
impl CommandProcessor {
    /// Makes `command` pending, and begins the `wait` that a check has asked for. Returns a request if the wait is
    /// for the store.
    pub(super) fn hold(
        &mut self,
        mut command: ParsedCommand,
        mut wait: Wait,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        if self.has_unanswered_commands() {
            wait.reason = Reason::EarlierCommands;
        }

        let Self { front, state, parser, .. } = self;
        match wait.reason {
            Reason::MasterSwitch => command.withheld_until = None,
            Reason::Naming => command.may_wait_for_naming = false,
            Reason::BlockedClients => self.precedence.begin_barrier(front, state.waker()),
            Reason::ClientPause => state.client.update(|details| details.is_postponed = true),
            Reason::KeyEviction => {
                state.client.update(|details| details.is_postponed = true);
                self.observer.note_last_command(command.row);
            }
            Reason::Fence(point) => self.fences.begin_before(&command, point, front, state, parser),
            Reason::CatchUp => self.subscribing.begin_catch_up(front, state, parser, slice.now),
            Reason::ClusterQuery => {
                let questions = checks::questions_for_nodes(front, state, &command);
                state.cluster_query = Some(front.cluster_queries.begin(questions, state.waker()));
            }
            Reason::PasswordCheck => {
                let (_, password) = credentials_in(command.row, &command.arguments)
                    .expect("only a command with a password waits for its check");
                let check =
                    front.role.begin_password_check(PasswordHash::of(password), state.waker());
                state.password_check = Some(check);
            }
            _ => {}
        }

        self.pending = Some(Pending::Unchecked(command));
        match wait.reason {
            Reason::EarlierCommands => return self.finish_earlier_commands(slice),
            Reason::Users => {
                let read = self.users.begin_read(&self.front, self.parser.fed());
                return Some(self.send(read.request.clone(), Sent::Users(read)));
            }
            _ => self.activity = Activity::Waiting(wait),
        }
        None
    }

    /// Whether commands before the pending one have no reply in the output yet.
    pub(super) fn has_unanswered_commands(&self) -> bool {
        !self.pipeline.commands.is_empty() || self.subscribing.withholds_replies()
    }

    /// Begins to get those replies.
    pub(super) fn finish_earlier_commands(
        &mut self,
        slice: &mut TimeSlice<'_>,
    ) -> Option<StoreRequest> {
        if !self.subscribing.withholds_replies() {
            return self.send_pipeline(slice.out);
        }
        let version = self.front.subscriptions.announcer.version();
        self.activity =
            Activity::waiting(Reason::Announcement(version), Some(slice.now + PEER_TIMEOUT));
        None
    }

    /// Begins the fence after the request that has just been answered, if it needs one.
    fn begin_fence_after_request(&mut self) {
        if self.fences.begin_after_request(&self.front, &self.state) {
            let point = FencePoint::AfterWrite;
            let deadline = Instant::now() + point.wait_max();
            self.activity = Activity::waiting(Reason::Fence(point), Some(deadline));
        }
    }

    /// Begins the fence for the executed writes that precede the request for postponed commands.
    fn begin_fence_between_requests(&mut self) {
        if let Activity::InFlight(in_flight) = &mut self.activity {
            self.fences.begin_between_requests(&self.front, &self.state);
            in_flight.fence_deadline =
                Some(Instant::now() + FencePoint::BetweenRequests.wait_max());
        }
    }

    /// Ends that fence if it is over or has timed out. Returns whether it has ended.
    fn end_fence_between_requests(&mut self, now: Instant) -> bool {
        let Activity::InFlight(in_flight) = &mut self.activity else { return false };
        let is_over = |at: &mut Instant| *at <= now || self.fences.outcome().is_some();
        let has_ended = in_flight.fence_deadline.take_if(is_over).is_some();
        if has_ended {
            self.fences.end(FencePoint::BetweenRequests, &self.front, &self.state);
        }
        has_ended
    }

    /// Ends each wait that is over. Returns what the owner must do, or `None` if the processor is running.
    pub(super) fn resume(&mut self, slice: &mut TimeSlice<'_>) -> Option<Next> {
        loop {
            match self.activity {
                Activity::InFlight(_) => {
                    let may_reply = self.end_fence_between_requests(slice.now);
                    return Some(if may_reply { Next::More } else { Next::NeedsAnswers });
                }
                // The last command may have asked that its reply wait.
                Activity::Running if self.state.background_reply.is_some() => {
                    self.activity = Activity::waiting(Reason::BackgroundReply, None);
                }
                Activity::Running if self.state.awaited_kills.is_some() => {
                    self.activity =
                        Activity::waiting(Reason::Kills, Some(slice.now + KILL_WAIT_MAX));
                }
                Activity::Running => return None,
                Activity::Waiting(Wait { reason, .. }) => {
                    if self.end_wait_if_over(slice.now, slice.out) {
                        continue;
                    }
                    if reason == Reason::BackgroundReply {
                        match self.write_background_reply(slice.out) {
                            None => continue,
                            next => return next,
                        }
                    }
                    self.write_pushes(slice);
                    if !self.state.is_closing {
                        return Some(Next::Sleeps);
                    }
                }
            }
        }
    }

    /// Ends the wait if its client has gone, it is over, or it times out. Returns whether it has ended.
    pub(in crate::resp) fn end_wait_if_over(&mut self, now: Instant, out: &mut Vec<u8>) -> bool {
        let Activity::Waiting(Wait { reason, deadline }) = self.activity else { return false };
        let is_dropped = self.state.socket.is_ending && reason.ends_with_client();
        self.state.is_closing |= is_dropped;

        // `SYNC` closes its connection, but only after the file.
        let has_ended = is_dropped
            || (self.state.is_closing && reason != Reason::BackgroundReply)
            || self.is_over(reason, now)
            || (deadline.is_some_and(|at| at <= now) && self.time_out(reason, now));
        if has_ended {
            self.end_wait(out);
        }
        has_ended
    }

    /// Whether what the connection waits for has happened. If not, its client is woken when that may have changed.
    fn is_over(&self, reason: Reason, now: Instant) -> bool {
        let Self { front, state, .. } = self;
        let command = self.pending.as_ref().and_then(Pending::as_unchecked);
        match reason {
            Reason::EarlierCommands | Reason::Users => {
                unreachable!("these become a request or another wait")
            }
            Reason::Announcement(version) => {
                let client: (u64, Waker) = (state.client.id, state.waker());
                self.subscribing.holds_too_much()
                    || front.subscriptions.announcer.is_known(version, client)
            }
            Reason::MasterSwitch => false,
            Reason::BlockedClients => self.precedence.has_passed_barrier(),
            Reason::ClientPause => {
                command.and_then(|it| client_pause::holds_until(front, state, it)).is_none()
            }
            Reason::KeyEviction => {
                command.and_then(|it| back_pressure::holds_until(front, state, it)).is_none()
            }
            Reason::Fence(_) => self.fences.outcome().is_some(),
            Reason::CatchUp => !self.subscribing.is_catching_up(),
            Reason::ClusterQuery => state.cluster_query.as_ref().is_none_or(|it| it.is_complete()),
            Reason::PasswordCheck => {
                state.password_check.as_ref().is_none_or(|it| it.result.get().is_some())
            }
            Reason::Naming => failover::is_naming_settled(front, state, now),
            // The blocked command decides in its next step whether it sleeps again.
            Reason::Data => true,
            Reason::Kills => state.awaited_kills.as_ref().is_none_or(|it| it.strong_count() == 0),
            Reason::BackgroundReply => state.background_reply.is_none(),
        }
    }

    /// Handles the deadline of a wait, and returns whether the wait ends. Every wait ends at its
    /// deadline, except that for `CatchUp`, which normally starts another attempt.
    fn time_out(&mut self, reason: Reason, now: Instant) -> bool {
        if reason != Reason::CatchUp {
            return true;
        }

        if !self.subscribing.has_unhandled_success() {
            let is_better_off_elsewhere = self.subscribing.has_waited_long(now)
                && self.failover.may_find_better_node(&self.front);
            if self.state.socket.is_ending || is_better_off_elsewhere {
                self.close();
                return true;
            }
            self.subscribing.begin_catch_up(&self.front, &self.state, &self.parser, now);
        }
        self.activity = Activity::waiting(reason, Some(now + ATTEMPT_MAX));
        false
    }

    /// Ends the wait, if there is one, and releases what it holds.
    pub(super) fn end_wait(&mut self, out: &mut Vec<u8>) {
        let Activity::Waiting(Wait { reason, .. }) = self.activity else { return };
        self.activity = Activity::Running;
        match reason {
            Reason::Announcement(_) => self.subscribing.release_held(out),
            Reason::BlockedClients => self.precedence.end_barrier(),
            Reason::ClientPause | Reason::KeyEviction => {
                self.state.client.update(|details| details.is_postponed = false);
            }
            Reason::Fence(point) => self.fences.end(point, &self.front, &self.state),
            Reason::CatchUp => self.subscribing.cancel_catch_up(),
            Reason::Kills => self.state.awaited_kills = None,
            Reason::BackgroundReply => self.state.background_reply = None,
            _ => {}
        }
    }

    /// Handles the result of an attempt to catch up for the command at `offset`.
    pub(in crate::resp) fn on_caught_up(
        &mut self,
        offset: u64,
        result: &Result<(), ExecuteError>,
        now: Instant,
    ) {
        let Activity::Waiting(Wait { reason: Reason::CatchUp, deadline }) = &mut self.activity
        else {
            return;
        };
        if offset != self.parser.begun() {
            return;
        }

        if result.is_ok() {
            self.subscribing.finish_catch_up();
            self.confirm_login();
        } else {
            *deadline = deadline.map(|at| at.min(now + RETRY_PAUSE));
        }
    }

    /// Appends the next piece of the reply that another thread makes. Returns `None` after the last piece.
    fn write_background_reply(&mut self, out: &mut Vec<u8>) -> Option<Next> {
        match self.state.background_reply.as_ref()?.try_recv() {
            Err(TryRecvError::Empty) => return Some(Next::Sleeps),
            Err(TryRecvError::Disconnected) => self.state.is_closing = true,
            Ok(Piece::More(bytes)) => {
                out.extend(bytes);
                return Some(Next::More);
            }
            Ok(Piece::Last(bytes)) => out.extend(bytes),
        }
        self.state.background_reply = None;
        None
    }
}

/// Requests to the store, and their results.
impl CommandProcessor {
    /// Records that `request` is in flight for the commands that were `sent`, and returns it.
    pub(super) fn send(&mut self, mut request: StoreRequest, sent: Sent) -> StoreRequest {
        if request.bytes > FAST_ATTEMPT_BYTES_MAX {
            request.sharing = Sharing::SlowSlot;
        }
        request.flags = self.state.flags(&self.front);
        self.subscribing.on_sent();
        self.users.on_sent(&request.ops);
        self.fences.plan_after(&request.ops, &self.front, &mut self.state);
        let needs_slot = request.sharing == Sharing::SlowSlot;
        self.activity = Activity::InFlight(InFlight { sent, needs_slot, fence_deadline: None });
        request
    }

    /// Like [`send`](Self::send), for the first request of a command or transaction that is not in a pipeline.
    pub(super) fn send_alone(&mut self, request: StoreRequest, sent: Sent) -> StoreRequest {
        if let Some(tracking) = &mut self.state.tracking {
            tracking.before_last();
        }
        self.send(request, sent)
    }

    fn take_in_flight(&mut self) -> InFlight {
        match mem::replace(&mut self.activity, Activity::Running) {
            Activity::InFlight(in_flight) => in_flight,
            _ => unreachable!("no request is in flight"),
        }
    }

    /// Handles the store's result for the request in flight, and appends the replies to `out`.
    ///
    /// If the store has postponed commands, this returns the request for them, which the owner sends next. Otherwise
    /// the owner calls [`advance`](Self::advance).
    pub(in crate::resp) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let result = result.map(|answers| self.state.note_answers(answers));
        let mut result = result.as_deref().map_err(|error| *error);

        let InFlight { mut sent, needs_slot, .. } = self.take_in_flight();
        let answers = result.unwrap_or_default();
        observe::count_request(&sent, answers, took, &self.front, &self.state);
        if !matches!(sent, Sent::Users(_)) {
            self.failover.burst.on_result(result.err());
        }
        if let Some(request) = sent.request_after_postponement(answers) {
            // The user may have lost the permission for a further attempt.
            if self.state.is_closing && self.unblock().is_some() {
                return None;
            }
            return Some(self.send(request, sent));
        }

        if let Err(error) = result {
            if self.hides_error(error, &sent) {
                return None;
            }
            if self.blocked().is_some_and(|blocked| blocked.call().is_refreshing()) {
                // The failed write would only have reset the idle time of a stream's consumer. So
                // ignore the error, and treat the attempt as having found nothing.
                result = Ok(&[Answer::Nil]);
            } else {
                self.failover.on_error_reply(error, &self.front, &self.state.client);
            }
        }

        if let Sent::Users(read) = sent {
            return self.on_users(read, result, out);
        }
        self.users.on_result(&self.front, result);
        login::confirm_by(answers, &mut self.state);
        let result = result.map_err(|error| self.error_reply(error, &sent, needs_slot));

        match (sent, result) {
            (Sent::Pipeline(sent), Ok(answers)) => {
                let needs_fence = self.fences.is_planned() && sent.executes_write(answers);
                let mut replier = pipelining::replier(&self.front, &self.state, took, out);
                if let Some((request, sent)) = sent.answer(answers, &mut replier) {
                    let request = self.send(request, Sent::Pipeline(sent));
                    if needs_fence {
                        self.begin_fence_between_requests();
                    }
                    return Some(request);
                }
            }
            (Sent::Pipeline(sent), Err(error)) => {
                sent.fail(&error, &mut pipelining::replier(&self.front, &self.state, took, out));
            }
            (Sent::Attempt(_), result) => self.on_attempt(result.map(|it| &it[0]), took, out),
            (Sent::Transaction(TransactionCopy { sent, is_muted, .. }), result) => {
                self.reply_to_transaction(sent, is_muted, result, took, out);
            }
            (Sent::Users(_), _) => unreachable!("a read of the users has no reply"),
        }

        self.users.on_replied(&self.pipeline.commands);
        self.begin_fence_after_request();
        self.subscribing.release_held(out);
        None
    }

    /// Applies the [failover rules](failover) to a failed request. Returns true if the client gets no error reply,
    /// because it is disconnected or its blocked command tries again.
    fn hides_error(&mut self, error: &ExecuteError, sent: &Sent) -> bool {
        let is_attempt = matches!(sent, Sent::Attempt(_));
        if self.failover.disconnects_at(error, is_attempt, &self.front, &self.state.client) {
            self.disconnect();
            return true;
        }
        self.pending.as_mut().and_then(Pending::as_blocked_mut).is_some_and(|blocked| {
            failover::waits_through(error, Some(blocked.call()), &self.front)
                && blocked.repeat_attempt(Instant::now())
        })
    }

    /// The reply for each command that was `sent`. If clients retry after it, the rest of the pipeline gets it too.
    fn error_reply(&mut self, error: &ExecuteError, sent: &Sent, needs_slot: bool) -> CommandError {
        let mut reply = if self.state.socket.is_abandoned && *error == ExecuteError::Busy {
            in_flight::abandoned_reply()
        } else {
            let only_reads = matches!(sent, Sent::Pipeline(sent) if sent.only_reads());
            in_flight::error_reply(error, needs_slot, only_reads, &*self.front.store)
        };
        if is_retried_by_clients(error) {
            if matches!(sent, Sent::Pipeline(sent) if sent.has_executed_later_write()) {
                reply = in_flight::forbidding_a_repeat(&reply);
            }
            self.pipeline.reject_rest(reply.clone(), self.parser.fed());
        }
        reply
    }

    /// Handles the result of a read of the ACL for the pending command. Returns the request if it
    /// must be sent again.
    fn on_users(
        &mut self,
        sent: UsersRead,
        result: Result<&[Answer], &ExecuteError>,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let row = self.pending.as_ref().and_then(Pending::as_unchecked).map(|it| it.row);
        let is_subscription = row.is_some_and(subscribing::is_subscription);
        let has_no_time_limit = is_subscription || row.is_some_and(|it| it.has(Flag::Blocking));
        if let Err(error @ ExecuteError::NoLeader { .. }) = result
            && has_no_time_limit
            && !self.state.socket.is_ending
            && !self.state.is_closing
            && failover::waits_through(error, None, &self.front)
        {
            return Some(self.send(sent.request.clone(), Sent::Users(sent)));
        }

        if let Some(error) = self.users.end_read(&self.front, &self.state, sent.read, result) {
            // After an error reply to a subscription, many clients would never subscribe again.
            if is_subscription
                && self.failover.burst.may_be_repeated()
                && !NodeMistake::RefusesSubscriptions.is_made()
            {
                self.disconnect();
                return None;
            }
            self.pipeline.reject_rest(error, self.parser.fed());
        } else if self.users.has_read(&self.parser) {
            self.confirm_login();
        }
        self.subscribing.release_held(out);
        None
    }

    fn on_attempt(&mut self, result: CommandResult<&Answer>, took: Duration, out: &mut Vec<u8>) {
        let blocked = self.pending.as_mut().and_then(Pending::as_blocked_mut);
        let blocked = blocked.expect("an attempt belongs to a blocked command");
        let id = blocked.id();
        match blocked.on_attempt(result, &mut self.state) {
            Outcome::Answered { answer, error_code } => {
                self.unblock();
                self.front.stats.count_call(id, took, error_code);
                if !self.state.mute.take() {
                    Writer { out, protocol: self.state.protocol }.answer(answer);
                }
            }
            Outcome::GivesUp(result) => {
                self.unblock();
                replies::write_for_call(&self.front, &mut self.state, id, result, out);
            }
            Outcome::GoesOn => {}
        }
    }

    pub(super) fn reply_to_transaction(
        &mut self,
        sent: SentTransaction,
        is_muted: bool,
        result: CommandResult<&[Answer]>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
        // The first operation checks the watched keys. After an error, the transaction may have been executed.
        let may_be_executed = matches!(result, Ok([Answer::Ok, ..]) | Err(_));
        self.observer.monitor_feed.show_transaction(&self.front, may_be_executed);

        // Even a muted transaction is answered, because that executes its local commands.
        let mut discarded = Vec::new();
        let out = if is_muted { &mut discarded } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        let mut context =
            Context { commands: &COMMANDS, front: &self.front, state: &mut self.state };
        sent.answer(result, took, &mut context, &mut writer);

        // A `CLIENT REPLY SKIP` inside the transaction has already had its reply, as part of the
        // reply to `EXEC`. Only the next command's reply remains to be skipped.
        if self.state.mute == Mute::ThisAndNext {
            self.state.mute = Mute::This;
        }
    }

    /// Gives up the request that [`answer`](Self::answer) has returned to be sent again.
    pub(in crate::resp) fn abandon_request(&mut self) -> Unanswered {
        match self.take_in_flight().sent {
            Sent::Pipeline(sent) => sent.unanswered(),
            // The command that needed this read of the ACL is still pending, so `abandon_input`
            // counts it.
            Sent::Users(_) => Unanswered { commands: 0, is_any_executed: false },
            Sent::Transaction(_) | Sent::Attempt(_) => {
                self.unblock();
                Unanswered { commands: 1, is_any_executed: false }
            }
        }
    }
}

/// What the owner of the processor needs to know about its state.
impl CommandProcessor {
    fn reason(&self) -> Option<Reason> {
        self.wait().map(|wait| wait.reason)
    }

    fn wait(&self) -> Option<Wait> {
        match &self.activity {
            Activity::Running => None,
            Activity::Waiting(wait) => Some(*wait),
            Activity::InFlight(in_flight) => {
                let reason = Reason::Fence(FencePoint::BetweenRequests);
                in_flight.fence_deadline.map(|at| Wait { reason, deadline: Some(at) })
            }
        }
    }

    pub(in crate::resp) fn is_in_flight(&self) -> bool {
        matches!(self.activity, Activity::InFlight(_))
    }

    pub(super) fn blocked(&self) -> Option<&Blocked> {
        self.pending.as_ref()?.as_blocked()
    }

    /// Whether a blocking command is under way, asleep or in an attempt.
    pub(in crate::resp) fn is_blocked(&self) -> bool {
        self.blocked().is_some()
    }

    /// Whether the processor must advance when it is woken, even if its client reads no replies.
    /// That does not apply while it waits for a reply from another thread, as for `SYNC`. Such a
    /// reply is fetched only as fast as the client reads it.
    pub(in crate::resp) fn is_sleeping(&self) -> bool {
        self.is_blocked() || self.reason().is_some_and(|reason| reason != Reason::BackgroundReply)
    }

    /// Whether the replies so far must not be sent yet. A request for postponed commands then waits too.
    pub(in crate::resp) fn withholds_output(&self) -> bool {
        matches!(
            self.reason(),
            Some(
                Reason::Fence(FencePoint::AfterWrite | FencePoint::BetweenRequests) | Reason::Kills
            )
        )
    }

    /// The size of the write that waits for eviction, if one does.
    pub(in crate::resp) fn bytes_awaiting_eviction(&self) -> Option<usize> {
        self.reason().filter(|reason| *reason == Reason::KeyEviction)?;
        Some(back_pressure::write_bytes(&self.state, self.pending.as_ref()?.as_unchecked()?))
    }

    /// When the processor must advance, even if it is not woken.
    pub(in crate::resp) fn wakes_at(&self) -> Option<Instant> {
        let deadline = self.wait().and_then(|wait| wait.deadline);
        deadline.into_iter().chain(self.monitor_due_at()).min()
    }
}
