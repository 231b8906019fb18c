//! What a client gets from a node that has no leader, or that stops being the Sentinels' master.
//!
//! These rules apply to a client of which nothing is known:
//! 1. A command gets the error that says whether it was executed. A subscription gets no error, but waits.
//! 2. If the client may be able to find a better node, its connection is closed after the error.
//!    Most clients look for another node only after a disconnection.
//! 3. No connection is closed while the client could repeat a write that may have been executed.
//!
//! Some [libraries](crate::resp::libraries) are disconnected in place of the error. If the clients have
//! [no other address](crate::resp::server_state::role::Role::has_alternatives), no connection is closed, and a blocked
//! command waits through the outage.

use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Group, WaitingCall};
use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{Bytes, Message};

use super::burst::Burst;
use crate::error::ExecuteError;
use crate::resp::commands::context::{ClientState, Command, Handler};
use crate::resp::commands::sentinel;
use crate::resp::event_queue::SentinelEvent;
use crate::resp::libraries::{Need, ROLE_CHANGE_CHANNEL, is_write_of_worker, names_key_of_worker};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::subscriptions::Topic;

/// For how long a node that is being replaced as the Sentinel master lets no blocked client pop a
/// job. Redisson asks for the master once per second, and then closes its old connections without
/// reading them, so a job that was sent there could be lost.
const JOBS_WITHHELD: Duration = Duration::from_millis(1500);

/// For how long an outgoing master delays the writes of a client with [`Need::WritesWithheldAtSwitch`].
const WRITES_WITHHELD: Duration = Duration::from_millis(400);

/// What the rules know about one connection.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, not a state")]
pub(super) struct Failover {
    pub(super) burst: Burst,
    /// Whether the client has sent a command that is typical of Sentinel clients.
    follows_master: bool,
    /// Whether it has used a key that is typical of a job queue whose workers exit after an error reply.
    exits_at_errors: bool,
    has_used_data: bool,
    /// Whether the connection is closed once the current burst has all its replies.
    closes_after_burst: bool,
}

impl Failover {
    /// Takes the client's next command. Returns whether that is the first write of its burst.
    pub(super) fn on_command(&mut self, command: &Command, arguments: &[Bytes]) -> bool {
        // A Sentinel client checks the role before it uses a connection.
        let checks_role =
            !self.has_used_data && arguments.len() == 1 && matches!(command.name, "role" | "info");
        self.follows_master |= checks_role || command.group == Group::Sentinel;
        self.has_used_data |= matches!(command.handler, Handler::Data(_));
        self.exits_at_errors |= names_key_of_worker(command, arguments);
        self.burst.on_command(command, || {
            let is_of_worker = is_write_of_worker(command, arguments);
            self.exits_at_errors |= is_of_worker;
            is_of_worker
        })
    }

    /// Whether the connection is closed in place of the reply `error`. `is_attempt` is true for a blocking command.
    pub(super) fn disconnects_at(
        &self,
        error: &ExecuteError,
        is_attempt: bool,
        front: &FrontEnd,
        client: &Client,
    ) -> bool {
        match error {
            // The workers of job queues reconnect after a disconnection, but many of them exit at an error.
            ExecuteError::Stopped if is_attempt => true,
            ExecuteError::NoLeader { .. } | ExecuteError::Stopped => {
                self.prefers_disconnection(front, client)
            }
            ExecuteError::UnknownResult { .. } => {
                self.prefers_disconnection(front, client)
                    && (self.exits_at_errors || !is_fit(front))
            }
            _ => false,
        }
    }

    /// Whether the client should be disconnected instead of getting an error. That helps Sentinel
    /// clients and queue workers that exit on errors, provided that they can safely repeat their
    /// commands.
    ///
    /// A client that is mistaken for a Sentinel client reconnects to the same node. That node is no
    /// longer reported as the master by then, so the client gets the error on its new connection.
    pub(super) fn prefers_disconnection(&self, front: &FrontEnd, client: &Client) -> bool {
        let may_follow_sentinel = front.master.may_have_referred(client.connected)
            && (self.follows_master || client.needs(Need::HangUpInPlaceOfError));
        front.role.has_alternatives()
            && self.burst.may_be_repeated()
            && (may_follow_sentinel || self.exits_at_errors)
    }

    /// Records that the client gets `error` as its reply. If the error says that there is no
    /// leader, a possible Sentinel client is disconnected afterwards, provided that it can safely
    /// repeat its commands. That way it asks the Sentinels for the master again. This is needed
    /// because it may have reconnected, without asking, to a node that is no longer the master.
    pub(super) fn on_error_reply(
        &mut self,
        error: &ExecuteError,
        front: &FrontEnd,
        client: &Client,
    ) {
        let may_use_sentinels = || {
            client.needs(Need::HangUpInPlaceOfError)
                || (front.master.may_be_asked_for(client.connected) && !is_fit(front))
        };
        self.closes_after_burst |= matches!(error, ExecuteError::NoLeader { .. })
            && front.master.may_have_referred(front.started)
            && self.burst.may_be_repeated()
            && may_use_sentinels();
    }

