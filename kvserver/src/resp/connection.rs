//! One client's non-blocking socket: its reads and writes, its deadline, and the readiness that the
//! event loop has to wait for next.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;
use socket2::{SockRef, TcpKeepalive};

use super::batch::closed_loop::ClosedLoopDetector;
use super::conversation::{Conversation, Next};
use super::event_queue::poller::Interest;
use super::pipeline::StoreRequest;
use super::server_state::{FrontEnd, is_retried_by_clients};
use crate::error::ExecuteError;

/// Once all replies are sent, the reply buffer shrinks to this capacity.
const OUT_BYTES_KEPT: usize = 64 << 10;

/// A client that reads no replies restarts its write time-out each time it sends this many bytes.
const PROGRESS_BYTES: usize = 16 << 10;

/// While a client waits for the store, reading pauses at about this many unparsed bytes.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// The same limit while a client reads no replies. Some clients send a whole pipeline before they
/// read the first reply, and would deadlock if the node stopped reading.
const READ_AHEAD_BYTES_WHILE_BLOCKED: usize = 64 << 20;

/// TCP keep-alive probes begin after this idle time, so that the node notices a vanished client.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(300);

/// A lingering connection is closed once the client has been silent for this long. The time allows
/// for lost packets on a slow network.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The parts of one pipeline arrive less than this apart. A sender may hold back the second part
/// until the first is acknowledged (Nagle's algorithm), and a delayed acknowledgement takes 40 ms.
const PIPELINE_GAP: Duration = Duration::from_millis(50);

/// The phases of a connection, in their order.
pub(super) enum Phase {
    /// No byte has arrived, so the protocol is unknown. If the connection `is_over_limit` of
    /// clients, it has a deadline for its first byte.
    Detecting { is_over_limit: bool },
    /// The connection belongs to a Redis client.
    Active(Box<Conversation>),
    /// The last reply has been sent. Further input is read and discarded, at most `until` this
    /// time. Closing a socket with unread input resets it, which could destroy the last reply and
    /// break a client that is still sending.
    Lingering { until: Instant },
}

/// The point at which the node stops reading from a connection that it is about to close.
#[derive(Clone, Copy, Debug)]
struct InputCutoff {
    /// The number of bytes that are still to be read.
    bytes_left: usize,
    /// Whether input, a request or a reply was pending when the cutoff was set.
    was_busy: bool,
}

/// The values under which a connection is currently entered in the event loop's data structures.
#[derive(Default)]
pub(super) struct Registration {
    /// In the poller.
    pub(super) interest: Interest,
    /// In the set of deadlines.
    pub(super) deadline: Option<Instant>,
    /// In the account of the clients' memory.
    pub(super) bytes: usize,
}

/// One connection.
pub(super) struct ClientSocket {
    /// Declared before `stream`, so that it is dropped first: the client leaves `CLIENT LIST`
    /// before it can see its connection close.
    pub(super) phase: Phase,
    pub(super) stream: TcpStream,
    pub(super) registered: Registration,
    /// When the protocol detection, the write time-out or the lingering ends.
    pub(super) deadline: Option<Instant>,
    pub(super) closed_loop: ClosedLoopDetector,
    /// The commands that the last request had no room or time for. They go to the store again once
    /// the client has taken the replies so far.
    pub(super) retry: Option<StoreRequest>,
    /// Whether the connection yielded to others while it still had commands to execute.
    pub(super) has_yielded: bool,
    pub(super) input: InputState,
    out: ReplyBuffer,
}

/// The state of the receiving direction.
#[derive(Default)]
pub(super) struct InputState {
    /// Whether the client has closed its side, or the cutoff has been reached.
    pub(super) has_ended: bool,
    cutoff: Option<InputCutoff>,
    /// When bytes last arrived or reading last resumed, whichever was later.
    silent_since: Option<Instant>,
    /// The bytes received towards [`PROGRESS_BYTES`] while the client read no replies.
    bytes_while_blocked: usize,
}

/// Replies, of which the first `sent` bytes have been written to the socket.
#[derive(Default)]
struct ReplyBuffer {
    bytes: Vec<u8>,
    sent: usize,
}

