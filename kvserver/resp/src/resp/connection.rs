//! One client's non-blocking socket: its reads and writes, its deadline, and the readiness that the
//! event loop has to wait for next.

mod backlog;
mod closing;
mod encrypting;
mod evicting;
mod eviction;
pub(super) mod lateness;
pub(super) mod permit;
pub(super) mod plaintext;
mod pushes;
pub(super) mod replies;
pub(super) mod tls;
pub(super) mod unconfirmed;

use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;

use self::backlog::Backlog;
use self::eviction::Eviction;
use self::lateness::Lateness;
use self::permit::{Permit, Purpose};
use self::plaintext::PlaintextRefusal;
use self::replies::{Replies, count_replies};
use self::tls::Tls;
use self::unconfirmed::{LastByteApart, Unconfirmed, acknowledged_bytes};
use super::batch::closed_loop::ClosedLoopDetector;
use super::commands::context::SocketStatus;
use super::event_queue::AddressKind;
use super::event_queue::Hold;
use super::event_queue::poller::Interest;
use super::pipeline::StoreRequest;
use super::processor::{CommandProcessor, Next};
use super::server_state::account::Counted;
use super::server_state::subscriptions::BACKLOG_BYTES_MAX;
use super::server_state::{FrontEnd, is_retried_by_clients};
use super::stream::ClientStream;
use crate::error::ExecuteError;

/// The write timeout restarts each time the client has sent this many bytes, even if it reads no
/// replies. Such a client may still be sending a long pipeline.
const PROGRESS_BYTES: usize = 16 << 10;

/// While a client waits for the store, reading pauses at about this many unparsed bytes.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// A connection that the node wants to close may leave its last replies unread for this long.
const CLOSING_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// After its last reply, a closing connection *lingers*: it reads and discards further input. It is
/// closed once the client has been silent for this long. The time allows for lost packets on a slow
/// network.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The longest pause that is expected between two TCP segments of one pipeline. A sender may hold
/// back a segment until the previous one is acknowledged (Nagle's algorithm), and a delayed
/// acknowledgement takes 40 ms.
const PIPELINE_GAP: Duration = Duration::from_millis(50);

/// The phases of a connection, in their order.
pub(super) enum Phase {
    /// No plaintext has arrived yet, so the protocol is unknown. A connection that exceeds the
    /// client limit (`is_over_limit`) has only a short time to send its first byte.
    Detecting { is_over_limit: bool },
    /// The client sends plaintext where TLS is required. It is closed at its deadline.
    Refusing(Box<PlaintextRefusal>),
    /// The connection belongs to a Redis client.
    Active(Box<CommandProcessor>),
    /// The last reply has been sent. Any more input is read and discarded, and the socket is closed at the deadline
    /// `until` at the latest. Closing it with unread input would cause a TCP reset, which could destroy the last reply
    /// and break a client that is still sending.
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

/// The values with which a connection is currently registered in the event loop's data structures.
#[derive(Default)]
pub(super) struct Registration {
    /// In the poller.
    pub(super) interest: Interest,
    /// In the set of deadlines.
    pub(super) deadline: Option<Instant>,
    /// In the accounting of client memory.
    pub(super) memory: Counted,
}

/// The state of the connection's requests to the store.
#[derive(Default)]
pub(super) struct RequestState {
    pub(super) closed_loop: ClosedLoopDetector,
    /// The commands that the store postponed because the last request ran out of space or time.
    ///
    /// They are sent again once their fence has ended and the client has read the earlier replies. A new request also
    /// waits here during a drain, and a publisher's request during a backlog of pub/sub messages.
    pub(super) retry: Option<StoreRequest>,
    /// Whether the last request only reads, so that it may be repeated.
    pub(super) only_reads: bool,
    /// Whether `CLIENT KILL` has targeted this connection. It then sends no more requests.
    pub(super) is_killed: bool,
    /// The `CLIENT KILL` commands that wait for this connection's request in flight to complete.
    pub(super) kills: Vec<Hold>,
}

/// The listener that accepted a connection, and the time at which it did.
pub(super) struct Arrival {
    pub(super) address_kind: AddressKind,
    pub(super) at: Instant,
    /// The deadline for authentication. Set while a client that needs a password has not sent one.
    pub(super) login_deadline: Option<Instant>,
}

/// The steps of *client eviction*, which frees memory when all clients together exceed their limit.
/// It applies to the client that holds the most memory. Each step is taken only if the previous one
/// has not freed enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EvictionStep {
    /// The commands that have not been executed get an error.
    RefusedCommands,
    /// The replies of which no byte has been sent are replaced by errors.
    DroppedReplies,
    /// The connection must be closed, even in the middle of a reply.
    MustClose,
}

