//! Decides whether a client has received the reply to its pop, and so whether the popped element stays removed.
//!
//! The store keeps a popped element under a lease. This module ends each lease:
//!
//! - It *confirms* the lease once the client's TCP stack has acknowledged the reply, and a short
//!   waiting time (the *hold*) has passed.
//! - It *hands the element back* if the connection fails or stalls before that acknowledgement, or
//!   is reset during the hold. Such a reset suggests that the client was killed with the reply
//!   unread in its socket.
//! - It *extends* a lease that waits for the worker's next command (see below). No other lease is extended.
//!
//! The kernel has no event for a TCP acknowledgement. So a connection with an open lease is polled every 20 ms, and at
//! each of its other events.
//!
//! Some libraries end every connection with a reset, even after they have read everything. A job would then be
//! redelivered for ever. So a job is redelivered after a reset at most once: the store marks it, and a second reset
//! confirms it.
//!
//! Depending on a setting, a lease is confirmed only when the worker sends its next command. Until
//! then, the element is handed back however its connection ends, because a proxy closes the
//! connection of a vanished worker normally. Once the reply has been acknowledged, polling twice
//! per second is enough to extend such a lease.

use std::collections::BTreeSet;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use oarlock_keyspace::LeaseUpdate::{Ack, Extend, Nack, Reset};
use oarlock_keyspace::{Answer, Receipt};
use socket2::SockRef;

use super::lease_updates::LeaseUpdates;
use crate::error::ExecuteError;
use crate::mistake::NodeMistake;
use crate::resp::connection::ClientSocket;
use crate::resp::connection::unconfirmed::{
    HOLD_MAX, Unconfirmed, acknowledged_bytes, receipts_in,
};
use crate::resp::stream::ClientStream;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);
const LOOK_INTERVAL_AWAITING: Duration = Duration::from_millis(500);

/// The leases of one event loop.
#[derive(Default)]
pub(in crate::resp) struct Leases {
    /// The leases whose outcome is known, on their way to the store.
    pub(in crate::resp) updates: LeaseUpdates,
    /// The tokens of the connections that have had unconfirmed leases since all were last polled.
    watched: BTreeSet<u64>,
    closed: Vec<ClosedConnection>,
    /// Set while any connection is watched or closed.
    next_look: Option<Instant>,
    /// Like `watched` and `next_look`, for the connections that only await a command.
    awaiting: BTreeSet<u64>,
    next_look_at_awaiting: Option<Instant>,
}

/// A connection that has left the event loop. Its socket stays open while replies are under way.
struct ClosedConnection {
    stream: ClientStream,
    wire_bytes: u64,
    unconfirmed: Unconfirmed,
}

impl Leases {
    /// Acks, nacks or extends a connection's leases. Returns false if the connection has stalled, or is reset.
    pub(in crate::resp) fn update_leases_of(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        now: Instant,
    ) -> bool {
        if socket.unconfirmed.is_empty() {
            return true;
        }

        // A reset may have arrived during the hold without the event loop having seen it yet.
        if socket.unconfirmed.has_hold_run_out(now)
            && let Ok(Some(error)) = socket.stream.take_error()
        {
            socket.unconfirmed.on_error(&error);
            if socket.unconfirmed.is_reset() {
                return false;
            }
        }

        // Errors may take the place of an evicted client's replies.
        if socket.is_evicted() {
            let unwritten = socket.unconfirmed.take_beyond(socket.written_bytes);
            self.updates.add(unwritten, Nack, now);
        }
        let acknowledged = acknowledged_bytes(&socket.stream, socket.wire_bytes);
        self.updates.add(socket.unconfirmed.take_overdue(now), Nack, now);
        self.updates.add(socket.unconfirmed.take_arrived(acknowledged, now), Ack, now);
        self.updates.add(socket.unconfirmed.due_for_extension(now), Extend, now);

        if socket.unconfirmed.awaits_only_command() {
            self.awaiting.insert(token);
            self.next_look_at_awaiting.get_or_insert(now + LOOK_INTERVAL_AWAITING);
        } else if !socket.unconfirmed.is_empty() {
            self.watched.insert(token);
            self.next_look.get_or_insert(now + LOOK_INTERVAL);
        }
        !socket.unconfirmed.is_stalled(now)
    }

    /// Handles the result for a connection that is gone, or for a request with lease updates.
    pub(in crate::resp) fn on_answers_without_connection(
        &mut self,
        token: u64,
        result: Result<&[Answer], &ExecuteError>,
        now: Instant,
    ) {
        let is_executed = result.is_ok_and(|answers| !answers.iter().any(Answer::is_postponed));
        self.updates.on_result(token, is_executed, now);
        self.updates.add(receipts_in(result.unwrap_or_default()), Nack, now);
    }

