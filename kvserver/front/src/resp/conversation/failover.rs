//! A conversation's part in a change of the named master: it announces the change, hands out no job
//! meanwhile, and hangs up on a client that should look for another node.
//!
//! **The rule for a node without a leader** holds for a client of which nothing is known:
//! 1. A command gets the error that says whether it was executed. A subscription gets none, but waits.
//! 2. If the client may find a better node, its connection is then closed, since most clients look for one only then.
//! 3. No connection is closed while the client could repeat a write that may have been executed.
//!
//! Some [libraries](crate::resp::libraries) get the hang-up in place of the error. A gateway has no better node to offer: it
//! closes no connection, and lets a blocked command wait on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Flag, Group};
use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{Bytes, Message};

use super::in_flight::Sent;
use super::input::Input;
use super::node_wait::{Awaited, NodeWait};
use super::subscribing::is_subscription;
use super::{Conversation, Next};
use crate::error::ExecuteError;
use crate::mistake::NodeMistake;
use crate::resp::commands::context::Command;
use crate::resp::commands::context::Handler;
use crate::resp::commands::sentinel;
use crate::resp::event_queue::SentinelEvent;
use crate::resp::libraries::{Need, ROLE_CHANGE_CHANNEL, is_write_of_worker, names_key_of_worker};
use crate::resp::server_state::announcer::PATIENCE;
use crate::resp::server_state::subscriptions::Topic;

/// For how long an outgoing master hands out no job. Redisson asks for the master once a second, and then closes
/// its connections without reading them.
const JOBS_WITHHELD: Duration = Duration::from_millis(1500);

/// For how long it begins no write of a client with [`Need::WritesWithheldAtSwitch`].
const WRITES_WITHHELD: Duration = Duration::from_millis(400);

impl Conversation {
    /// Takes the client's next command. Returns whether that is the first write of its burst.
    pub(super) fn note_signs(&mut self, command: &Command, arguments: &[Bytes]) -> bool {
        let signs = &mut self.signs;
        // A Sentinel client checks the role before it uses a connection.
        let checks_role =
            !signs.has_used_data && arguments.len() == 1 && matches!(command.name, "role" | "info");
        signs.follows_master |= checks_role || command.group == Group::Sentinel;
        signs.has_used_data |= matches!(command.handler, Handler::Data(_));
        signs.exits_at_errors |= names_key_of_worker(command, arguments);

        self.burst.on_command(command, || {
            let is_of_worker = is_write_of_worker(command, arguments);
            signs.exits_at_errors |= is_of_worker;
            is_of_worker
        })
    }

    /// The messages that tell this client of `event`, each with the pattern that it matches.
    pub(in crate::resp) fn announcements(
        &self,
        event: SentinelEvent,
    ) -> Vec<(Message, Option<Bytes>)> {
        let client = &self.state.client;
        let Some((subscriber, channel)) =
            self.state.subscriber.as_ref().zip(sentinel::channel_of(event, client))
        else {
            return Vec::new();
        };
        let by_name = subscriber.names(Topic::Channel).contains(channel).then_some(None);
        let patterns = subscriber.names(Topic::Pattern).iter();
        let matching = patterns.filter(|pattern| Pattern::new(pattern).compare(channel).0);

        let mut messages = Vec::new();
        for pattern in by_name.into_iter().chain(matching.map(Some)) {
            for payload in sentinel::texts_of(event, &self.front, client).unwrap_or_default() {
                messages.push((Message::new(channel.into(), payload), pattern.cloned()));
            }
        }
        if matches!(event, SentinelEvent::Switch { .. })
            && subscriber.names(Topic::Channel).contains(ROLE_CHANGE_CHANNEL)
        {
            messages.push((Message::new(ROLE_CHANGE_CHANNEL.into(), "*".as_bytes().into()), None));
        }
        messages
    }

    /// Whether a blocked client is disconnected, because this node stops and has a successor. One that comes back
    /// has no other address, and stays.
    pub(super) fn must_wait_elsewhere(&self) -> bool {
        let master = &self.front.master;
        master.has_handed_over()
            && master.ousted_at().is_some_and(|at| self.state.client.connected <= at)
            && self.burst.may_be_repeated()
    }

    /// Until when a blocked command takes nothing.
    pub(super) fn jobs_withheld_until(&self, now: Instant) -> Option<Instant> {
        Some(self.front.master.ousted_at()? + JOBS_WITHHELD).filter(|until| now < *until)
    }

    /// Until when the first write of a burst waits, in case its client leaves.
    pub(super) fn writes_withheld_until(&self) -> Option<Instant> {
        let ousted_at = self.state.resends_at_switch.then(|| self.front.master.ousted_at())??;
        Some(ousted_at + WRITES_WITHHELD).filter(|until| Instant::now() < *until)
    }

