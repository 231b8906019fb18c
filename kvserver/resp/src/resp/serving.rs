//! Handles the events of one connection: detects its protocol, reads and executes its commands,
//! writes its replies, and decides when it ends. Nothing here blocks.

pub(super) mod fan_out;
mod late_writes;
mod lease_updates;
pub(super) mod leases;
pub(super) mod memory;
mod opening;
pub(super) mod permits;
mod scarcity;
mod subscribers;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, OpError};
use oarlock_rpc::tcp::{Stream, TlsAcceptor};

use self::memory::{ClientMemory, LoopHandle};
use self::permits::{LARGE_BYTES_MIN, Permits};
use super::batch::Batches;
use super::connection::permit::{Permit, Purpose};
use super::connection::{ClientSocket, Phase, SILENCE_MAX, addr_of, request_bytes};
use super::event_queue::Hold;
use super::event_queue::poller::Ready;
use super::pipeline::StoreRequest;
use super::processor::{CommandProcessor, Next};
use super::server_state::FrontEnd;
use super::server_state::drops::DropReason;
use super::stream::ClientStream;
use crate::error::ExecuteError;
use crate::mistake::NodeMistake;

/// The most bytes that one read takes from a socket.
const READ_BYTES: usize = 64 << 10;

/// How long a connection lingers at most while its client keeps sending.
const LINGER_MAX: Duration = Duration::from_secs(60);

/// How long a client may take to authenticate, if it has to.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// How many additional time slices a connection gets after [`Next::More`], before it must yield to
/// other connections. Without this limit, a long pipeline of slow commands that never wait for the
/// store would monopolise the event loop.
const FURTHER_SLICES_MAX: usize = 4;

/// A connection that has yielded to other connections resumes after this time, even if its socket
/// is not reported as writable.
///
/// Waiting for that report could deadlock. Linux stops reporting a socket as writable before it is
/// full, and a client may start reading only after it has sent its whole pipeline.
const YIELD_MAX: Duration = Duration::from_millis(1);

/// A protocol that shares the port with Redis clients.
#[derive(Clone)]
pub struct OtherProtocol {
    /// The first byte of each of its connections.
    pub first_byte: u8,
    /// Takes over such a connection, from which nothing has been read. Runs on an event loop, so it
    /// must return soon.
    pub serve: Arc<dyn Fn(TcpStream) + Send + Sync>,
}

/// What the event loops need for TLS.
pub(super) struct PortTls {
    pub(super) acceptor: Arc<dyn TlsAcceptor>,
    /// Takes over a connection of the [`OtherProtocol`] that uses TLS.
    pub(super) serve_other: Option<Arc<dyn Fn(Stream) + Send + Sync>>,
}

/// The state that all threads of a port share.
pub(super) struct PortState {
    pub(super) front: Arc<FrontEnd>,
    pub(super) other: Option<OtherProtocol>,
    pub(super) tls: Option<PortTls>,
    /// The number of connections, including those that are still queued for an event loop.
    pub(super) connections: AtomicUsize,
    /// Whether any client has been given a job under a lease.
    pub(super) has_workers: AtomicBool,
    pub(super) loops: Arc<[LoopHandle]>,
}

impl PortState {
    /// Passes a connection, whose socket blocks again, to the other protocol.
    pub(super) fn serve_other(&self, socket: ClientSocket) {
        let serve_tls = self.tls.as_ref().and_then(|tls| tls.serve_other.as_ref());
        let Some(stream) = socket.stream.into_tcp() else { return };
        match (socket.tls, &self.other, serve_tls) {
            (None, Some(other), _) => (other.serve)(stream),
            (Some(tls), _, Some(serve)) => serve(tls.into_stream(stream)),
            _ => {}
        }
    }

    /// Closes a connection, which was already counted, because there are too many.
    pub(super) fn reject_connection(&self, stream: ClientStream) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.front.record_rejected(&addr_of(&stream));
        // The client cannot be waited for, so it gets the error only if the socket takes it now.
        let _ = stream.set_nonblocking(true).and_then(|()| (&stream).write(TOO_MANY_CLIENTS));
    }
}

/// What the event loop does with a connection after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    Keep,
    /// Pass the connection to the [`OtherProtocol`].
    OtherProtocol,
    Close,
}

/// The time that the round which began at `round` has spent on handshakes.
struct HandshakeTime {
    round: Instant,
    spent: Duration,
}

