//! Serves a pub/sub subscriber. It either gets every message, or its connection is closed. A client notices a
//! disconnection, but would never notice a missing message.

use std::collections::BTreeSet;
use std::{io, mem};

use oarlock_keyspace::{Bytes, Op};

use super::fan_out::Inbox;
use super::{Disposition, Driver};
use crate::resp::connection::ClientSocket;
use crate::resp::event_queue::{CatchUpResult, SentinelEvent};
use crate::resp::pipeline::StoreRequest;
use crate::resp::processor::sentinel_messages;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::subscriptions::{BACKLOG_BYTES_MAX, queue_bytes_max};

/// Publishers wait while their event loop's undelivered messages exceed the queue's size limit
/// divided by this number.
const HOLDING_DIVISOR: usize = 4;

impl Driver {
    /// Records that messages of `bytes` wait to be passed on. Returns the tokens of the publishers
    /// that may go on now.
    pub(in crate::resp) fn set_message_backlog(&mut self, bytes: usize) -> BTreeSet<u64> {
        let is_long = bytes > queue_bytes_max(&self.port.front.memory) / HOLDING_DIVISOR;
        let held = mem::take(&mut self.held_publishers).unwrap_or_default();
        if !is_long {
            return held;
        }
        self.held_publishers = Some(held);
        BTreeSet::new()
    }

    /// Whether `request` publishes a message, and must wait until the event loop has delivered its
    /// backlog of messages. Without this wait, a fast publisher would overflow the queue, and all
    /// subscribers would be disconnected.
    pub(super) fn hold_publisher(&mut self, token: u64, request: &StoreRequest) -> bool {
        let Some(held) = &mut self.held_publishers else { return false };
        let is_publish = |name: &Bytes| {
            name.eq_ignore_ascii_case(b"publish") || name.eq_ignore_ascii_case(b"spublish")
        };
        let publishes = request.ops.iter().any(
            |op| matches!(op, Op::Command { words, .. } if words.first().is_some_and(is_publish)),
        );
        if publishes {
            held.insert(token);
        }
        publishes
    }

    /// Lets a publisher go on that was held.
    pub(in crate::resp) fn on_released(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if socket.request.retry.is_none() {
            return Ok(Disposition::Keep);
        }
        self.make_progress(token, socket)
    }

    /// Sends messages to a subscriber.
    pub(in crate::resp) fn on_messages(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        inbox: &Inbox,
    ) -> io::Result<Disposition> {
        let has_room = inbox.iter().all(|(it, pattern)| {
            socket.push_message(it.message(), it.shared.as_ref(), pattern.as_ref())
        });
        self.after_messages(token, socket, has_room)
    }

    /// Tells a subscriber of an event of the Sentinels.
    pub(in crate::resp) fn on_announced(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        event: SentinelEvent,
    ) -> io::Result<Disposition> {
        let Some(processor) = socket.processor() else { return Ok(Disposition::Keep) };
        let messages = sentinel_messages(&self.port.front, &processor.state, event);
        let has_room =
            messages.iter().all(|(it, pattern)| socket.push_message(it, None, pattern.as_ref()));
        self.after_messages(token, socket, has_room)
    }

    /// Sends the messages that were appended, or closes a subscriber that had no room for all of them.
    fn after_messages(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        has_room: bool,
    ) -> io::Result<Disposition> {
        if !has_room {
            let why =
                format_args!("it has left more than {BACKLOG_BYTES_MAX} bytes of messages unread");
            self.port.front.stats.drops.record(DropReason::Gap, &socket.addr, why);
            return Ok(Disposition::Close);
        }
        self.make_progress(token, socket)
    }

    /// Closes the connection of a subscriber, because further messages may be missing.
    pub(in crate::resp) fn on_gap(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        why: &str,
    ) -> io::Result<Disposition> {
        let why = format_args!("it is a subscriber and may miss messages: {why}");
        self.port.front.stats.drops.record(DropReason::Gap, &socket.addr, why);
        socket.close_subscriber();
        self.make_progress(token, socket)
    }

    /// Lets a command go on that has waited for the node to catch up.
    pub(in crate::resp) fn on_caught_up(
        &mut self,
        socket: &mut ClientSocket,
        caught_up: &CatchUpResult,
    ) -> io::Result<Disposition> {
        if !socket.is_sleeping() {
            return Ok(Disposition::Keep);
        }
        socket.on_caught_up(caught_up, self.now);
        self.make_progress(caught_up.token, socket)
    }
}
