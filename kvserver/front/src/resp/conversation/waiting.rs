//! How a conversation sleeps in a [`Blocked`] command, sends its attempts, and replies at its end.

use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::{CommandError, CommandId, CommandResult, WaitingCall};
use oarlock_keyspace::reply::Writer;

use super::Conversation;
use super::blocked::{Blocked, Outcome, Step};
use super::in_flight::Sent;
use crate::resp::pipeline::StoreRequest;
use crate::resp::server_state::clients::Blocking;

impl Conversation {
    /// Whether a command is under way that may sleep.
    pub(in crate::resp) fn is_paused(&self) -> bool {
        self.blocked.is_some()
            || self.node_wait.is_some()
            || self.subscribing.catch_up_deadline().is_some()
    }

    /// Whether a command waits for data.
    pub(in crate::resp) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// When the conversation must advance, even if it is not woken.
    pub(in crate::resp) fn wakes_at(&self) -> Option<Instant> {
        let time_out = || self.blocked.as_ref().filter(|_| !self.is_waiting())?.wakes_at();
        let of_node_wait = self.node_wait.map(|wait| wait.deadline);
        let of_command = self.subscribing.catch_up_deadline().or(of_node_wait).or_else(time_out);
        of_command.into_iter().chain(self.monitor_due_at()).min()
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

        self.blocked = Some(Box::new(Blocked::new(id, call, bytes, listeners, &self.state, now)));
        let keys = self.blocked.iter().flat_map(|blocked| blocked.call().keys());
        let telling = self.front.awaited.note_own(keys.map(|key| key.position()), now);
        self.state.client.update(|details| details.telling = telling);
    }

    /// Goes on with the blocked command, which has no attempt in flight. Returns the request for the
    /// next attempt. Otherwise the command sleeps, or has ended.
    pub(super) fn continue_wait(
        &mut self,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        self.blocked.as_ref()?;
        self.state.is_closing |= self.must_wait_elsewhere();

        // A client that was told to leave during an attempt may have lost the right to the next one.
        if self.state.is_closing {
            self.end_wait();
        }
        let withheld_until = self.jobs_withheld_until(now);
        let blocked = self.blocked.as_mut()?;
        blocked.withhold_until(withheld_until);
        blocked.pause_until(self.front.pause.holds_until(|| blocked.call().takes() > 0));
        match blocked.step(&self.state.client, self.may_sleep, now) {
            Step::Attempt(request) => {
                let request = StoreRequest { caller: self.state.caller(), ..request };
                if let Some(tracker) = &mut self.state.tracker {
                    tracker.before_last();
                }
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
            Step::IsRefused(error) if !self.may_send_away() => {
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
    pub(super) fn on_attempt(
        &mut self,
        result: CommandResult<&Answer>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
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
    pub(super) fn end_wait(&mut self) -> Option<CommandId> {
        let blocked = self.blocked.take()?;
        blocked.end(&self.state.client);
        Some(blocked.id())
    }
}
