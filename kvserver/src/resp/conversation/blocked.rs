//! A command that waits for data, such as `BLPOP`.
//!
//! The command alternates between attempts, each a request of its own, and sleep. The node's
//! [`Listeners`](crate::Listeners) say when the next attempt is due. A time-out or `CLIENT UNBLOCK`
//! takes effect only between attempts, so it never drops an element that was taken.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::{CommandError, CommandId, CommandResult, Finding, WaitingCall};
use oarlock_keyspace::reply::{Reply, Writer};

use super::Conversation;
use super::in_flight::Sent;
use super::pending::Blocked;
use crate::listeners::Waiter;
use crate::resp::pipeline::{StoreRequest, error_code_of};
use crate::resp::server_state::clients::Blocking;

impl Conversation {
    /// Whether a command is under way that may sleep.
    pub(in crate::resp) fn is_paused(&self) -> bool {
        self.blocked.is_some() || self.subscribing.catch_up.is_some()
    }

    /// When the conversation must advance, even if it is not woken.
    pub(in crate::resp) fn wakes_at(&self) -> Option<Instant> {
        match &self.subscribing.catch_up {
            Some(catch_up) => Some(catch_up.deadline),
            None => self.blocked.as_ref().filter(|_| !self.is_waiting())?.deadline,
        }
    }

    /// Says that the connection is ending. The conversation then closes where it would wait for data.
    pub(in crate::resp) fn forbid_sleep(&mut self) {
        self.may_sleep = false;
    }

    /// Blocks this thread until the conversation, which has no event loop, can advance.
    pub(in crate::resp) fn sleep(&self) {
        self.state.client.sleep(self.wakes_at());
    }

    /// Begins a command that may wait. Its arguments take about `bytes` of memory.
    pub(super) fn block(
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

        let waker = Arc::clone(&self.state.client).into();
        let (waiter, attempt) = Waiter::join(listeners, &call, self.state.expects_data, waker);
        self.blocked = Some(Box::new(Blocked {
            id,
            deadline: call.timeout().and_then(|timeout| now.checked_add(timeout)),
            call,
            bytes,
            waiter,
            next: Some(attempt),
            is_next_owed: true,
            has_slept: false,
            is_abandoned: false,
        }));
    }

    /// Goes on with the blocked command, which has no attempt in flight. Returns the request for the
    /// next attempt. Otherwise the command sleeps, or has ended.
    pub(super) fn continue_wait(
        &mut self,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let blocked = self.blocked.as_mut()?;
        let is_owed = blocked.next.is_some() && blocked.is_next_owed;
        if !self.may_sleep && (blocked.has_slept || !is_owed) {
            self.end_wait();
            self.state.is_closing = true;
            return None;
        }

        let is_late = !is_owed && blocked.deadline.is_some_and(|deadline| deadline <= now);
        let result = match self.state.client.blocking() {
            Blocking::Unblocked { is_error: true } => {
                Err(CommandError::with_code("UNBLOCKED", "client unblocked via CLIENT UNBLOCK"))
            }
            Blocking::Unblocked { is_error: false } => Ok(Reply::NullArray),
            _ if is_late => Ok(Reply::NullArray),
            _ => return self.attempt_or_sleep(now),
        };
        self.state.expects_data = false;
        let id = self.end_wait()?;
        self.reply_to_call(id, result, out);
        None
    }

    fn attempt_or_sleep(&mut self, now: Instant) -> Option<StoreRequest> {
        let blocked = self.blocked.as_mut()?;
        if let Some(attempt) = blocked.next.take().or_else(|| blocked.waiter.take_call()) {
            let request = blocked.request(attempt);
            return Some(self.send(request.clone(), Sent::Attempt(request)));
        }

        if !blocked.has_slept {
            blocked.has_slept = true;
            self.report_to_client_list(now, self.parser.unread_bytes());
            self.state.client.update(|details| details.blocking = Blocking::Yes);
        }
        None
    }

    /// Takes the result of an attempt that was not postponed.
    pub(super) fn on_attempt(
        &mut self,
        result: CommandResult<&Answer>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
        let blocked = self.blocked.as_mut().expect("an attempt belongs to a blocked command");
        let id = blocked.id;
        let result = match result.map(|answer| (blocked.call.on_answer(answer), answer)) {
            Ok((Finding::Reply, answer)) => {
                let error_code = error_code_of(answer);
                if error_code.is_none() {
                    blocked.waiter.set_taken();
                }
                self.state.expects_data = error_code.is_none() && !blocked.has_slept;
                self.end_wait();
                self.front.stats.count_call(id, took, error_code);
                if !self.state.mute.take() {
                    Writer { out, protocol: self.state.protocol }.answer(answer);
                }
                return;
            }
            Ok(_) if blocked.is_abandoned => Ok(Reply::NullArray),
            Ok((finding, _)) => {
                blocked.next = blocked.waiter.next_attempt(finding);
                blocked.is_next_owed = finding != Finding::Nothing;
                return;
            }
            Err(error) => Err(error),
        };
        self.end_wait();
        self.reply_to_call(id, result, out);
    }

    /// Ends the blocked command without a reply, and returns its id.
    pub(super) fn end_wait(&mut self) -> Option<CommandId> {
        let blocked = self.blocked.take()?;
        if blocked.has_slept {
            self.state.client.update(|details| details.blocking = Blocking::No);
        }
        Some(blocked.id)
    }

    /// Counts a call that the store has not answered, and replies to it.
    pub(super) fn reply_to_call(
        &mut self,
        id: CommandId,
        result: CommandResult,
        out: &mut Vec<u8>,
    ) {
        let error_code = result.as_ref().err().map(CommandError::code);
        self.front.stats.count_call(id, Duration::ZERO, error_code);
        self.reply(result, out);
    }
}
