//! Tracks the leases on the elements that one connection has popped. The node
//! *confirms* a lease once the reply with the element has reached the client. If a lease is not
//! confirmed, the element returns to its key.
//!
//! A reply has arrived once TCP has acknowledged its last byte. With TLS, that is the last byte of the record in which
//! the reply ends, because the client cannot read any part of an incomplete record.
//!
//! Arrival is not quite enough. When Celery has received a job, it uses a second connection to
//! record the job as in progress, and it drops the job if the node has crashed by then. So a lease
//! is *held*, which means that it is not confirmed yet, until its client sends more input, or has
//! had enough time to record the job. Input that had already arrived when the reply was created is
//! not a reaction to it, and does not count.
//!
//! If a proxy sits between the node and the worker, the TCP acknowledgement comes from the proxy,
//! and does not show that the worker has the reply. So with [`Confirmation::NextCommand`], a lease
//! also *awaits* a command: new input that is read after the reply was acknowledged. A worker may
//! take hours to send one, so the node keeps extending the lease meanwhile.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Confirmation, Receipt};
use socket2::SockRef;

use crate::resp::stream::ClientStream;

/// A connection counts as failed if TCP acknowledges nothing for this long. This is half the time
/// after which the store lets a lease expire.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The longest time for which a lease is held after its reply has arrived.
pub(in crate::resp) const HOLD_MAX: Duration = Duration::from_secs(1);

/// If a connection has more held (not yet confirmable) leases than this, any input releases them
/// all, even input that was sent before the reply. A long pipeline of pops would otherwise use up
/// its Raft group's capacity for leases.
const HELD_MAX: usize = 256;

/// The interval at which a lease is extended while the node waits for the client's next command. It
/// is short enough that two extensions in a row may fail without the lease expiring.
const EXTEND_AFTER: Duration = Duration::from_millis(2500);

/// Marks an offset that is not known yet, for example because the reply waits behind a postponed
/// command.
const UNPLACED: u64 = u64::MAX;

/// A lease, with the offset at or before which its reply ends in the connection's output.
#[derive(Debug)]
struct Lease {
    receipt: Receipt,
    /// The offset in the plaintext of the replies.
    end: u64,
    /// The offset in the bytes that TCP acknowledges. With TLS it is [`UNPLACED`] until the reply
    /// is written.
    wire_end: u64,
    /// How many bytes of input had arrived when the reply was made. [`UNPLACED`] until then.
    earlier_input: u64,
    /// The lease is held, and so cannot be confirmed, until this time.
    held_until: Option<Instant>,
    awaited: Option<AwaitedCommand>,
}

/// The requirement that the client sends another command after it has received the reply.
#[derive(Debug)]
struct AwaitedCommand {
    /// If no command has arrived by this time, the element returns to its key.
    deadline: Option<Instant>,
}

/// The unconfirmed leases of one connection.
#[derive(Debug, Default)]
pub(in crate::resp) struct Unconfirmed {
    /// The leases, ordered by the offset of their replies. Those that are held form a suffix of the
    /// queue, and so do those that await a command. The binary searches below rely on this.
    leases: VecDeque<Lease>,
    /// When the leases that await a command are next extended.
    extend_at: Option<Instant>,
    /// Whether the other end has reset the connection without closing it first.
    is_reset: bool,
    /// Whether TLS is in use, so that offsets on the wire differ from offsets in the replies.
    pub(in crate::resp) is_encrypted: bool,
    /// The highest count of acknowledged bytes seen so far. A later query can report one byte less,
    /// because an unacknowledged FIN counts as a byte.
    acknowledged: u64,
    /// Since when the oldest reply has been under way without any byte being acknowledged.
    stalled_since: Option<Instant>,
    /// Whether the connection has ever had a lease, and so belongs to a queue worker.
    pub(in crate::resp) is_of_worker: bool,
}

