//! A conversation's part in publish and subscribe.
//!
//! A node may lag behind the leader. So it *catches up* before it changes a client's subscriptions: a
//! new subscriber then gets no old message, and one that leaves has got all earlier ones. It also does
//! so before it answers a subscriber's `PING`, whose reply so proves that no message is missing.

use std::mem;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{Arguments, CommandError};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, Message};

use super::Conversation;
use super::pending::{CatchUp, Input};
use crate::error::ExecuteError;
use crate::resp::commands::context::{Command, Handler, Queued};
use crate::resp::commands::pubsub;
use crate::resp::commands::table::COMMANDS;
use crate::resp::event_queue::CatchUpResult;
use crate::resp::server_state::error_reply;
use crate::resp::server_state::subscriptions::{COUNTING_WORK_MAX, Topic};

/// A command fails if its node has not caught up after this long. The wait for a leader is shorter.
const CATCH_UP_MAX: Duration = Duration::from_millis(2500);

impl Conversation {
    pub(in crate::resp) fn is_subscriber(&self) -> bool {
        self.state.subscriber.is_some()
    }

    /// Ends the subscriptions, and closes the conversation once its request in flight is answered.
    pub(in crate::resp) fn close_subscriber(&mut self) {
        self.state.subscriber = None;
        self.state.is_closing = true;
        self.subscribing.catch_up = None;
    }

    /// The reply to a `command` that publishes on `channel`. The time counts for the client's turn.
    pub(super) fn count_receivers(&mut self, command: &Command, channel: &[u8]) -> u32 {
        let began = Instant::now();
        let mut work = COUNTING_WORK_MAX;
        let receivers = pubsub::receivers(&self.front, command, channel, &mut work);
        self.turn_time += began.elapsed();
        receivers
    }

    /// Whether the client still subscribes to `pattern`, or else to the channel of `message`.
    pub(in crate::resp) fn subscribes_to(
        &self,
        message: &Message,
        pattern: Option<&Bytes>,
    ) -> bool {
        let (topic, name) = match pattern {
            Some(pattern) => (Topic::Pattern, pattern),
            None => (Topic::of_channel(message.is_sharded), &message.channel),
        };
        self.state.subscriber.as_ref().is_some_and(|it| it.names(topic).contains(name))
    }

    /// Appends a message that has matched a subscription, by `pattern` or else by its channel. Unless
    /// it is `with_payload`, the caller must append that.
    pub(in crate::resp) fn push_message(
        &mut self,
        message: &Message,
        pattern: Option<&Bytes>,
        with_payload: bool,
        out: &mut Vec<u8>,
    ) {
        let out = if self.is_waiting() { &mut self.subscribing.held_messages } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        if let Some(pattern) = pattern {
            writer.push(4);
            writer.bulk(b"pmessage");
            writer.bulk(pattern);
        } else {
            writer.push(3);
            writer.bulk(if message.is_sharded { b"smessage" } else { b"message" });
        }
        writer.bulk(&message.channel);
        if with_payload {
            writer.bulk(&message.payload);
        }
    }

    /// The bytes of the messages that wait for the replies to a request.
    pub(in crate::resp) fn held_message_bytes(&self) -> usize {
        self.subscribing.held_messages.len()
    }

    /// Appends the messages that have waited for the last replies.
    pub(super) fn release_messages(&mut self, out: &mut Vec<u8>) {
        if !self.subscribing.held_messages.is_empty() {
            out.extend(mem::take(&mut self.subscribing.held_messages));
        }
    }

    /// Fails if the client is in the subscribed mode, and that forbids `command`.
    pub(super) fn check_subscribed_mode(&self, command: &Command) -> Result<(), CommandError> {
        let name = command.name;
        if !self.state.is_in_subscribed_mode()
            || is_subscription(command)
            || matches!(name, "ping" | "quit" | "reset")
        {
            return Ok(());
        }
        Err(CommandError::new(format!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context"
        )))
    }

    /// Whether the node must catch up before it executes the local `command`, which was parsed last.
    pub(super) fn must_catch_up(&self, command: &Command) -> bool {
        let is_needed = match (&self.state.transaction, command.handler) {
            (Some(transaction), Handler::Exec) => transaction.commands.iter().any(|queued| {
                matches!(queued, Queued::Local(id, _) if is_subscription(&COMMANDS.rows()[usize::from(*id)]))
            }),
            (Some(_), _) => false,
            (None, _) => is_subscription(command) || (self.is_subscriber() && command.name == "ping"),
        };
        is_needed
            && self.parser.next_begins() > self.subscribing.caught_up_to
            && self.state.client.handle.is_some()
    }

    /// Holds a command until the node has caught up.
    pub(super) fn catch_up(
        &mut self,
        command: &'static Command,
        arguments: Arguments,
        now: Instant,
    ) {
        let handle = self.state.client.handle.clone().expect("only a socket's client catches up");
        let offset = self.parser.begun();
        self.held = Some(Input::Local(command, arguments));
        self.subscribing.catch_up =
            Some(CatchUp { deadline: now + CATCH_UP_MAX, fed: self.parser.fed() });

        self.front.store.catch_up(Box::new(move |result| {
            let caught_up = CatchUpResult { token: handle.token, offset, result };
            // If the event loop has ended, so has the connection.
            let _ = handle.events.push(|events| events.published.caught_up.push(caught_up));
        }));
    }

    /// Takes the result for the command at `offset`, unless that has failed meanwhile.
    pub(in crate::resp) fn on_caught_up(&mut self, offset: u64, result: &Result<(), ExecuteError>) {
        let is_awaited = offset == self.parser.begun();
        let Some(catch_up) = self.subscribing.catch_up.take_if(|_| is_awaited) else { return };
        match result {
            Ok(()) => self.subscribing.caught_up_to = catch_up.fed,
            Err(error) => self.reject_held(error_reply(error)),
        }
    }

    /// Fails the held command if the node has taken too long to catch up.
    pub(super) fn check_catch_up(&mut self, now: Instant) {
        if self.subscribing.catch_up.take_if(|catch_up| catch_up.deadline <= now).is_some() {
            let message = "this node is behind the leader; nothing was done. Send it again in a \
                           second, or use another node";
            self.reject_held(CommandError::with_code("TRYAGAIN", message));
        }
    }

    fn reject_held(&mut self, error: CommandError) {
        if let Some(Input::Local(command, _)) = self.held {
            self.held = Some(Input::Rejected { command: Some(command), error, closes: false });
        }
    }
}

fn is_subscription(command: &Command) -> bool {
    matches!(command.handler, Handler::Subscription(_))
}
