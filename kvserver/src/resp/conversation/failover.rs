//! A conversation's part in a change of the named master: it announces the change, hands out no job
//! meanwhile, and hangs up on a client that should look for another node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{CommandError, Group};
use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{Bytes, Message};

use super::habits::{is_of_python, resubscribes_unasked};
use super::in_flight::Sent;
use super::input::Input;
use super::node_wait::{Awaited, NodeWait};
use super::subscribing::is_subscription;
use super::{Conversation, Next};
use crate::error::ExecuteError;
use crate::resp::commands::context::Command;
use crate::resp::commands::sentinel;
use crate::resp::event_queue::SentinelEvent;
use crate::resp::server_state::announcer::PATIENCE;
use crate::resp::server_state::subscriptions::Topic;

/// For how long an outgoing master hands out no job. Redisson asks for the master once a second, and then closes
/// its connections without reading them.
const JOBS_WITHHELD: Duration = Duration::from_millis(1500);

/// For how long it begins no write of go-redis. That closes its connections at the announcement, and sends the
/// unanswered commands again.
const WRITES_WITHHELD: Duration = Duration::from_millis(400);

/// A message on this channel makes StackExchange.Redis ask all nodes for their roles.
const DOT_NET_CHANNEL: &[u8] = b"__Booksleeve_MasterChanged";

impl Conversation {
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
            && subscriber.names(Topic::Channel).contains(DOT_NET_CHANNEL)
        {
            messages.push((Message::new(DOT_NET_CHANNEL.into(), "*".as_bytes().into()), None));
        }
        messages
    }

    /// Whether a blocked client is disconnected, because this node stops and has a successor. One that comes back
    /// has no other address, and stays.
    pub(super) fn must_wait_elsewhere(&self) -> bool {
        let master = &self.front.master;
        master.has_handed_over()
            && master.ousted_at().is_some_and(|at| self.state.client.connected <= at)
            && self.habits.may_repeat_burst()
    }

    /// Until when a blocked command takes nothing.
    pub(super) fn jobs_withheld_until(&self, now: Instant) -> Option<Instant> {
        Some(self.front.master.ousted_at()? + JOBS_WITHHELD).filter(|until| now < *until)
    }

    /// Until when the first write of a burst waits, in case its client leaves.
    pub(super) fn writes_withheld_until(&self) -> Option<Instant> {
        let ousted_at = self.habits.resends_at_switch.then(|| self.front.master.ousted_at())??;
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

    /// Whether the connection is closed in place of the reply `error`.
    pub(super) fn hangs_up_at(&self, error: &ExecuteError, sent: &Sent) -> bool {
        let subscribes = matches!(self.held, Some(Input::Unchecked(it, _)) if is_subscription(it));
        match (error, sent) {
            (_, Sent::Users(_)) if subscribes && self.would_stay_deaf() => true,
            // The workers of job queues connect again after a hang-up, but many of them exit at an error.
            (ExecuteError::Stopped, Sent::Attempt(_)) => true,
            (ExecuteError::NoLeader { .. } | ExecuteError::Stopped, _) => self.may_send_away(),
            (ExecuteError::UnknownResult { .. }, _) => {
                self.may_send_away()
                    && (self.habits.exits_at_errors
                        || !self.front.is_fit(&self.front.store.status()))
            }
            _ => false,
        }
    }

    /// Whether the connection is closed behind the reply `error`. redis-py repeats a command at the same node, and
    /// asks the Sentinels only when its pool finds a connection closed.
    pub(super) fn hangs_up_after(&self, error: &ExecuteError) -> bool {
        matches!(error, ExecuteError::NoLeader { .. })
            && self.front.master.may_have_referred(self.front.started)
            && self.habits.may_repeat_burst()
            && is_of_python(&self.state.client.details().lib_name)
    }

    /// What follows when all commands that have arrived are answered.
    pub(super) fn on_idle(&mut self) -> Next {
        self.precedence.on_idle();
        let offset = self.parser.next_begins();
        let expects_more = self.state.transaction.is_some()
            || offset < self.parser.fed()
            || self.rejected.as_ref().is_some_and(|rejected| rejected.covers(offset));
        self.state.is_closing |= !expects_more && self.habits.on_idle() && self.closes_after_burst;
        if self.state.is_closing { Next::Close } else { Next::NeedsInput }
    }

    /// Whether a hang-up serves the client better than an error. One that has not come by a Sentinel comes back
    /// to a node that is no longer named, and gets the error then.
    pub(super) fn may_send_away(&self) -> bool {
        let client = &self.state.client;
        let may_follow_sentinel = self.front.master.may_have_referred(client.connected)
            && self.habits.reconnects(&client.details().lib_name);
        self.habits.may_repeat_burst() && (may_follow_sentinel || self.habits.exits_at_errors)
    }

    /// Ends the held command of a subscriber, for which the node could not catch up.
    pub(super) fn fail_subscription(&mut self, error: CommandError) {
        if self.may_send_away() || self.would_stay_deaf() {
            self.held = None;
            self.close_subscriber();
        } else {
            self.reject_held(error);
        }
    }

    /// Whether the client may ignore the error of a subscription, and a hang-up does it no harm.
    fn would_stay_deaf(&self) -> bool {
        let client = &self.state.client;
        let ignores_error =
            client.is_at_sentinel() || resubscribes_unasked(&client.details().lib_name);
        ignores_error && self.habits.may_repeat_burst()
    }
}