impl ClientSocket {
    /// A new connection, which must send its first byte by `deadline` if it has one.
    pub(super) fn new(
        stream: TcpStream,
        is_over_limit: bool,
        deadline: Option<Instant>,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
        SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;

        let interest = Interest { read: true, write: false };
        Ok(Self {
            phase: Phase::Detecting { is_over_limit },
            stream,
            registered: Registration { interest, ..Registration::default() },
            deadline,
            closed_loop: ClosedLoopDetector::default(),
            retry: None,
            has_yielded: false,
            input: InputState::default(),
            out: ReplyBuffer::default(),
        })
    }

    /// Reads into `buffer`, but not past the cutoff. Returns the number of bytes: 0 at the end of
    /// the input, and `None` if no bytes are available now. An error means that the client is gone.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let allowed = self.input.cutoff.map_or(usize::MAX, |cutoff| cutoff.bytes_left);
        let room = buffer.len().min(allowed);
        match (&self.stream).read(&mut buffer[..room]) {
            Ok(0) => {
                self.input.has_ended = true;
                Ok(Some(0))
            }
            Ok(len) => {
                if let Some(cutoff) = &mut self.input.cutoff {
                    cutoff.bytes_left -= len;
                    self.input.has_ended = cutoff.bytes_left == 0;
                }
                Ok(Some(len))
            }
            Err(error) if is_transient(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Executes the commands received so far. Returns `None` unless the connection is active.
    pub(super) fn advance(&mut self, now: Instant) -> Option<Next> {
        let Phase::Active(conversation) = &mut self.phase else { return None };
        Some(conversation.advance(now, &mut self.out.bytes))
    }

    /// Turns the store's answers into replies. Returns the commands that must go to the store
    /// again, because the request had no room or time for them.
    pub(super) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        now: Instant,
    ) -> Option<StoreRequest> {
        let Phase::Active(conversation) = &mut self.phase else { return None };
        let retry = conversation.answer(result, took, &mut self.out.bytes);

        // After an error that clients retry, the rest of the pipeline is rejected too. If the
        // client has been silent for a while, its pipeline is complete, and its next command is a
        // reaction to the error. Otherwise more of the pipeline may be about to arrive.
        if result.is_err_and(is_retried_by_clients) {
            let unread = unread_bytes(&self.stream);
            let was_reading = unread == 0 && self.registered.interest.read;
            let last_arrival = match self.input.silent_since {
                Some(since) if was_reading && now.duration_since(since) >= PIPELINE_GAP => since,
                _ => now,
            };
            conversation.extend_rejection(unread, last_arrival, now);
        }
        retry
    }

    /// Passes received bytes to the conversation, if the connection is active.
    pub(super) fn feed(&mut self, bytes: &[u8], front: &FrontEnd, now: Instant) {
        let is_blocked = self.has_replies();
        let Phase::Active(conversation) = &mut self.phase else { return };
        let is_rejecting = conversation.is_rejecting(now);
        conversation.feed(bytes);
        self.input.silent_since = Some(now);
        if is_rejecting {
            conversation.extend_rejection(unread_bytes(&self.stream), now, now);
        }

        // A client that keeps sending gets more time to read its replies: it may read them only
        // after it has sent its whole pipeline.
        let received = &mut self.input.bytes_while_blocked;
        *received = if is_blocked { *received + bytes.len() } else { 0 };
        if *received >= PROGRESS_BYTES {
            *received = 0;
            self.deadline = Some(now + front.options.write_timeout);
        }
    }

    /// Queues an encoded reply on a connection that has no conversation.
    pub(super) fn push_reply(&mut self, reply: &[u8]) {
        self.out.bytes.extend_from_slice(reply);
    }

    /// The memory that is held for this client, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        let Phase::Active(conversation) = &self.phase else { return self.out.bytes.len() };
        self.out.bytes.len() + conversation.kept_bytes()
    }

    /// Whether replies are waiting to be written to the socket.
    pub(super) fn has_replies(&self) -> bool {
        self.out.sent < self.out.bytes.len()
    }

