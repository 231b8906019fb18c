//! The state machine of a connection: why its next command cannot run yet, and what ends that wait.
//!
//! A connection is always in one [`Activity`]. [`Reason`] lists every wait that a parsed command can have before it is
//! sent to the store or after its result has arrived. [`hold`](CommandProcessor::hold) begins a wait.
//! [`is_over`](CommandProcessor::is_over), [`time_out`](CommandProcessor::time_out) and
//! [`Reason::ends_with_client`] are the three ways in which it ends. A wait also ends when the node closes the
//! connection, and then its command is dropped.
//!
//! # The waits of a write
//!
//! These waits are the same at a node and at a gateway. After each of them, the command is checked again from the start.
//!
//! | reason | the write waits until | if the client disconnects |
//! |---|---|---|
//! | `EarlierCommands`, or a request in flight | the connection's earlier commands have their results. A connection has one request in flight, with at most 1,024 commands or about 1 MiB | it continues |
//! | `Announcement` | all nodes know the client's earlier subscription change, or 1 MiB of messages is held; 1 s at most | it continues |
//! | `MasterSwitch` | 400 ms have passed since the switch began. The write then proceeds normally, without an error | it is dropped |
//! | `BlockedClients` | the clients that are blocked on a key which this client has just filled have tried to pop; 0.5 s at most | it continues |
//! | `Users` | the ACL has been read from the leader, or that request fails | it continues |
//! | `ClientPause` | the pause expires, or `CLIENT UNPAUSE` | it is dropped |
//! | `KeyEviction` | key eviction has caught up, or the write fits the connection's *allowance* of 16 KiB per second. A larger write accumulates several seconds' allowance | it stops waiting, and continues |
//! | `Data`, for a blocking command | a key is written, its lease can be recorded, `CLIENT UNBLOCK`, or its time-out. It pops nothing during `CLIENT PAUSE`, or for 1.5 s after a master switch | the connection closes. A command that has not slept yet still makes its first attempt, and pops data that this attempt finds |
//! | `Fence`, after the write | this node has received the invalidations that the write causes; 1 s at most | only the reply is lost |
//!
//! If clients have no other address to try, as at a gateway, a blocking command also waits through an outage. It repeats
//! a failed attempt every 100 ms, even past its own time-out, and repeats a failed read of the ACL.
//!
//! The remaining reasons apply to other commands, and delay a write that is pipelined behind one of them: `Fence` before
//! a tracked read (250 ms) or before `PING`, `INFO` or `CLIENT TRACKING` (1 s), `CatchUp`, `Survey`, `Naming`, `Kills`
//! and `BackgroundReply`. The last also covers the commands that a gateway forwards to a node, such as `ACL LIST`.
//! `Kills` also withholds earlier replies that have not been sent. A disconnection during `CatchUp` or `BackgroundReply`
//! closes the connection, which drops the commands behind it.
//!
//! # Disconnection
//!
//! In the table, "it continues" means that the disconnection alone does not cancel the write, because a script may close
//! its side of the connection and still read the replies. `serving::late_writes` then refuses the write if it has waited
//! for too long. That module also lists the waits of the socket itself.
//!
//! `is_ending` means that no more input will come: the client has closed its side, or the node has stopped reading.
//! `is_closing` means that the node closes the connection once the replies so far are sent.

use std::task::Waker;
use std::time::Instant;

use crossbeam_channel::TryRecvError;

use super::blocked::Blocked;
use super::fences::FencePoint;
use super::in_flight::{InFlight, Sent};
use super::pending::{ParsedCommand, Pending};
use super::subscribing::ATTEMPT_MAX;
use super::{CommandProcessor, Next, TimeSlice, back_pressure, checks, client_pause, failover};
use crate::error::ExecuteError;
use crate::resp::pipeline::StoreRequest;
use crate::resp::server_state::RETRY_PAUSE;
use crate::resp::server_state::announcer::{PATIENCE, Version};
use crate::resp::server_state::kills::KILL_WAIT_MAX;
use crate::resp::server_state::saving::Piece;

/// What a connection is doing.
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each request")]
pub(super) enum Activity {
    /// It processes commands, or waits for input.
    Running,
    Waiting(Wait),
    /// Its request is at the store, which always returns a result. The request cannot be called back, even if the
    /// client disconnects.
    InFlight(InFlight),
}

impl Activity {
    pub(super) fn waiting(reason: Reason, deadline: Option<Instant>) -> Self {
        Self::Waiting(Wait { reason, deadline })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) reason: Reason,
    /// When the wait [times out](CommandProcessor::time_out).
    pub(super) deadline: Option<Instant>,
}