/// One connection.
pub(super) struct ClientSocket {
    /// Declared before `stream`, so that it is dropped first: the client leaves `CLIENT LIST`
    /// before it can see its connection close.
    pub(super) phase: Phase,
    pub(super) stream: ClientStream,
    pub(super) tls: Option<Box<Tls>>,
    pub(super) arrival: Arrival,
    /// The client's address. It is stored because it cannot be queried from a broken socket.
    pub(super) addr: String,
    pub(super) registered: Registration,
    /// The connection's general timer. Depending on the phase, it ends protocol detection, ends the
    /// lingering before a close, or lets an evicted client continue.
    pub(super) deadline: Option<Instant>,
    /// When the write time-out ends.
    pub(super) write_deadline: Option<Instant>,
    pub(super) request: RequestState,
    pub(super) permit: Permit,
    /// Set if the connection has yielded to other connections while it still had commands to
    /// execute: the latest time at which it resumes.
    pub(super) resumes_at: Option<Instant>,
    pub(super) input: InputState,
    pub(super) lateness: Lateness,
    out: Replies,
    /// The total bytes of replies that the socket has accepted. With TLS, this counts the plaintext
    /// of completely written records.
    pub(super) written_bytes: u64,
    /// The total bytes that the socket has accepted. With TLS, this counts encrypted bytes.
    pub(super) wire_bytes: u64,
    pub(super) unconfirmed: Unconfirmed,
    eviction: Option<Box<Eviction>>,
}

/// The state of the receiving direction.
#[derive(Default)]
pub(super) struct InputState {
    /// Whether the client has closed its side, or the cutoff has been reached.
    pub(super) has_ended: bool,
    /// Whether the client has closed its side while earlier input is still unread.
    pub(super) will_end: bool,
    cutoff: Option<InputCutoff>,
    /// How many bytes were read from the socket in all.
    received_bytes: u64,
    /// When bytes last arrived or reading last resumed, whichever was later.
    pub(super) silent_since: Option<Instant>,
    /// The bytes received towards [`PROGRESS_BYTES`] while the client read no replies.
    bytes_while_blocked: usize,
    backlog: Backlog,
    /// The offset in the input of the first command whose reply may be unsent.
    unanswered_from: u64,
}

