//! How a conversation passes messages to its subscriber, counts the receivers of its own messages, and
//! goes on once its node has caught up.

use std::time::Instant;

use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, Message};

use super::input::Input;
use super::{Conversation, subscribing};
use crate::error::ExecuteError;
use crate::resp::commands::context::Command;
use crate::resp::commands::pubsub;
use crate::resp::server_state::subscriptions::Topic;

impl Conversation {
    pub(in crate::resp) fn is_subscriber(&self) -> bool {
        self.state.subscriber.is_some()
    }

    /// Whether other threads have things for this client besides the store's answers and published messages.
    pub(in crate::resp) fn takes_pushes(&self) -> bool {
        let state = &self.state;
        state.tracker.is_some()
            || state.monitor.is_some()
            || state.late_reply.is_some()
            || state.client.redirected.has_any()
    }

    /// Says whether the client has left so many bytes unread that no more should be pushed to it.
    pub(in crate::resp) fn set_backlogged(&mut self, is_backlogged: bool) {
        self.state.is_backlogged = is_backlogged;
    }

    /// Ends the subscriptions and `MONITOR`, and closes the conversation once its request in flight is answered.
    pub(in crate::resp) fn close(&mut self) {
        self.state.subscriber = None;
        self.state.monitor = None;
        self.state.is_closing = true;
        self.subscribing.cancel_catch_up();
    }

    /// The reply to a `command` that publishes on `channel`. That takes from `work`, and counts for the
    /// time slice.
    pub(super) fn count_receivers(
        &mut self,
        command: &Command,
        channel: &[u8],
        work: &mut usize,
    ) -> u32 {
        let began = Instant::now();
        let receivers = pubsub::receivers(&self.front, command, channel, work);
        self.slice_time += began.elapsed();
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
        let out = if self.holds_messages() { self.subscribing.held_messages() } else { out };
        let mut writer = Writer { out, protocol: self.state.protocol };
        subscribing::write_envelope(&mut writer, message, pattern);
        if with_payload {
            writer.bulk(&message.payload);
        }
    }

    /// Whether messages must wait for replies that go first.
    pub(in crate::resp) fn holds_messages(&self) -> bool {
        self.is_waiting() || self.subscribing.withholds_replies
    }

    /// The bytes of the messages that wait for replies.
    pub(in crate::resp) fn held_message_bytes(&self) -> usize {
        self.subscribing.held_message_bytes()
    }

    /// Takes the result of an attempt to catch up for the command at `offset`.
    pub(in crate::resp) fn on_caught_up(
        &mut self,
        offset: u64,
        result: &Result<(), ExecuteError>,
        now: Instant,
    ) {
        if offset == self.parser.begun() && self.subscribing.end_attempt(result, now) {
            self.confirm_login();
            self.held = self.held.take().map(Input::unchecked);
        }
    }

    /// After a failed attempt to catch up, makes the next one, or else closes the connection.
    pub(super) fn continue_catch_up(&mut self, now: Instant) {
        let Some(has_waited_long) = self.subscribing.failed_attempt(now) else { return };
        if !self.may_sleep || (has_waited_long && self.is_better_off_elsewhere()) {
            self.held = None;
            self.close();
        } else {
            self.subscribing.begin_catch_up(&self.front, &self.state, &self.parser, now);
        }
    }
}