/// Drives the connections of one event loop. An error from any method means that the client is
/// gone.
pub(super) struct Driver {
    pub(super) port: Arc<PortState>,
    pub(super) batches: Batches,
    pub(super) memory: ClientMemory,
    pub(super) permits: Permits,
    /// When the current round of the event loop began.
    pub(super) now: Instant,
    /// The end of a pause of the process, if the input that is read in this round may have arrived during it.
    recent_pause_end: Option<Instant>,
    /// Set while the event loop has a large backlog of pub/sub messages. It has the tokens of the
    /// connections whose `PUBLISH` requests wait for the backlog to shrink.
    held_publishers: Option<BTreeSet<u64>>,
    /// The buffer that all connections read into.
    read_buffer: Vec<u8>,
    /// The buffer that all connections with TLS decrypt into.
    clear_buffer: Vec<u8>,
    handshake_time: HandshakeTime,
}

impl Driver {
    /// The driver of the event loop with this `number`.
    pub(super) fn new(port: Arc<PortState>, number: usize) -> Self {
        let FrontEnd { store, memory: account, .. } = &*port.front;
        let now = Instant::now();
        Self {
            batches: Batches::new(Arc::clone(store), Arc::clone(&port.loops[number].events)),
            memory: ClientMemory::new(Arc::clone(account), Arc::clone(&port.loops), number),
            permits: Permits::new(Arc::clone(account), now),
            port,
            now,
            recent_pause_end: None,
            held_publishers: None,
            read_buffer: vec![0; READ_BYTES],
            clear_buffer: Vec::new(),
            handshake_time: HandshakeTime { round: now, spent: Duration::ZERO },
        }
    }

    /// Handles a socket that the poller has reported as ready.
    pub(super) fn on_ready(
        &mut self,
        socket: &mut ClientSocket,
        ready: Ready,
    ) -> io::Result<Disposition> {
        let may_read = socket.registered.interest.read;
        if ready.is_gone && !may_read {
            return Err(socket.stream.take_error()?.unwrap_or(ErrorKind::BrokenPipe.into()));
        }

        match socket.phase {
            Phase::Detecting { .. } => self.detect_protocol(ready.token, socket),
            Phase::Refusing(_) => self.refuse_plaintext(socket),
            Phase::Active(_) => {
                socket.input.will_end |= ready.has_ended;
                // A large write can wait for its memory permit indefinitely. End the wait if the
                // client has closed its side, so that disconnected clients do not pile up in the
                // queue.
                if ready.has_ended && socket.permit == Permit::Awaited(Purpose::Write) {
                    self.end_permit(ready.token, socket);
                }
                if (ready.is_readable || ready.is_gone) && may_read {
                    self.read(ready.token, socket)?;
                }
                self.make_progress(ready.token, socket)
            }
            Phase::Lingering { .. } => {
                let discarded = socket.read(&mut self.read_buffer)?;
                if discarded.is_some() {
                    socket.extend_linger(self.now);
                }
                Ok(if discarded == Some(0) { Disposition::Close } else { Disposition::Keep })
            }
        }
    }

    /// Handles the store's answers to the connection's request.
    pub(super) fn on_answers(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
    ) -> io::Result<Disposition> {
        socket.request.closed_loop.on_answer(self.now, took);
        let answers = result.unwrap_or_default();
        let bytes: usize = answers.iter().map(Answer::cost_bytes).sum();
        let deferred = (!self.may_keep_answers(token, socket, answers, bytes))
            .then(|| vec![Answer::Error(OpError::Deferred); answers.len()]);
        self.note_lateness(socket);
        let retry = socket.answer(deferred.as_deref().map_or(result, Ok), took, self.now);
        if socket.unconfirmed.is_of_worker && !self.port.has_workers.load(Ordering::Relaxed) {
            self.port.has_workers.store(true, Ordering::Relaxed);
        }

        // The store may execute a long pipeline in portions.
        if retry.is_some() && answers.first().is_some_and(|first| !first.is_postponed()) {
            socket.lateness.waits_since = Some(self.now);
        }
        if let Some(retry) = retry {
            let earlier = socket.request.retry.replace(retry);
            assert!(earlier.is_none(), "a connection has one request in flight at a time");
        }

        // The replies are withheld, for example until invalidations have been delivered (a fence).
        // The connection is woken when that wait ends, which is after the connections that received
        // those invalidations.
        if socket.processor().is_some_and(CommandProcessor::withholds_output) {
            return Ok(Disposition::Keep);
        }
        // These replies may exceed the memory limit and get the client evicted. Yield before
        // writing them, because eviction can replace a reply with an error only if none of its
        // bytes has been sent.
        if bytes >= LARGE_BYTES_MIN && bytes > self.port.front.memory.free_bytes() {
            self.yield_to_others(socket);
            return Ok(Disposition::Keep);
        }
        self.make_progress(token, socket)
    }

    /// Lets a connection advance that may have been sleeping.
    pub(super) fn on_woken(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if socket.is_sleeping() || socket.takes_pushes() || socket.is_subscriber() {
            self.make_progress(token, socket)
        } else {
            Ok(Disposition::Keep)
        }
    }