impl ClientSocket {
    /// A new connection from `addr`, which has arrived `now`.
    pub(super) fn new(
        stream: ClientStream,
        addr: String,
        is_over_limit: bool,
        address_kind: AddressKind,
        now: Instant,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.enable_keepalive()?;

        let interest = Interest { read: true, ..Interest::default() };
        Ok(Self {
            phase: Phase::Detecting { is_over_limit },
            addr,
            stream,
            tls: None,
            arrival: Arrival { address_kind, at: now, login_deadline: None },
            registered: Registration { interest, ..Registration::default() },
            deadline: None,
            write_deadline: None,
            request: RequestState::default(),
            permit: Permit::None,
            resumes_at: None,
            input: InputState::default(),
            lateness: Lateness::default(),
            out: Replies::default(),
            written_bytes: 0,
            wire_bytes: 0,
            unconfirmed: Unconfirmed::default(),
            eviction: None,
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
                self.input.received_bytes += len as u64;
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
        let status = SocketStatus {
            is_ending: self.input.has_ended || self.input.will_end || self.input.cutoff.is_some(),
            is_abandoned: self.is_abandoned(),
            is_backlogged: self.is_backlogged(),
        };
        let Phase::Active(processor) = &mut self.phase else { return None };
        if self.out.is_empty() && !processor.is_in_flight() {
            self.input.unanswered_from = processor.parser.parsed_bytes();
        }

        processor.state.socket = status;
        let parsed_bytes = processor.parser.parsed_bytes();
        let next = processor.advance(now, &mut self.out.open);
        if processor.parser.parsed_bytes() > parsed_bytes {
            self.lateness.waits_since = Some(now);
        }
        self.arrival.login_deadline.take_if(|_| processor.state.is_authenticated());
        if matches!(next, Next::NeedsInput)
            && let Some(piece) = self.input.backlog.pop()
        {
            processor.feed(&piece);
            return Some(Next::More);
        }
        Some(next)
    }

    /// Whether the unsent replies exceed the output buffer limit for subscribers.
    pub(super) fn is_backlogged(&self) -> bool {
        self.has_replies() && self.out.unsent_bytes() > BACKLOG_BYTES_MAX
    }

    /// Whether to keep executing commands although earlier replies are unsent.
    ///
    /// This saves memory if the replies are much shorter than the commands, as in a bulk load,
    /// because buffering the replies then takes less than buffering the input. The replies must
    /// stay small enough that client eviction does not have to discard them.
    pub(super) fn may_run_ahead(&self, front: &FrontEnd) -> bool {
        let Some(processor) = self.processor() else { return false };
        // Two kinds of client must continue even if they read no replies. A blocked client that was
        // woken must retry its command, because other clients wait for that. A `MONITOR` client
        // must keep polling, or the other nodes discard its buffers.
        if processor.is_sleeping() || processor.monitor_due_at().is_some() {
            return true;
        }
        let command_bytes = processor.parser.parsed_bytes() - self.input.unanswered_from;
        // A quarter of the input that is still waiting to be parsed counts too, so that one long
        // reply does not stop a bulk load.
        let credit = command_bytes + self.input.backlog.len() as u64 / 4;
        2 * self.out.appended_bytes() as u64 <= credit
            && self.out.kept_bytes() < front.memory.bytes_max() / 2
    }

    /// Encodes the store's results as replies. Returns the commands that must be sent again because
    /// the request ran out of space or time for them.
    pub(super) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        now: Instant,
    ) -> Option<StoreRequest> {
        self.unconfirmed.add(result.unwrap_or_default(), now);
        let Phase::Active(processor) = &mut self.phase else { return None };
        if let Some(eviction) = &mut self.eviction {
            let mut dropped = Vec::new();
            let out = if eviction.are_replies_dropped { &mut dropped } else { &mut self.out.open };
            if processor.answer(result, took, out).is_some() {
                eviction.add_unanswered(processor.abandon_request());
            }
            eviction.add_dropped(count_replies(&dropped));
            return None;
        }
        let retry = processor.answer(result, took, &mut self.out.open);
        if retry.is_none() {
            let sealed = self.tls.as_ref().map_or(0, |tls| tls.sealed_bytes());
            let end = self.written_bytes + (sealed + self.out.unsent_bytes()) as u64;
            self.unconfirmed.place(end, || self.input.received_bytes + unread_bytes(&self.stream));
            self.unconfirmed.locate(self.written_bytes, self.wire_bytes);
        }

        // After an error that makes clients retry, the rest of the pipeline is rejected too, so we
        // must estimate where the pipeline ends. If the client has been silent for `PIPELINE_GAP`,
        // its pipeline is complete, and its next command is a reaction to the error. Otherwise more
        // of the pipeline may be about to arrive.
        if result.is_err_and(is_retried_by_clients) {
            let unread = unread_bytes(&self.stream);
            let was_reading = unread == 0 && self.registered.interest.read;
            let last_arrival = match self.input.silent_since {
                Some(since) if was_reading && now.duration_since(since) >= PIPELINE_GAP => since,
                _ => now,
            };
            self.extend_rejection(unread, last_arrival, now);
        }
        retry
    }

    /// If the current pipeline is being rejected, includes in the rejection all input that has
    /// arrived but is not parsed yet: the buffered backlog, and the `unread` bytes in the socket.
    fn extend_rejection(&mut self, mut unread: u64, last_arrival: Instant, now: Instant) {
        let Phase::Active(processor) = &mut self.phase else { return };
        if let Some(tls) = &mut self.tls {
            tls.reject_input(std::mem::take(&mut unread));
        }
        processor.extend_rejection(unread + self.input.backlog.len() as u64, last_arrival, now);
    }

    /// Passes received bytes to the processor, if the connection is active.
    pub(super) fn feed(&mut self, bytes: &[u8], front: &FrontEnd, now: Instant) {
        if !self.unconfirmed.is_empty() {
            let acknowledged = acknowledged_bytes(&self.stream, self.wire_bytes);
            self.unconfirmed.on_input(self.input.received_bytes, acknowledged);
        }
        let is_blocked = self.has_replies();
        let Phase::Active(processor) = &mut self.phase else { return };
        self.input.silent_since = Some(now);
        let was_rejected_unread = self.tls.as_mut().is_some_and(|tls| tls.feed());
        let is_rejecting = was_rejected_unread || processor.is_rejecting(now);
        let reads_on = is_blocked || self.lateness.is_draining();
        let is_far_ahead = reads_on && processor.parser.unread_bytes() >= READ_AHEAD_BYTES;
        match &mut self.eviction {
            _ if is_far_ahead || !self.input.backlog.is_empty() => self.input.backlog.push(bytes),
            Some(eviction) => eviction.feed(bytes, now),
            None => processor.feed(bytes),
        }
        if is_rejecting {
            self.extend_rejection(unread_bytes(&self.stream), now, now);
        }

        // A client that keeps sending gets more time to read its replies, because it may start
        // reading only after it has sent its whole pipeline.
        let received = &mut self.input.bytes_while_blocked;
        *received = if is_blocked { *received + bytes.len() } else { 0 };
        if *received >= PROGRESS_BYTES {
            *received = 0;
            self.write_deadline = None;
            self.start_write_timeout(front, now);
        }
    }

    /// Queues an encoded reply on a connection that has no processor.
    pub(super) fn push_reply(&mut self, reply: &[u8]) {
        self.out.open.extend_from_slice(reply);
    }

    /// The memory that is held for this client alone, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        // The backlog of an evicted client is freed within its next time slices.
        let input = self
            .eviction
            .as_ref()
            .map_or(self.input.backlog.kept_bytes(), |eviction| eviction.kept_bytes());
        let retry = self.request.retry.as_ref().map_or(0, request_bytes);
        input
            + retry
            + self.processor().map_or(0, CommandProcessor::kept_bytes)
            + self.out.kept_bytes()
            + self.tls.as_ref().map_or(0, |tls| tls.kept_bytes())
    }