    /// Writes as much of the replies as the socket accepts, and starts the write time-out if some
    /// remain. An error means that the client is gone.
    pub(super) fn write(&mut self, front: &FrontEnd, now: Instant) -> io::Result<()> {
        while self.has_replies() {
            match (&self.stream).write(&self.out.bytes[self.out.sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => {
                    self.out.sent += len;
                    self.deadline = None;
                    front.stats.bytes_out.fetch_add(len as u64, Ordering::Relaxed);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.deadline.get_or_insert(now + front.options.write_timeout);
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }

        self.out.bytes.clear();
        self.out.bytes.shrink_to(OUT_BYTES_KEPT);
        self.out.sent = 0;
        Ok(())
    }

    /// Limits reading to the bytes that have arrived by now. An earlier cutoff stays in force.
    pub(super) fn cut_off_input(&mut self) {
        let unread = usize::try_from(unread_bytes(&self.stream)).unwrap_or(usize::MAX);
        let is_waiting = self.conversation().is_some_and(Conversation::is_waiting);
        let is_busy = unread > 0 || is_waiting || self.has_replies();

        let mut cutoff = InputCutoff { bytes_left: unread, was_busy: is_busy };
        if let Some(earlier) = self.input.cutoff {
            cutoff.bytes_left = cutoff.bytes_left.min(earlier.bytes_left);
            cutoff.was_busy |= earlier.was_busy;
        }
        self.input.cutoff = Some(cutoff);
        self.input.has_ended |= cutoff.bytes_left == 0;
    }

    /// Whether the cutoff has been reached on a busy connection, whose client may still be sending.
    pub(super) fn was_cut_off_while_busy(&self) -> bool {
        matches!(self.input.cutoff, Some(InputCutoff { bytes_left: 0, was_busy: true }))
    }

    /// Whether the connection is active, and its client has given the password if one is required.
    pub(super) fn is_authenticated(&self) -> bool {
        self.conversation().is_some_and(Conversation::is_authenticated)
    }

    fn conversation(&self) -> Option<&Conversation> {
        match &self.phase {
            Phase::Active(conversation) => Some(conversation),
            _ => None,
        }
    }

    /// Closes the sending direction, and waits at most `timeout` for the client to close its own.
    pub(super) fn linger(&mut self, now: Instant, timeout: Duration) -> io::Result<()> {
        self.phase = Phase::Lingering { until: now + timeout };
        self.stream.shutdown(Shutdown::Write)?;
        self.input.cutoff = None;
        self.input.has_ended = false;
        self.extend_linger(now);
        Ok(())
    }

    /// Postpones the closing of a lingering connection, because its client has sent more bytes.
    pub(super) fn extend_linger(&mut self, now: Instant) {
        if let Phase::Lingering { until } = self.phase {
            self.deadline = Some(until.min(now + SILENCE_MAX));
        }
    }

    /// Records that the poller waits for `interest` from now on.
    pub(super) fn register_interest(&mut self, interest: Interest, now: Instant) {
        // The time during which the socket was not read does not count as the client's silence.
        if interest.read && !self.registered.interest.read {
            self.input.silent_since = Some(now);
        }
        self.registered.interest = interest;
    }

    /// The readiness that the connection needs in order to make progress.
    pub(super) fn wanted_interest(&self) -> Interest {
        // A connection that has yielded asks for writability, which gives it its next turn at once.
        let write = self.has_replies() || self.has_yielded;

        let may_read = match &self.phase {
            Phase::Active(conversation) if write || conversation.is_waiting() => {
                let is_blocked = self.has_replies() && conversation.is_authenticated();
                let limit =
                    if is_blocked { READ_AHEAD_BYTES_WHILE_BLOCKED } else { READ_AHEAD_BYTES };
                conversation.unread_bytes() < limit
            }
            _ => true,
        };
        Interest { read: may_read && !self.input.has_ended, write }
    }
}

/// The number of bytes in the socket's receive buffer.
fn unread_bytes(stream: &TcpStream) -> u64 {
    rustix::io::ioctl_fionread(stream).unwrap_or(0)
}

/// Whether the failed call should be repeated when the socket is ready.
pub(super) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