impl Unconfirmed {
    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Adds the leases among `answers`, and holds them.
    pub(in crate::resp) fn add(&mut self, answers: &[Answer], now: Instant) {
        for answer in answers {
            let Answer::Leased(leased) = answer else { continue };
            let awaited = match leased.receipt.terms().unwrap_or_default().confirmation {
                Confirmation::NextCommand { timeout } => {
                    Some(AwaitedCommand { deadline: timeout.map(|it| now + it) })
                }
                // This lease would only need its reply to arrive, but earlier leases may have been
                // taken under another setting. Leases are confirmed in order, so this one must also
                // await a command if an earlier one does.
                Confirmation::Arrival => {
                    self.awaits_command().then_some(AwaitedCommand { deadline: None })
                }
            };
            if !self.awaits_command() {
                self.extend_at = awaited.as_ref().map(|_| now + EXTEND_AFTER);
            }
            self.leases.push_back(Lease {
                receipt: leased.receipt,
                end: UNPLACED,
                wire_end: UNPLACED,
                earlier_input: UNPLACED,
                held_until: Some(now + HOLD_MAX),
                awaited,
            });
            self.is_of_worker = true;
        }
    }

    /// Whether any lease awaits a command.
    fn awaits_command(&self) -> bool {
        self.leases.back().is_some_and(|it| it.awaited.is_some())
    }

    /// Whether there are leases, all their replies have arrived, and all of them await a command.
    pub(in crate::resp) fn awaits_only_command(&self) -> bool {
        let have_arrived = self.leases.back().is_some_and(|it| it.wire_end <= self.acknowledged);
        have_arrived && self.first_awaiting() == 0
    }

    /// The position of the first lease that awaits a command.
    fn first_awaiting(&self) -> usize {
        self.leases.partition_point(|it| it.awaited.is_none())
    }

    /// Records that the replies of all leases so far end at or before `offset`. `arrived_input`
    /// returns how many bytes of input have arrived by now, whether read or not.
    pub(in crate::resp) fn place(&mut self, offset: u64, arrived_input: impl FnOnce() -> u64) {
        if self.leases.back().is_none_or(|it| it.end != UNPLACED) {
            return;
        }
        let earlier_input = arrived_input();
        for lease in self.leases.iter_mut().rev().take_while(|it| it.end == UNPLACED) {
            lease.end = offset;
            lease.wire_end = if self.is_encrypted { UNPLACED } else { offset };
            lease.earlier_input = earlier_input;
        }
    }

    /// Records that the first `written` bytes of the replies lie within the first `wire_bytes` that
    /// the socket has accepted.
    pub(in crate::resp) fn locate(&mut self, written: u64, wire_bytes: u64) {
        if self.is_encrypted {
            let located = self.leases.partition_point(|it| it.wire_end != UNPLACED);
            let in_socket = self.leases.range_mut(located..).take_while(|it| it.end <= written);
            in_socket.for_each(|lease| lease.wire_end = wire_bytes);
        }
    }

    /// Whether any lease is held.
    ///
    /// A hold does not end as soon as its time has passed, but at the next check of the socket. If
    /// the node was paused, that check may find a TCP reset, and the node cannot tell whether the
    /// reset arrived before the hold ran out.
    pub(in crate::resp) fn is_held(&self) -> bool {
        self.first_held() < self.leases.len()
    }

    /// The position of the first lease that is held.
    fn first_held(&self) -> usize {
        self.leases.partition_point(|it| it.held_until.is_none())
    }

    /// Whether a hold has expired, so that the next check of the socket ends it.
    pub(in crate::resp) fn has_hold_run_out(&self, now: Instant) -> bool {
        self.leases.get(self.first_held()).is_some_and(|it| it.held_until <= Some(now))
    }

    pub(in crate::resp) fn end_holds(&mut self) {
        self.end_holds_while(|_| true);
    }

    fn end_holds_while(&mut self, is_over: impl Fn(&Lease) -> bool) {
        let first = self.first_held();
        for lease in self.leases.range_mut(first..).take_while(|it| is_over(it)) {
            lease.held_until = None;
        }
    }