    /// Records that all commands which have arrived are answered. Returns whether the connection is
    /// closed now.
    pub(super) fn on_idle(&mut self) -> bool {
        self.burst.on_idle() && self.closes_after_burst
    }

    /// Whether a blocked client should be disconnected, because this node is shutting down and
    /// another node has become the Sentinel master. A client that has connected after the switch
    /// evidently knows no other address, so it stays.
    pub(super) fn must_block_elsewhere(&self, front: &FrontEnd, client: &Client) -> bool {
        front.master.has_handed_over()
            && front.master.ousted_at().is_some_and(|at| client.connected <= at)
            && self.burst.may_be_repeated()
    }

    /// Whether a client whose subscription is waiting for this node should be disconnected, so that
    /// it tries another node.
    pub(super) fn may_find_better_node(&self, front: &FrontEnd) -> bool {
        self.burst.may_be_repeated() && !is_fit(front)
    }
}

fn is_fit(front: &FrontEnd) -> bool {
    front.is_fit(&front.store.status())
}

/// Whether a command is retried after `error` instead of failing. This applies to commands without
/// a time limit, if the client has no other address to try. `blocked` is the blocking command, if
/// the failed request was one of its attempts.
pub(super) fn waits_through(
    error: &ExecuteError,
    blocked: Option<&WaitingCall>,
    front: &FrontEnd,
) -> bool {
    let may_repeat = match (error, blocked) {
        (ExecuteError::UnknownResult { .. }, Some(call)) => {
            call.is_redelivered(&front.store.settings())
        }
        _ => matches!(error, ExecuteError::NoLeader { .. } | ExecuteError::Busy),
    };
    may_repeat && !front.role.has_alternatives() && front.store.is_current()
}

/// Until when blocked commands must not pop elements. This applies just after this node was
/// replaced as the Sentinel master, when clients may close their connections without reading the
/// replies.
pub(super) fn jobs_withheld_until(front: &FrontEnd, now: Instant) -> Option<Instant> {
    Some(front.master.ousted_at()? + JOBS_WITHHELD).filter(|until| now < *until)
}

/// Until when the first write of a burst (see `Burst::on_command`) is delayed, because this node
/// was just replaced as the Sentinel master. This applies only to clients that resend unanswered
/// commands at a switch.
pub(super) fn writes_withheld_until(front: &FrontEnd, state: &ClientState) -> Option<Instant> {
    let ousted_at = state.resends_at_switch.then(|| front.master.ousted_at())??;
    Some(ousted_at + WRITES_WITHHELD).filter(|until| Instant::now() < *until)
}

/// Whether the reply to `command` depends on which master the leader names.
pub(super) fn needs_naming(state: &ClientState, command: &Command) -> bool {
    command.group == Group::Sentinel || tries_sentinel(state, command)
}

/// Whether the current Raft leader has chosen the Sentinel master. If not, the client is woken when
/// that may have changed.
pub(super) fn is_naming_settled(front: &FrontEnd, state: &ClientState, now: Instant) -> bool {
    front.master.is_settled(&front.store.status(), (state.client.id, state.waker()), now)
}

/// Whether to close the connection instead of replying to `command`, because this node cannot name
/// a working master. Closing makes the client try the next Sentinel.
///
/// Two commands are affected. One is `HELLO`, because Lettuce moves on only if its handshake fails.
/// The other is `SENTINEL GET-MASTER-ADDR-BY-NAME`, because there is no reply to it that makes both
/// redis-rb and Redisson move on.
pub(super) fn closes_sentinel_connection(
    front: &FrontEnd,
    state: &ClientState,
    command: &Command,
) -> bool {
    tries_sentinel(state, command) && !is_fit(front)
}

fn tries_sentinel(state: &ClientState, command: &Command) -> bool {
    state.client.is_at_sentinel()
        && matches!(command.name, "hello" | "sentinel|get-master-addr-by-name")
}

/// The messages that tell a client of `event`, each with the pattern that it matches.
pub(in crate::resp) fn sentinel_messages(
    front: &FrontEnd,
    state: &ClientState,
    event: SentinelEvent,
) -> Vec<(Message, Option<Bytes>)> {
    let channel = sentinel::channel_of(event, &state.client);
    let Some((subscriber, channel)) = state.subscriber.as_ref().zip(channel) else {
        return Vec::new();
    };

    let by_name = subscriber.names(Topic::Channel).contains(channel).then_some(None);
    let patterns = subscriber.names(Topic::Pattern).iter();
    let matching = patterns.filter(|pattern| Pattern::new(pattern).compare(channel).0);
    let mut messages = Vec::new();
    for pattern in by_name.into_iter().chain(matching.map(Some)) {
        for payload in sentinel::texts_of(event, front, &state.client).unwrap_or_default() {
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