    /// Begins to wait for a new leader's choice of the master, if `command` needs it. Returns whether it does.
    pub(super) fn await_naming(&mut self, command: &Command, now: Instant) -> bool {
        let needs_naming = command.group == Group::Sentinel || self.tries_sentinel(command);
        let offset = Some(self.parser.begun());
        let must_wait =
            needs_naming && self.awaited_naming_at != offset && !self.is_naming_settled(now);
        if must_wait {
            self.awaited_naming_at = offset;
            self.node_wait = Some(NodeWait { awaited: Awaited::Naming, deadline: now + PATIENCE });
        }
        must_wait
    }

    pub(super) fn is_naming_settled(&self, now: Instant) -> bool {
        let client = (self.state.client.id, Arc::clone(&self.state.client).into());
        self.front.master.is_settled(&self.front.store.status(), client, now)
    }

    /// Whether the connection is closed at `command`. Lettuce tries the next Sentinel only if its handshake fails. No
    /// reply to the question for the address moves both redis-rb and Redisson on.
    pub(super) fn turns_away(&self, command: &Command) -> bool {
        self.tries_sentinel(command) && !self.front.is_fit(&self.front.store.status())
    }

    fn tries_sentinel(&self, command: &Command) -> bool {
        self.state.client.is_at_sentinel()
            && matches!(command.name, "hello" | "sentinel|get-master-addr-by-name")
    }

    /// Whether the connection is closed if the users cannot be read for the command that it holds.
    pub(super) fn hangs_up_without_users(&self) -> bool {
        matches!(self.held, Some(Input::Unchecked(it, _)) if is_subscription(it))
            && !NodeMistake::RefusesSubscriptions.is_made()
            && self.burst.may_be_repeated()
    }

    /// Whether the users are read again after `error`, because the command that waits for them waits without limit.
    pub(super) fn waits_for_users_after(&self, error: &ExecuteError) -> bool {
        let may_wait = |it: &Command| is_subscription(it) || it.has(Flag::Blocking);
        matches!(self.held, Some(Input::Unchecked(it, _)) if may_wait(it))
            && self.may_sleep
            && matches!(error, ExecuteError::NoLeader { .. })
            && self.waits_on_after(error)
    }

    /// Whether the connection is closed in place of the reply `error`.
    pub(super) fn hangs_up_at(&self, error: &ExecuteError, sent: &Sent) -> bool {
        match (error, sent) {
            // The workers of job queues connect again after a hang-up, but many of them exit at an error.
            (ExecuteError::Stopped, Sent::Attempt(_)) => true,
            (ExecuteError::NoLeader { .. } | ExecuteError::Stopped, _) => self.may_send_away(),
            (ExecuteError::UnknownResult { .. }, _) => {
                self.may_send_away()
                    && (self.signs.exits_at_errors
                        || !self.front.is_fit(&self.front.store.status()))
            }
            _ => false,
        }
    }

    /// Whether a blocked command waits on, although its attempt has failed with `error`.
    pub(super) fn waits_on_after(&self, error: &ExecuteError) -> bool {
        let is_outage = match (error, &self.blocked) {
            (ExecuteError::UnknownResult { .. }, Some(blocked)) => {
                blocked.call().is_redelivered(&self.front.store.settings())
            }
            _ => matches!(error, ExecuteError::NoLeader { .. } | ExecuteError::Busy),
        };
        is_outage && self.front.is_gateway && self.front.store.is_current()
    }

    /// Whether the connection is closed behind the reply `error`, so that its client asks the Sentinels again. It
    /// may have come back by itself to a node that they no longer name.
    pub(super) fn hangs_up_after(&self, error: &ExecuteError) -> bool {
        let master = &self.front.master;
        let may_find_better_node = || {
            self.state.client.needs(Need::HangUpInPlaceOfError)
                || (master.is_asked_for() && !self.front.is_fit(&self.front.store.status()))
        };
        matches!(error, ExecuteError::NoLeader { .. })
            && master.may_have_referred(self.front.started)
            && self.burst.may_be_repeated()
            && may_find_better_node()
    }

    /// What follows when all commands that have arrived are answered.
    pub(super) fn on_idle(&mut self) -> Next {
        self.precedence.on_idle();
        let offset = self.parser.next_begins();
        let expects_more = self.state.transaction.is_some()
            || offset < self.parser.fed()
            || self.rejected.as_ref().is_some_and(|rejected| rejected.covers(offset));
        self.state.is_closing |= !expects_more && self.burst.on_idle() && self.closes_after_burst;
        if self.state.is_closing { Next::Close } else { Next::NeedsInput }
    }

    /// Whether a hang-up serves the client better than an error. One that has not come by a Sentinel comes back
    /// to a node that is no longer named, and gets the error then.
    pub(super) fn may_send_away(&self) -> bool {
        let client = &self.state.client;
        let may_follow_sentinel = self.front.master.may_have_referred(client.connected)
            && (self.signs.follows_master || client.needs(Need::HangUpInPlaceOfError));
        !self.front.is_gateway
            && self.burst.may_be_repeated()
            && (may_follow_sentinel || self.signs.exits_at_errors)
    }

    /// Whether a subscriber that waits for this node should be disconnected, so that it tries another.
    pub(super) fn is_better_off_elsewhere(&self) -> bool {
        self.burst.may_be_repeated() && !self.front.is_fit(&self.front.store.status())
    }
}
