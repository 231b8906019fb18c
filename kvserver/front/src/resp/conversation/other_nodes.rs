//! How a conversation waits for the other nodes.
//!
//! A command about all clients waits for a survey before it is executed. The reply to a change of
//! subscriptions waits until that change is announced, so that every later `PUBLISH` counts by it.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use oarlock_keyspace::commands::{Args, Arguments};

use super::Conversation;
use super::input::Input;
use super::node_wait::{Awaited, NodeWait};
use super::subscribing::is_subscription;
use crate::resp::commands::context::{Command, Handler, Queued};
use crate::resp::commands::table::COMMANDS;
use crate::resp::server_state::announcer::PATIENCE;
use crate::resp::server_state::awaited::BARRIER_MAX;
use crate::resp::server_state::kills::KILL_WAIT_MAX;
use crate::resp::server_state::question::Question;

/// A wait for an announcement ends early when the replies and messages behind it exceed this length.
const HELD_BYTES_MAX: usize = 1 << 20;

impl Conversation {
    /// Begins the survey that `command` needs, unless it has had one. Returns whether it must wait.
    pub(super) fn begin_survey(&mut self, command: &Command, arguments: &Arguments) -> bool {
        if self.state.survey.is_some() {
            return false;
        }
        let questions = self.questions_of(command, arguments);
        if questions.is_empty() || self.front.other_node_count() == 0 {
            return false;
        }

        let survey = self.front.surveys.begin(questions, self.waker());
        self.node_wait = Some(NodeWait { awaited: Awaited::Survey, deadline: survey.deadline });
        self.state.survey = Some(survey);
        true
    }

    /// Executes a change of subscriptions outside `MULTI`, and withholds its reply.
    pub(super) fn change_subscriptions(
        &mut self,
        command: &'static Command,
        arguments: &Arguments,
    ) {
        let mut withheld = mem::take(self.subscribing.held_messages());
        self.run_local(command, arguments, &mut withheld);
        *self.subscribing.held_messages() = withheld;
        self.subscribing.withholds_replies = true;
    }

    /// Whether the withheld replies must go before `input` is handled. Changes of subscriptions that have
    /// arrived together share one wait.
    pub(super) fn must_announce_before(&self, input: Option<&Input>) -> bool {
        let joins = |command: &Command| {
            is_subscription(command)
                && !self.subscribing.must_catch_up(command, &self.state, &self.parser)
                && self.subscribing.held_message_bytes() < HELD_BYTES_MAX / 2
        };
        self.subscribing.withholds_replies
            && !matches!(input, Some(Input::Local(command, _)) if joins(command))
    }

    /// Begins to wait until the other nodes know this node's subscriptions. `input` follows.
    pub(super) fn await_announcement(&mut self, input: Option<Input>, now: Instant) {
        self.held = input.map(Input::unchecked);
        let awaited = Awaited::Announcement(self.front.subscriptions.announcer.version());
        self.node_wait = Some(NodeWait { awaited, deadline: now + PATIENCE });
    }

    /// Lets `command` wait. It is admitted afterwards.
    pub(super) fn hold_until(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        awaited: Awaited,
        deadline: Instant,
    ) {
        self.held = Some(Input::Unchecked(command, arguments));
        self.node_wait = Some(NodeWait { awaited, deadline });
    }

    /// Begins to wait until the waiters of all nodes have gone before `command`.
    pub(super) fn await_waiters(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        now: Instant,
    ) {
        self.hold_until(command, arguments, Awaited::Waiters, now + BARRIER_MAX);
        self.precedence.begin_barrier(&self.front, self.waker());
    }

    /// Begins to wait for the end of the clients that the last command has killed.
    pub(super) fn await_kills(&mut self, now: Instant) {
        if self.state.awaited_kills.is_some() && self.node_wait.is_none() {
            self.node_wait =
                Some(NodeWait { awaited: Awaited::Kills, deadline: now + KILL_WAIT_MAX });
        }
    }

    /// Ends the wait for the other nodes, if it is over.
    pub(super) fn continue_node_wait(&mut self, now: Instant, out: &mut Vec<u8>) {
        let is_long_wait = self
            .node_wait
            .is_some_and(|it| matches!(it.awaited, Awaited::Departure | Awaited::Unpause));
        self.state.is_closing |= is_long_wait && !self.may_sleep;

        let is_over = |NodeWait { awaited, deadline }| match awaited {
            _ if deadline <= now || self.subscribing.held_message_bytes() > HELD_BYTES_MAX => true,
            Awaited::Survey => self.state.survey.as_ref().is_none_or(|it| it.is_complete()),
            Awaited::Naming => self.is_naming_settled(now),
            Awaited::Departure => false,
            Awaited::Kills => {
                self.state.awaited_kills.as_ref().is_none_or(|it| it.strong_count() == 0)
            }
            Awaited::Fence(_) => self.fences.outcome().is_some(),
            Awaited::Unpause => match &self.held {
                Some(Input::Unchecked(command, arguments)) => {
                    self.pause_before(command, arguments).is_none()
                }
                _ => true,
            },
            Awaited::Eviction => match &self.held {
                Some(Input::Unchecked(command, arguments)) => {
                    self.back_pressure_before(command, arguments).is_none()
                }
                _ => true,
            },
            Awaited::Waiters => self.precedence.has_passed_barrier(),
            Awaited::Announcement(version) => {
                let client = (self.state.client.id, self.waker());
                self.front.subscriptions.announcer.is_known(version, client)
            }
        };
        if self.state.is_closing || self.node_wait.is_some_and(is_over) {
            self.end_node_wait(out);
        }
        if self.held.is_none() {
            self.state.survey = None;
            self.fences.demand = None;
        }
    }

    /// Stops waiting for the other nodes, and appends the replies that were withheld for them.
    pub(super) fn end_node_wait(&mut self, out: &mut Vec<u8>) {
        match self.node_wait.take().map(|wait| wait.awaited) {
            Some(Awaited::Waiters) => self.precedence.end_barrier(),
            Some(Awaited::Kills) => self.state.awaited_kills = None,
            Some(Awaited::Fence(place)) => self.end_fence(place),
            Some(Awaited::Unpause | Awaited::Eviction) => {
                self.state.client.update(|details| details.is_postponed = false);
            }
            _ => {}
        }
        if mem::take(&mut self.subscribing.withholds_replies) {
            self.subscribing.release_messages(out);
        }
    }

    /// A command with wrong arguments has no question, and gets its error when it is executed.
    fn questions_of(&self, command: &Command, arguments: &Arguments) -> BTreeSet<Question> {
        let question_of = |command: &Command, arguments: &Arguments| {
            let Handler::Survey(ask, _) = command.handler else { return None };
            let question = ask(&self.front, &self.state.client, Args::new(command, arguments));
            question.ok().filter(|it| !it.is_only_about(&self.front.clients))
        };
        // The transaction may yet fail, so its survey must have no effect.
        let rehearsal_of = |queued: &Queued| {
            let Queued::Local(id, arguments) = queued else { return None };
            question_of(&COMMANDS.rows()[usize::from(*id)], arguments).map(Question::rehearsal)
        };
        match (&self.state.transaction, command.handler) {
            (None, _) => question_of(command, arguments).into_iter().collect(),
            (Some(it), Handler::Exec) => it.commands.iter().filter_map(rehearsal_of).collect(),
            (Some(_), _) => BTreeSet::new(),
        }
    }

    pub(super) fn waker(&self) -> Waker {
        Arc::clone(&self.state.client).into()
    }
}
