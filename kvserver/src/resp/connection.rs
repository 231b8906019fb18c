//! One client's socket, which is never waited for: bytes in, bytes out, and what the event loop is to wait for next.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;
use socket2::{SockRef, TcpKeepalive};

use super::batch::ClosedLoopDetector;
use super::conversation::{Conversation, Next};
use super::event_queue::Interest;
use super::pipeline::StoreRequest;
use super::server_state::{FrontEnd, is_repeated};
use crate::error::ExecuteError;

/// A buffer for replies that has grown past this is given back, in bytes.
const OUT_BYTES_KEPT: usize = 64 << 10;

/// A client that takes no replies, and sends so many bytes within the write time-out, is still at work.
const A_LOT: usize = 16 << 10;

/// So many bytes, about, are read of a client that waits for answers.
const READ_AHEAD: usize = 64 << 10;

/// The same of a client that takes no replies: some send all their commands before they read the first reply, and go on
/// only if the commands are read.
const READ_AHEAD_STUCK: usize = 64 << 20;

/// An idle connection is probed after this long, so that a client that is gone is noticed.
const IDLE_BEFORE_PROBE: Duration = Duration::from_secs(300);

/// A connection that this node ends stays open while the client sends something this often: lost packets take their time
/// over a slow network.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The rest of a pipeline comes sooner than this: a system may hold it back until the first part is acknowledged, which
/// others take 40 ms for.
const PIPELINE_GAP: Duration = Duration::from_millis(50);

/// Where a connection is in its life.
pub(super) enum Stage {
    /// Nothing has come. If there are too many clients, the connection has a deadline to show what it is.
    Undecided { crowded: bool },
    /// It is a client's.
    Talking(Box<Conversation>),
    /// The last reply is sent. What the client still sends is read and dropped until then: closing with unread bytes would
    /// take back the last reply, and break a client that is still sending.
    Leaving { until: Instant },
}

/// The connection is to end, though the client may go on.
#[derive(Clone, Copy, Debug)]
struct LastInput {
    /// So many bytes are still to be read.
    left: usize,
    /// Something was under way when that was decided.
    was_busy: bool,
}

/// What the event loop has noted of a connection.
#[derive(Default)]
pub(super) struct Noted {
    pub(super) interest: Interest,
    pub(super) deadline: Option<Instant>,
    /// See [`ClientMemory`](super::event_loop::ClientMemory).
    pub(super) bytes: usize,
}

/// One connection.
pub(super) struct ClientSocket {
    /// Before the socket, so that a client is off the list before its connection is seen to end.
    pub(super) stage: Stage,
    pub(super) stream: TcpStream,
    /// Nothing more will come, or be read.
    pub(super) ended: bool,
    last_input: Option<LastInput>,
    /// Since when nothing comes, though it would be read.
    silent_since: Option<Instant>,
    /// When the connection ends if the client takes no replies, does not show what it is, or is leaving.
    pub(super) deadline: Option<Instant>,
    pub(super) closed_loop: ClosedLoopDetector,
    pub(super) noted: Noted,
    /// What the store is to be asked for again, since its last answers were too large together. That waits until
    /// the client has taken those answers.
    pub(super) again: Option<StoreRequest>,
    /// Its turn was over before all that came was executed.
    pub(super) goes_on: bool,
    /// How many bytes came since the deadline was last put off, though the client takes no replies.
    unanswered: usize,
    /// Replies, of which the first `sent` bytes are on their way.
    out: Vec<u8>,
    sent: usize,
}

impl ClientSocket {
    /// A connection of which nothing is known. If there are too many clients, it shows what it is
    /// until `deadline`.
    pub(super) fn new(
        stream: TcpStream,
        crowded: bool,
        deadline: Option<Instant>,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        let keepalive = TcpKeepalive::new().with_time(IDLE_BEFORE_PROBE);
        SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        Ok(Self {
            stream,
            stage: Stage::Undecided { crowded },
            ended: false,
            last_input: None,
            silent_since: None,
            deadline,
            closed_loop: ClosedLoopDetector::default(),
            noted: Noted { interest: Interest { read: true, write: false }, ..Noted::default() },
            again: None,
            goes_on: false,
            unanswered: 0,
            out: Vec::new(),
            sent: 0,
        })
    }