    fn on_acknowledged(&mut self, acknowledged: u64) {
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
            self.stalled_since = None;
        }
    }

    /// Records that `received` bytes of input have been read, and `acknowledged` bytes of replies have
    /// arrived.
    pub(in crate::resp) fn on_input(&mut self, received: u64, acknowledged: u64) {
        self.on_acknowledged(acknowledged);
        let holds_many = self.leases.len() - self.first_held() > HELD_MAX;
        self.end_holds_while(|it| holds_many || it.earlier_input < received);

        let first = self.first_awaiting();
        let is_followed = |it: &Lease| it.wire_end <= acknowledged && it.earlier_input < received;
        for lease in self.leases.range_mut(first..).take_while(|it| is_followed(it)) {
            lease.awaited = None;
        }
    }

    /// Records a socket error, in order to detect a TCP reset.
    ///
    /// A program that closes a socket with unread input resets the connection (RFC 2525, section
    /// 2.17), and Linux reports that once, as `ECONNRESET`. A program can also reset a connection
    /// deliberately after it has read everything. The two cases are indistinguishable.
    ///
    /// A reset after an orderly shutdown is reported as `EPIPE`, and does not count: it may be
    /// merely the response to bytes that were sent too late.
    pub(in crate::resp) fn on_error(&mut self, error: &io::Error) {
        self.is_reset |= error.kind() == ErrorKind::ConnectionReset;
    }

    pub(in crate::resp) fn is_reset(&self) -> bool {
        self.is_reset
    }

    /// Whether a reply that is not completely written yet carries a job that is being redelivered
    /// after a TCP reset. Such a reply is written through `LastByteApart`, so that TCP acknowledges
    /// it promptly. `wire_bytes` is the number of bytes that the socket has accepted so far.
    pub(in crate::resp) fn needs_prompt_acknowledgement(&self, wire_bytes: u64) -> bool {
        let mut unwritten = self.leases.iter().rev().take_while(|it| it.wire_end > wire_bytes);
        unwritten.any(|it| it.receipt.terms().is_some_and(|terms| terms.follows_reset))
    }

    /// Returns the leases that must be extended now.
    pub(in crate::resp) fn due_for_extension(
        &mut self,
        now: Instant,
    ) -> impl Iterator<Item = Receipt> {
        let is_due = self.extend_at.is_some_and(|at| at <= now);
        if is_due {
            self.extend_at = Some(now + EXTEND_AFTER);
        }
        let first = if is_due { self.first_awaiting() } else { self.leases.len() };
        self.leases.range(first..).map(|it| it.receipt)
    }

    /// Removes the leases that have awaited a command for too long.
    pub(in crate::resp) fn take_overdue(&mut self, now: Instant) -> impl Iterator<Item = Receipt> {
        let is_overdue = |lease: &&Lease| {
            lease.awaited.as_ref().and_then(|it| it.deadline).is_some_and(|at| at <= now)
        };
        let first = self.first_awaiting();
        let overdue = self.leases.range(first..).take_while(is_overdue).count();
        self.leases.drain(first..first + overdue).map(|it| it.receipt)
    }

    /// Removes the leases that await a command.
    pub(in crate::resp) fn take_awaiting(&mut self) -> impl Iterator<Item = Receipt> {
        let first = self.first_awaiting();
        self.leases.drain(first..).map(|it| it.receipt)
    }

    /// Removes the leases whose replies lie within the first `acknowledged` bytes, unless they are
    /// held or await a command.
    pub(in crate::resp) fn take_arrived(
        &mut self,
        acknowledged: u64,
        now: Instant,
    ) -> impl Iterator<Item = Receipt> {
        self.on_acknowledged(acknowledged);
        let arrived = self.leases.partition_point(|it| it.wire_end <= self.acknowledged);
        let is_under_way = self.leases.get(arrived).is_some_and(|it| it.end != UNPLACED);
        self.stalled_since = is_under_way.then(|| self.stalled_since.unwrap_or(now));

        // For a reply that has not reached the client yet, restart the time for which its lease is
        // held. The client then gets the full `HOLD_MAX` after the arrival.
        let first_late = arrived.max(self.first_held());
        for lease in self.leases.range_mut(first_late..) {
            lease.held_until = Some(now + HOLD_MAX);
        }
        self.end_holds_while(|it| it.held_until <= Some(now));
        let confirmed = arrived.min(self.first_held()).min(self.first_awaiting());
        self.leases.drain(..confirmed).map(|it| it.receipt)
    }

    /// Removes the leases whose replies do not lie within the first `len` bytes of replies.
    pub(in crate::resp) fn take_beyond(&mut self, len: u64) -> impl Iterator<Item = Receipt> {
        let kept = self.leases.partition_point(|it| it.end <= len);
        self.leases.drain(kept..).map(|it| it.receipt)
    }

    /// Whether a reply has been under way for [`STALL_MAX`], in which no byte was acknowledged.
    pub(in crate::resp) fn is_stalled(&self, now: Instant) -> bool {
        !self.is_empty() && self.stalled_since.is_some_and(|since| now >= since + STALL_MAX)
    }
}