    /// Whether replies are waiting to be written to the socket.
    pub(super) fn has_replies(&self) -> bool {
        let has_unsent =
            !self.out.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.has_unsent());
        has_unsent && !self.processor().is_some_and(CommandProcessor::withholds_output)
    }

    /// Whether the replies to a pipeline's executed commands, and the request for its postponed ones, wait for a fence.
    pub(super) fn is_between_requests(&self) -> bool {
        self.processor().is_some_and(|it| it.is_in_flight() && it.withholds_output())
    }

    /// Whether a request is on its way to the store or back.
    pub(super) fn is_waiting_for_store(&self) -> bool {
        self.request.retry.is_none() && self.processor().is_some_and(CommandProcessor::is_in_flight)
    }

    /// Whether a command or a reply is in progress, and the client has not already been counted as
    /// dropped.
    pub(super) fn has_unfinished_work(&self) -> bool {
        let is_dropped = self.is_evicted() || self.input.cutoff.is_some() || self.lateness.is_gone;
        let is_busy = |processor: &CommandProcessor| !processor.is_idle() || self.has_replies();
        !is_dropped && self.processor().is_some_and(is_busy)
    }

    /// The earliest time at which the connection needs attention.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let wakes_at = self.processor().and_then(CommandProcessor::wakes_at);
        let drained_at = self.lateness.drains_until();
        let all = [
            self.deadline,
            self.write_deadline,
            self.arrival.login_deadline,
            self.resumes_at,
            drained_at,
            wakes_at,
        ];
        all.iter().flatten().min().copied()
    }

    /// Writes as much of the replies as the socket accepts, and starts the write time-out if some
    /// remain. An error means that the client is gone.
    pub(super) fn write(&mut self, front: &FrontEnd, now: Instant) -> io::Result<()> {
        while self.has_replies() {
            let is_split = self.unconfirmed.needs_prompt_acknowledgement(self.wire_bytes);
            let stream: &mut dyn Write =
                if is_split { &mut LastByteApart(&self.stream) } else { &mut &self.stream };
            let written = match &mut self.tls {
                Some(tls) => tls.write(stream, &mut self.out),
                None => stream.write(self.out.unsent()).map(|len| {
                    self.out.consume(len);
                    (len, len)
                }),
            };
            match written {
                Ok((0, _)) => return Err(ErrorKind::WriteZero.into()),
                Ok((wire_len, len)) => {
                    self.wire_bytes += wire_len as u64;
                    self.written_bytes += len as u64;
                    self.unconfirmed.locate(self.written_bytes, self.wire_bytes);
                    self.write_deadline = None;
                    front.stats.bytes_out.fetch_add(len as u64, Ordering::Relaxed);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.start_write_timeout(front, now);
        Ok(())
    }

    /// Prepares for a wait until the socket is writable, if replies are unsent.
    pub(super) fn start_write_timeout(&mut self, front: &FrontEnd, now: Instant) {
        if self.has_replies() {
            self.out.seal();
            let limit = self.input.cutoff.map_or(Duration::MAX, |_| CLOSING_WRITE_TIMEOUT);
            let deadline = now.checked_add(limit.min(front.options.write_timeout));
            self.write_deadline = self.write_deadline.or(deadline);
        }
    }

    /// Whether the connection is active, and its client has given the password if one is required.
    pub(super) fn is_authenticated(&self) -> bool {
        self.processor().is_some_and(|it| it.state.is_authenticated())
    }

    pub(super) fn processor(&self) -> Option<&CommandProcessor> {
        match &self.phase {
            Phase::Active(processor) => Some(processor),
            _ => None,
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
        // A connection that has yielded polls for writability, so that the poller reports it at
        // once and it gets its next time slice.
        let write = self.has_replies() || self.resumes_at.is_some();

        let is_sleeping = self.is_sleeping();
        let may_read = match &self.phase {
            _ if matches!(self.permit, Permit::Awaited(_)) => false,
            _ if self.is_evicted() => self.input.backlog.is_empty(),
            _ if self.lateness.is_draining() => true,
            Phase::Active(processor) if write || processor.is_in_flight() || is_sleeping => {
                // If replies are unsent, the connection is waiting for the client to read them. But
                // the client might not read until it has sent its whole pipeline. So we must keep
                // reading, or both sides would wait forever.
                let waits_for_client = self.has_replies() && !self.is_waiting_for_store();
                (waits_for_client && processor.state.is_authenticated())
                    || self.unparsed_bytes() < READ_AHEAD_BYTES
            }
            _ => true,
        };
        let watches_end =
            (is_sleeping && !may_read) || self.permit == Permit::Awaited(Purpose::Write);
        let end = watches_end && !self.input.has_ended && !self.input.will_end;
        Interest { read: may_read && !self.input.has_ended, write, end }
    }

    /// See [`CommandProcessor::is_sleeping`].
    pub(super) fn is_sleeping(&self) -> bool {
        self.processor().is_some_and(CommandProcessor::is_sleeping)
    }

    /// Counts the time since `queued_at` as a wait of the input that a new connection already has.
    /// A connection without input is waiting for its client, and that time does not count.
    pub(in crate::resp) fn count_wait_for_accept(&mut self, queued_at: Instant) {
        self.lateness.waits_since = (self.unread_in_socket() > 0).then_some(queued_at);
    }
}

/// The memory that a request takes, with the copy from which it can be sent again.
pub(super) fn request_bytes(request: &StoreRequest) -> usize {
    2 * request.bytes
}

/// The address of the client, for the log.
pub(super) fn addr_of(stream: &ClientStream) -> String {
    stream.peer_addr().unwrap_or_else(|_| "(already gone)".to_owned())
}

/// The number of bytes in the socket's receive buffer.
pub(super) fn unread_bytes(stream: &ClientStream) -> u64 {
    rustix::io::ioctl_fionread(stream).unwrap_or(0)
}

/// Whether the failed call should be repeated when the socket is ready.
pub(super) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