    /// Records why a connection has ended, unless its client has simply left.
    pub(super) fn on_lost(&self, socket: &ClientSocket, error: &io::Error) {
        let is_reset = matches!(
            error.kind(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::NotConnected
        );
        let drops = &self.port.front.stats.drops;
        if socket.has_unfinished_work() {
            let why = format_args!(
                "the connection failed while a command or a reply was under way: {error}"
            );
            drops.record(DropReason::Lost, &socket.addr, why);
        } else if !is_reset {
            drops.record(DropReason::Lost, &socket.addr, error);
        }
    }

    /// Handles a connection whose deadline has passed.
    pub(super) fn on_deadline(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if socket.write_deadline.is_some_and(|at| at <= self.now) {
            let why = "it has not read its replies in time";
            self.port.front.stats.drops.record(DropReason::Timeout, &socket.addr, why);
            return Ok(Disposition::Close);
        }

        let is_overdue = socket.arrival.login_deadline.take_if(|at| *at <= self.now).is_some();
        if is_overdue && !socket.is_authenticated() {
            let why = format_args!("it has not authenticated within {LOGIN_TIMEOUT:?}");
            self.port.front.stats.drops.record(DropReason::Unauthenticated, &socket.addr, why);
            return Ok(Disposition::Close);
        }

        match socket.phase {
            Phase::Detecting { .. } => self.on_opening_deadline(token, socket),
            Phase::Active(_) => self.make_progress(token, socket),
            Phase::Refusing(_) | Phase::Lingering { .. } => Ok(Disposition::Close),
        }
    }

    /// Begins to close a connection that `CLIENT KILL` has named.
    pub(super) fn on_kill(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        kill: Hold,
    ) -> io::Result<Disposition> {
        if NodeMistake::KilledClientsGoOn.is_made() {
            return self.on_disconnect(token, socket);
        }
        socket.request.is_killed = true;
        socket.request.kills.push(kill);
        self.end_permit(token, socket);
        self.on_disconnect(token, socket)
    }

    /// Begins to close a connection: the commands received by now are answered, and later ones are
    /// not read.
    pub(super) fn on_disconnect(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if matches!(socket.phase, Phase::Refusing(_) | Phase::Lingering { .. }) {
            return Ok(Disposition::Keep);
        }

        socket.cut_off_input();
        // Stop waiting for a memory permit. A write that stayed in the queue could be executed
        // seconds after the disconnection.
        if socket.permit == Permit::Awaited(Purpose::Write) {
            self.end_permit(token, socket);
        }
        match socket.phase {
            Phase::Detecting { .. } if socket.input.has_ended => Ok(Disposition::Close),
            Phase::Detecting { .. } if socket.owes_handshake() => Ok(Disposition::Close),
            Phase::Detecting { .. } => self.detect_protocol(token, socket),
            _ => self.make_progress(token, socket),
        }
    }

    /// Reads from the socket once, and passes the bytes to its processor. A long pipeline may
    /// have to wait for a permit instead.
    fn read(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<()> {
        self.note_lateness(socket);
        if self.may_read(token, socket)
            && let Some(len @ 1..) = socket.read(&mut self.read_buffer)?
            && let clear @ [_, ..] =
                socket.decrypt(&self.read_buffer[..len], &mut self.clear_buffer)?
        {
            socket.feed(clear, &self.port.front, self.now);
        }
        Ok(())
    }

    /// Executes commands and writes replies until the connection has to wait: for the store, for
    /// more input, for room in the socket, or for its next time slice.
    fn make_progress(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Disposition> {
        let mut further_slices = 0;
        socket.resumes_at = None;
        socket.drop_commands_if_killed();
        self.note_lateness(socket);
        self.advance_drain(socket);
        if socket.is_evicted() {
            return self.serve_evicted(socket);
        }

        loop {
            late_writes::clear_lateness_if_caught_up(socket);
            socket.write(&self.port.front, self.now)?;
            if socket.has_replies() && !socket.may_run_ahead(&self.port.front) {
                socket.redirect_invalidations();
                socket.lateness.waits_since = None;
                return Ok(Disposition::Keep);
            }
            match socket.permit {
                Permit::Awaited(Purpose::Answers) => return Ok(Disposition::Keep),
                Permit::Granted(Purpose::Replies)
                    if !socket.has_replies() && !socket.is_between_requests() =>
                {
                    self.end_permit(token, socket);
                }
                _ => {}
            }

            self.send_retry(token, socket);
            let next = socket.advance(self.now);
            self.unpark_permit(token, socket);
            match next {
                Some(Next::More) if further_slices < FURTHER_SLICES_MAX => further_slices += 1,
                Some(Next::More) => {
                    self.yield_to_others(socket);
                    return Ok(Disposition::Keep);
                }
                // Replies keep their order, so none can be written before the store answers.
                Some(Next::NeedsAnswers) | None => return Ok(Disposition::Keep),
                Some(Next::Sleeps) => return self.let_sleep(token, socket),
                Some(Next::Ask(request)) if self.holds_back(token, socket, &request) => {
                    socket.request.retry = Some(request);
                }
                Some(Next::Ask(request)) => {
                    let forecast = socket.request.closed_loop.on_command(self.now);
                    self.enqueue(token, socket, request, |batches, request, now| {
                        batches.push(token, request, forecast, now)
                    });
                    if socket.is_waiting_for_store() && !socket.has_replies() {
                        return Ok(Disposition::Keep);
                    }
                }

                // The processor needs input or is over. Its last replies go first.
                Some(next) if socket.has_replies() => {
                    late_writes::clear_lateness_if_caught_up(socket);
                    socket.write(&self.port.front, self.now)?;
                    let is_over = matches!(next, Next::Close) || socket.input.has_ended;
                    if socket.has_replies() {
                        socket.lateness.waits_since = None;
                        return Ok(Disposition::Keep);
                    }
                    if !is_over {
                        self.need_input(token, socket);
                        return Ok(Disposition::Keep);
                    }
                }
                Some(Next::NeedsInput) if !socket.input.has_ended => {
                    self.need_input(token, socket);
                    return Ok(Disposition::Keep);
                }
                Some(next) => return self.end_connection(socket, &next),
            }
        }
    }

    fn need_input(&mut self, token: u64, socket: &mut ClientSocket) {
        self.await_input(token, socket);
        if !matches!(socket.permit, Permit::Awaited(_)) {
            self.begin_drain_if_caught_up(socket);
            late_writes::on_waiting_for_input(socket);
        }
    }

    /// Ends a connection that has sent all its replies. Either `next` asks to close it, or `next`
    /// asks for input after the input has ended.
    fn end_connection(&self, socket: &mut ClientSocket, next: &Next) -> io::Result<Disposition> {
        if !socket.input.has_ended {
            // The client has sent `QUIT`, or has violated the protocol.
            socket.linger(self.now, SILENCE_MAX)?;
        } else if socket.was_cut_off_while_busy() {
            socket.linger(self.now, LINGER_MAX)?;
        } else if matches!(next, Next::NeedsInput) && socket.has_unfinished_work() {
            return Err(ErrorKind::UnexpectedEof.into());
        } else {
            return Ok(Disposition::Close);
        }
        Ok(Disposition::Keep)
    }

    /// Queues the request that the connection has kept back, if it has one that may go now.
    fn send_retry(&mut self, token: u64, socket: &mut ClientSocket) {
        let Some(retry) = socket.request.retry.take() else { return };
        if self.holds_back(token, socket, &retry) {
            socket.request.retry = Some(retry);
            return;
        }
        let forecast = socket.request.closed_loop.forecast_for_retry();
        self.enqueue(token, socket, retry, |batches, retry, now| {
            batches.push_again(token, retry, forecast, now)
        });
    }

    /// Whether the connection must keep `request` for now.
    fn holds_back(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: &StoreRequest,
    ) -> bool {
        socket.is_between_requests()
            || self.holds_for_drain(token, socket, request)
            || self.hold_publisher(token, request)
    }

    /// Sends the replies of a connection whose command is waiting, and releases or parks its memory
    /// permit, so that other connections do not have to wait for that permit.
    fn let_sleep(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Disposition> {
        // If many replies are unsent, leave the writing to the next "writable" event. That event
        // also advances the processor, which then appends the invalidations that it has held back.
        if !socket.is_backlogged() {
            socket.write(&self.port.front, self.now)?;
        }
        self.park_or_end_permit(token, socket);
        Ok(Disposition::Keep)
    }

    /// Lets other connections run. This one continues when its socket is writable, which is usually
    /// in the event loop's next round.
    fn yield_to_others(&self, socket: &mut ClientSocket) {
        socket.resumes_at = Some(self.now + YIELD_MAX);
        socket.start_write_timeout(&self.port.front, self.now);
    }

    /// Queues `request` for a batch by calling `push`. The request fails with an error instead if
    /// it is late and its client has disconnected, or if there is no memory for it.
    fn enqueue(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: StoreRequest,
        push: impl FnOnce(&mut Batches, StoreRequest, Instant) -> Result<(), ExecuteError>,
    ) {
        socket.request.only_reads = request.only_reads();
        let is_accepted = !self.refuses_as_late(socket, &request)
            && self.memory.begin_request(token, request_bytes(&request));
        let queued = if is_accepted {
            push(&mut self.batches, request, self.now)
        } else {
            Err(ExecuteError::Busy)
        };
        if let Err(error) = queued {
            self.memory.end_request(token);
            let retry = socket.answer(Err(&error), Duration::ZERO, self.now);
            assert!(retry.is_none(), "a request that failed is not sent again");
        }
    }
}
