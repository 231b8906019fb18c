//! The deliveries to one connection that are not confirmed yet.
//!
//! A reply has arrived once TCP has acknowledged its last byte. With TLS that is the last byte of the
//! record in which the reply ends, since the client can read no part of a record before it is whole.
//!
//! Celery notes a job that has arrived on a second connection, and drops it if the node has died by
//! then. So a delivery is *held* until its client sends more, or has had the time for such a note.

use std::collections::VecDeque;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Receipt};

/// A connection that acknowledges nothing for this long has failed. That is half the time after
/// which the store returns a delivery by itself.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The longest time for which a delivery is held.
pub(in crate::resp) const HOLD_MAX: Duration = Duration::from_secs(1);

/// The end of a reply that waits behind a postponed command, and so has no place yet.
const UNPLACED: u64 = u64::MAX;

/// A delivery, with two offsets from the beginning of the connection by which its reply has ended.
#[derive(Debug)]
struct Delivery {
    receipt: Receipt,
    /// In the bytes of the replies.
    end: u64,
    /// In the bytes that TCP acknowledges. With TLS it is [`UNPLACED`] until the reply is written.
    wire_end: u64,
}

/// The unconfirmed deliveries of one connection.
#[derive(Debug, Default)]
pub(in crate::resp) struct Unconfirmed {
    /// Their offsets ascend.
    deliveries: VecDeque<Delivery>,
    /// Whether the bytes that TCP acknowledges are others than those of the replies.
    pub(in crate::resp) is_encrypted: bool,
    /// How many bytes were acknowledged at the last look.
    acknowledged: u64,
    /// Since when the oldest reply has been under way without any byte being acknowledged.
    stalled_since: Option<Instant>,
    /// No delivery is confirmed before this time.
    held_until: Option<Instant>,
    /// Whether the connection has ever had a delivery.
    pub(in crate::resp) is_of_worker: bool,
}

impl Unconfirmed {
    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// Adds the deliveries among `answers`.
    pub(in crate::resp) fn add(&mut self, answers: &[Answer]) {
        let unplaced = |receipt| Delivery { receipt, end: UNPLACED, wire_end: UNPLACED };
        self.deliveries.extend(receipts_in(answers).map(unplaced));
    }

    /// Records that the replies of all deliveries so far lie before `offset`.
    pub(in crate::resp) fn place(&mut self, offset: u64) {
        for delivery in self.deliveries.iter_mut().rev().take_while(|it| it.end == UNPLACED) {
            delivery.end = offset;
            delivery.wire_end = if self.is_encrypted { UNPLACED } else { offset };
        }
    }

    /// Records that the first `written` bytes of the replies lie within the first `wire_bytes` that
    /// the socket has accepted.
    pub(in crate::resp) fn locate(&mut self, written: u64, wire_bytes: u64) {
        if self.is_encrypted {
            let located = self.deliveries.partition_point(|it| it.wire_end != UNPLACED);
            let in_socket = self.deliveries.range_mut(located..).take_while(|it| it.end <= written);
            in_socket.for_each(|delivery| delivery.wire_end = wire_bytes);
        }
    }

    /// Holds the deliveries, if there are any. A hold that has begun is not prolonged.
    pub(in crate::resp) fn hold(&mut self, now: Instant) {
        if !self.is_empty() {
            self.is_of_worker = true;
            self.held_until.get_or_insert(now + HOLD_MAX);
        }
    }

    pub(in crate::resp) fn end_hold(&mut self) {
        self.held_until = None;
    }

    /// Removes the deliveries whose replies lie within the first `acknowledged` bytes, unless they are
    /// held.
    pub(in crate::resp) fn take_arrived(
        &mut self,
        acknowledged: u64,
        now: Instant,
    ) -> impl Iterator<Item = Receipt> {
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
            self.stalled_since = None;
        }

        let arrived = self.deliveries.partition_point(|it| it.wire_end <= acknowledged);
        let is_under_way = self.deliveries.get(arrived).is_some_and(|it| it.end != UNPLACED);
        self.stalled_since = is_under_way.then(|| self.stalled_since.unwrap_or(now));

        self.held_until.take_if(|until| *until <= now);
        let confirmed = if self.held_until.is_some() { 0 } else { arrived };
        self.deliveries.drain(..confirmed).map(|it| it.receipt)
    }

    /// Removes the deliveries whose replies do not lie within the first `len` bytes of replies.
    pub(in crate::resp) fn take_beyond(&mut self, len: u64) -> impl Iterator<Item = Receipt> {
        let kept = self.deliveries.partition_point(|it| it.end <= len);
        self.deliveries.drain(kept..).map(|it| it.receipt)
    }

    /// Whether a reply has been under way for [`STALL_MAX`], in which no byte was acknowledged.
    pub(in crate::resp) fn is_stalled(&self, now: Instant) -> bool {
        !self.is_empty() && self.stalled_since.is_some_and(|since| now >= since + STALL_MAX)
    }
}

/// The receipts of the deliveries among `answers`.
pub(in crate::resp) fn receipts_in(answers: &[Answer]) -> impl Iterator<Item = Receipt> {
    answers.iter().filter_map(|answer| match answer {
        Answer::Delivered(delivered) => Some(delivered.receipt),
        _ => None,
    })
}

/// How many of the bytes that were `written` to `stream` the other machine has acknowledged.
///
/// Linux's `SIOCOUTQ` tells how far the last written byte is ahead of the last acknowledged one, also
/// after a reset. An unacknowledged FIN counts as one more byte. On a system that lacks the call, all
/// written bytes count as acknowledged.
#[expect(unsafe_code, reason = "neither rustix nor socket2 has this call")]
pub(in crate::resp) fn acknowledged_bytes(stream: &TcpStream, written: u64) -> u64 {
    let mut outstanding: libc::c_int = 0;
    // SAFETY: the descriptor is open while `stream` is borrowed. `SIOCOUTQ`, which has the number of
    // `TIOCOUTQ`, writes one `int` through the pointer, or nothing if it fails.
    unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut outstanding) };
    written.saturating_sub(outstanding.unsigned_abs().into())
}