/// Why a connection waits. Unless a variant says otherwise, its command continues after a time-out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The command cannot join the earlier ones, so they must be answered first. The pipeline is sent, or the wait for
    /// an [`Announcement`](Self::Announcement) begins. Every other wait of a command begins only after this one.
    EarlierCommands,
    /// The replies to changes of subscriptions wait until all nodes know this version of them, so that every later
    /// `PUBLISH` counts them. It ends early if the held messages exceed 1 MiB, and times out after 1 s.
    Announcement(Version),
    /// This node is about to stop being the Sentinels' master, and the client's library would send the write again to
    /// the next one. It lasts 400 ms, unless the client disconnects.
    MasterSwitch,
    /// The command would remove or see elements that this client has just added, so the clients that are blocked on
    /// those keys go first. It ends when they have made their attempts at all nodes, and times out after 0.5 s.
    BlockedClients,
    /// This node's copy of the users may be stale, or would deny the command. A request reads the users from the
    /// leader. If that fails, a command on data gets the error.
    Users,
    /// `CLIENT PAUSE` holds the command until the pause expires or `CLIENT UNPAUSE` ends it.
    ClientPause,
    /// The command may add data while eviction is behind, and its client has used up its allowance. It ends when
    /// eviction has caught up or the allowance is renewed. After a disconnection, the command does not wait.
    KeyEviction,
    /// Client-side caching needs this node to know all earlier writes. It ends when the node has caught up, and times
    /// out within 1 s, which may invalidate all caches. After a write, it is the reply that waits.
    Fence(FencePoint),
    /// A subscription, or a subscriber's `PING`, needs this node to have caught up. A failed attempt is repeated
    /// without limit, unless the client has disconnected or would be better served by another node.
    CatchUp,
    /// A command about all clients waits for the replies of the other nodes, and times out after 1 s.
    Survey,
    /// A Sentinel command waits for a new leader to name the master, and times out after 1 s.
    Naming,
    /// A blocking command sleeps between its attempts. It wakes when one of its keys is written, at `CLIENT UNBLOCK`,
    /// or at its time-out. It takes nothing during `CLIENT PAUSE`, or for 1.5 s after a switch of the master.
    Data,
    /// The reply to `CLIENT KILL` waits until the killed clients have no request in flight, and times out after 10 s.
    Kills,
    /// Another thread or node makes the reply, as for `SAVE` and `SYNC`. It ends with the last piece of that reply.
    BackgroundReply,
}

impl Reason {
    /// Whether the connection closes, without executing the command, once no more input can come. [`Blocked`] does the
    /// same for [`Data`](Self::Data), after the attempts that it owes.
    fn ends_with_client(self) -> bool {
        matches!(self, Self::MasterSwitch | Self::ClientPause | Self::BackgroundReply)
    }
}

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
            Reason::Survey => {
                let questions = checks::survey_questions(front, state, &command);
                state.survey = Some(front.surveys.begin(questions, state.waker()));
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
            Activity::waiting(Reason::Announcement(version), Some(slice.now + PATIENCE));
        None
    }

    /// Begins the fence after the request that has just been answered, if it needs one.
    pub(super) fn begin_fence_after_request(&mut self) {
        if self.fences.begin_after_request(&self.front, &self.state) {
            let point = FencePoint::AfterWrite;
            let deadline = Instant::now() + point.wait_max();
            self.activity = Activity::waiting(Reason::Fence(point), Some(deadline));
        }
    }

    /// Ends each wait that is over. Returns what the owner must do, or `None` if the processor is running.
    pub(super) fn resume(&mut self, slice: &mut TimeSlice<'_>) -> Option<Next> {
        loop {
            match self.activity {
                Activity::InFlight(_) => return Some(Next::NeedsAnswers),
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
            Reason::Survey => state.survey.as_ref().is_none_or(|it| it.is_complete()),
            Reason::Naming => failover::is_naming_settled(front, state, now),
            // The blocked command decides in its next step whether it sleeps again.
            Reason::Data => true,
            Reason::Kills => state.awaited_kills.as_ref().is_none_or(|it| it.strong_count() == 0),
            Reason::BackgroundReply => state.background_reply.is_none(),
        }
    }

    /// Handles the deadline of a wait. Returns whether that ends the wait, as it does for all but one reason.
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

    /// Takes the result of an attempt to catch up for the command at `offset`.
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

/// What the owner of the processor needs to know about its state.
impl CommandProcessor {
    fn reason(&self) -> Option<Reason> {
        if let Activity::Waiting(wait) = &self.activity { Some(wait.reason) } else { None }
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

    /// Whether the processor must advance when it is woken, even if its client reads no replies. That does not apply
    /// to a background reply, which is fetched only as fast as the client reads it.
    pub(in crate::resp) fn is_sleeping(&self) -> bool {
        self.is_blocked() || self.reason().is_some_and(|reason| reason != Reason::BackgroundReply)
    }

    /// Whether the replies so far must not be sent yet.
    pub(in crate::resp) fn withholds_output(&self) -> bool {
        matches!(self.reason(), Some(Reason::Fence(FencePoint::AfterWrite) | Reason::Kills))
    }

    /// The size of the write that waits for eviction, if one does.
    pub(in crate::resp) fn bytes_awaiting_eviction(&self) -> Option<usize> {
        self.reason().filter(|reason| *reason == Reason::KeyEviction)?;
        Some(back_pressure::write_bytes(&self.state, self.pending.as_ref()?.as_unchecked()?))
    }

    /// When the processor must advance, even if it is not woken.
    pub(in crate::resp) fn wakes_at(&self) -> Option<Instant> {
        let deadline =
            if let Activity::Waiting(wait) = &self.activity { wait.deadline } else { None };
        deadline.into_iter().chain(self.monitor_due_at()).min()
    }
}