    /// Reads what has come, as far as there is room, and returns how many bytes: 0 if no more will come, `None` if there is
    /// nothing for now. An error means that the client is gone.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let room = self.last_input.map_or(buffer.len(), |last| last.left.min(buffer.len()));
        match (&self.stream).read(&mut buffer[..room]) {
            Ok(0) => {
                self.ended = true;
                Ok(Some(0))
            }
            Ok(len) => {
                if let Some(LastInput { left, .. }) = &mut self.last_input {
                    *left -= len;
                    self.ended = *left == 0;
                }
                Ok(Some(len))
            }
            Err(error) if is_passing(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Executes what has come; `None` if this is no conversation.
    pub(super) fn advance(&mut self, now: Instant) -> Option<Next> {
        let Stage::Talking(conversation) = &mut self.stage else { return None };
        Some(conversation.advance(now, &mut self.out))
    }

    /// Takes the store's answers, and returns what it is to be asked for again.
    pub(super) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        now: Instant,
    ) -> Option<StoreRequest> {
        let Stage::Talking(conversation) = &mut self.stage else { return None };
        let again = conversation.answer(result, took, &mut self.out);
        if result.is_err_and(is_repeated) {
            let waiting = waiting(&self.stream);
            // If nothing came for long while the socket was read, the next command is an answer to this.
            let is_silent = |since: &Instant| {
                waiting == 0
                    && self.noted.interest.read
                    && now.duration_since(*since) >= PIPELINE_GAP
            };
            let last = self.silent_since.filter(is_silent).unwrap_or(now);
            conversation.refuse_more(waiting, last, now);
        }
        again
    }

    /// Takes bytes that have come, if this is a conversation. A client that takes no replies has more time for them while
    /// it sends a lot: it may read them once all its commands are sent.
    pub(super) fn feed(&mut self, bytes: &[u8], front: &FrontEnd, now: Instant) {
        let has_replies = self.has_replies();
        let Stage::Talking(conversation) = &mut self.stage else { return };
        let is_refusing = conversation.is_refusing(now);
        conversation.feed(bytes);
        self.silent_since = Some(now);
        if is_refusing {
            conversation.refuse_more(waiting(&self.stream), now, now);
        }
        self.unanswered = if has_replies { self.unanswered + bytes.len() } else { 0 };
        if self.unanswered >= A_LOT {
            self.deadline = Some(now + front.options.write_timeout);
            self.unanswered = 0;
        }
    }

    /// A reply that belongs to no conversation.
    pub(super) fn say(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// How much is kept for the client until it goes on, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        let Stage::Talking(conversation) = &self.stage else { return self.out.len() };
        self.out.len() + conversation.kept_bytes()
    }

    /// Whether there are replies that the client has yet to take.
    pub(super) fn has_replies(&self) -> bool {
        self.sent < self.out.len()
    }

    /// Writes what the socket takes of the replies. An error means that the client is gone.
    pub(super) fn write(&mut self, front: &FrontEnd, now: Instant) -> io::Result<()> {
        while self.has_replies() {
            match (&self.stream).write(&self.out[self.sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => {
                    self.sent += len;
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
        self.out.clear();
        self.out.shrink_to(OUT_BYTES_KEPT);
        self.sent = 0;
        Ok(())
    }

    /// Reads what has come by now, and nothing that comes later.
    pub(super) fn end_input(&mut self) {
        let here = usize::try_from(waiting(&self.stream)).unwrap_or(usize::MAX);
        let is_waiting = matches!(&self.stage, Stage::Talking(talk) if talk.is_waiting());
        let is_busy = here > 0 || is_waiting || self.has_replies();
        let before = self.last_input.unwrap_or(LastInput { left: here, was_busy: false });
        let last = LastInput { left: before.left.min(here), was_busy: before.was_busy || is_busy };
        self.last_input = Some(last);
        self.ended |= last.left == 0;
    }

    /// Whether the client may be sending still, though its last command was read.
    pub(super) fn is_cut_short(&self) -> bool {
        matches!(self.last_input, Some(LastInput { left: 0, was_busy: true }))
    }

    /// Whether the client has given the password, if one is needed.
    pub(super) fn is_authenticated(&self) -> bool {
        matches!(&self.stage, Stage::Talking(talk) if talk.is_authenticated())
    }

    /// Sends nothing more, and waits for the client to do the same, no longer than `patience`.
    pub(super) fn leave(&mut self, now: Instant, patience: Duration) -> io::Result<()> {
        self.stage = Stage::Leaving { until: now + patience };
        self.stream.shutdown(Shutdown::Write)?;
        (self.last_input, self.ended) = (None, false);
        self.stay(now);
        Ok(())
    }

    /// A client that is leaving has sent something.
    pub(super) fn stay(&mut self, now: Instant) {
        if let Stage::Leaving { until } = self.stage {
            self.deadline = Some(until.min(now + SILENCE_MAX));
        }
    }

    /// Notes what is waited for from now on.
    pub(super) fn expect(&mut self, interest: Interest, now: Instant) {
        if interest.read && !self.noted.interest.read {
            self.silent_since = Some(now);
        }
        self.noted.interest = interest;
    }

    /// What there is to wait for now.
    pub(super) fn wanted(&self) -> Interest {
        // A socket that takes replies brings the next turn at once.
        let write = self.has_replies() || self.goes_on;
        let may_read = match &self.stage {
            Stage::Talking(conversation) if write || conversation.is_waiting() => {
                let takes_nothing = self.has_replies() && conversation.is_authenticated();
                let max = if takes_nothing { READ_AHEAD_STUCK } else { READ_AHEAD };
                conversation.unread_bytes() < max
            }
            _ => true,
        };
        Interest { read: may_read && !self.ended, write }
    }
}

/// How many bytes have come that are not read yet.
fn waiting(stream: &TcpStream) -> u64 {
    rustix::io::ioctl_fionread(stream).unwrap_or(0)
}

/// Whether to try again when the socket is ready.
pub(super) fn is_passing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