/// Writes the last byte of each buffer separately, so that it travels in its own TCP segment.
///
/// TCP delays the acknowledgement of a single segment, and a reset does not supply the missing
/// acknowledgement. But Linux acknowledges two short segments as soon as the application has read
/// them (`tcp_cleanup_rbuf`). So a client that has read the whole buffer has acknowledged all of
/// it, or all except the last byte.
pub(in crate::resp) struct LastByteApart<'a>(pub(in crate::resp) &'a ClientStream);

impl Write for LastByteApart<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match bytes {
            // `MSG_EOR` keeps the last byte out of a segment that is still queued.
            [most @ .., _] if !most.is_empty() => {
                SockRef::from(self.0).send_with_flags(most, libc::MSG_EOR | libc::MSG_NOSIGNAL)
            }
            _ => self.0.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The receipts of the leases among `answers`.
pub(in crate::resp) fn receipts_in(answers: &[Answer]) -> impl Iterator<Item = Receipt> {
    answers.iter().filter_map(|answer| match answer {
        Answer::Leased(leased) => Some(leased.receipt),
        _ => None,
    })
}

/// How many of the bytes that were `written` to `stream` the other machine has acknowledged.
///
/// Linux's `SIOCOUTQ` tells how far the last written byte is ahead of the last acknowledged one, also
/// after a reset. An unacknowledged FIN counts as one more byte. On a system that lacks the call, all
/// written bytes count as acknowledged.
///
/// A write to a Unix socket puts the bytes into the client's receive queue, which is all that a TCP acknowledgement
/// proves. `SIOCOUTQ` must not be used there: it reports the kernel's memory for the unread bytes, not their number.
#[expect(unsafe_code, reason = "neither rustix nor socket2 has this call")]
pub(in crate::resp) fn acknowledged_bytes(stream: &ClientStream, written: u64) -> u64 {
    if stream.is_unix() {
        return written;
    }
    let mut outstanding: libc::c_int = 0;
    // SAFETY: the descriptor is open while `stream` is borrowed. `SIOCOUTQ`, which has the number of
    // `TIOCOUTQ`, writes one `int` through the pointer, or nothing if it fails.
    unsafe { libc::ioctl(stream.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut outstanding) };
    written.saturating_sub(outstanding.unsigned_abs().into())
}

#[cfg(test)]
mod tests {
    use oarlock_keyspace::{Batch, Database, Keyspace, Level, Op, Protocol, execute_in_batch};

    use super::*;

    #[test]
    fn the_hold_of_a_background_reply_begins_at_its_arrival() {
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(Level::HIGHEST);
        let ops: [Op; 2] = ["RPUSH jobs 1", "BLPOP jobs 0"].map(|line| {
            let words = line.split(' ').map(Into::into).collect();
            Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
        });
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(2, false);
        let answers =
            execute_in_batch(Database::writing(&mut keyspace, 1, None), &ops, Some(&batch));

        let began = Instant::now();
        let mut unconfirmed = Unconfirmed::default();
        unconfirmed.add(&answers, began);
        unconfirmed.place(20, || 0);
        let looks =
            [(0, 1200), (20, 1220), (20, 2100), (20, 2300)].map(|(acknowledged, millis)| {
                unconfirmed
                    .take_arrived(acknowledged, began + Duration::from_millis(millis))
                    .count()
            });
        assert_eq!(looks, [0, 0, 0, 1]);
    }
}