    /// Closes a connection. For the client that happens at once, even if replies are under way.
    pub(in crate::resp) fn close(&mut self, mut socket: ClientSocket, now: Instant) {
        // Check for a reset before sending the TLS close notification, because that notification
        // may itself provoke a reset.
        if !socket.unconfirmed.is_empty()
            && let Ok(Some(error)) = socket.stream.take_error()
        {
            socket.unconfirmed.on_error(&error);
        }
        socket.end_tls();
        if socket.unconfirmed.is_empty() {
            return;
        }

        let was_active = socket.input.silent_since.is_some_and(|since| now < since + HOLD_MAX);
        let ClientSocket { phase, stream, written_bytes, wire_bytes, mut unconfirmed, .. } = socket;
        drop(phase);
        let may_be_unread = unconfirmed.is_reset() && unconfirmed.is_held();
        unconfirmed.end_holds();
        if may_be_unread && !NodeMistake::ConfirmsAtReset.is_made() {
            // One byte may be unacknowledged although the client has read it: see `LastByteApart`.
            let arrived_bytes = wire_bytes.min(acknowledged_bytes(&stream, wire_bytes) + 1);
            self.on_reset(unconfirmed.take_arrived(arrived_bytes, now), now);
            // Only a recently active client may have read a reply that it has not acknowledged. An
            // idle connection may have been dead for a long time, in which case the reply itself
            // has caused the reset. The client may or may not have read such a reply, so its lease is never confirmed.
            if was_active {
                self.updates.add(unconfirmed.take_arrived(wire_bytes, now), Reset, now);
            }
            self.updates.add(unconfirmed.take_beyond(0), Nack, now);
        }
        self.updates.add(unconfirmed.take_awaiting(), Nack, now);
        self.updates.add(unconfirmed.take_beyond(written_bytes), Nack, now);

        let mut closed = ClosedConnection { stream, wire_bytes, unconfirmed };
        if closed.update(&mut self.updates, now) {
            // This fails only for a broken connection, which the next look finds.
            let _ = closed.stream.shutdown(Shutdown::Write);
            self.closed.push(closed);
            self.next_look.get_or_insert(now + LOOK_INTERVAL);
        }
    }

    /// Ends the leases whose replies had `arrived` when their connection was reset. After a
    /// first reset, the element returns to its key. If it has already been redelivered after a
    /// reset, the lease is confirmed.
    fn on_reset(&mut self, arrived: impl Iterator<Item = Receipt>, now: Instant) {
        for receipt in arrived {
            let follows_reset = receipt.terms().is_some_and(|terms| terms.follows_reset);
            let update = if follows_reset { Ack } else { Reset };
            self.updates.add(std::iter::once(receipt), update, now);
        }
    }

    /// If polling is due, polls the closed connections, and returns the tokens of the open ones that must be polled.
    pub(in crate::resp) fn take_due(&mut self, now: Instant) -> BTreeSet<u64> {
        let mut due = BTreeSet::new();
        if self.next_look.is_some_and(|at| at <= now) {
            self.closed.retain_mut(|closed| closed.update(&mut self.updates, now));
            self.next_look = (!self.closed.is_empty()).then(|| now + LOOK_INTERVAL);
            due.append(&mut self.watched);
        }
        if self.next_look_at_awaiting.take_if(|at| *at <= now).is_some() {
            due.append(&mut self.awaiting);
        }
        due
    }

    /// When the next look is due, or the next request with lease updates.
    pub(in crate::resp) fn deadline(&self) -> Option<Instant> {
        let deadlines = [self.next_look, self.next_look_at_awaiting, self.updates.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Whether the store knows the outcome of all leases to closed connections.
    pub(in crate::resp) fn are_ended(&self) -> bool {
        self.closed.is_empty() && self.updates.is_empty()
    }
}

impl ClosedConnection {
    /// Ends the leases that it can. Returns whether a reply is still under way.
    fn update(&mut self, updates: &mut LeaseUpdates, now: Instant) -> bool {
        // Check for the end of the connection before reading the acknowledged bytes. If it has
        // ended normally, the count that is read afterwards includes everything.
        let has_ended = self.stream.peer_addr().is_err();
        let acknowledged = acknowledged_bytes(&self.stream, self.wire_bytes);
        updates.add(self.unconfirmed.take_arrived(acknowledged, now), Ack, now);

        if has_ended || self.unconfirmed.is_stalled(now) {
            // Closing then resets the connection, so the replies cannot arrive later after all.
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
            updates.add(self.unconfirmed.take_beyond(0), Nack, now);
        }
        !self.unconfirmed.is_empty()
    }
}
