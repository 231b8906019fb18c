//! Handles the events of one connection: detects its protocol, reads and executes its commands,
//! writes its replies, and decides when it ends. Nothing here blocks.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;

use super::batch::Batches;
use super::batch::closed_loop::Forecast;
use super::connection::{ClientSocket, Phase, SILENCE_MAX, is_transient};
use super::conversation::{Conversation, Next};
use super::event_queue::ClientHandle;
use super::event_queue::poller::Ready;
use super::pipeline::StoreRequest;
use super::server_state::FrontEnd;
use crate::error::ExecuteError;

/// The most bytes that one read takes from a socket.
const READ_BYTES: usize = 64 << 10;

/// How long a connection lingers at most while its client keeps sending.
const LINGER_MAX: Duration = Duration::from_secs(60);

const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// How often in a row a conversation may continue after [`Next::More`], before it must yield to
/// other connections. Commands that need no store may be many, and slow.
const TURNS_MAX: usize = 4;

/// A protocol that shares the port with Redis clients.
#[derive(Clone)]
pub struct OtherProtocol {
    /// The first byte of each of its connections.
    pub first_byte: u8,
    /// Takes over such a connection, from which nothing has been read. Runs on an event loop, so it
    /// must return soon.
    pub serve: Arc<dyn Fn(TcpStream) + Send + Sync>,
}

/// The state that all threads of a port share.
pub(super) struct PortState {
    pub(super) front: Arc<FrontEnd>,
    pub(super) other: Option<OtherProtocol>,
    /// The number of connections, including those that are still queued for an event loop.
    pub(super) connections: AtomicUsize,
}

impl PortState {
    /// Records that a connection, which was already counted, is dropped for lack of room.
    pub(super) fn reject_connection(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.front.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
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

/// Drives the connections of one event loop. An error from any method means that the client is
/// gone.
pub(super) struct Driver {
    pub(super) port: Arc<PortState>,
    pub(super) batches: Batches,
    /// When the current round of the event loop began.
    pub(super) now: Instant,
    /// The buffer that all connections read into.
    read_buffer: Vec<u8>,
}

impl Driver {
    pub(super) fn new(port: Arc<PortState>, batches: Batches) -> Self {
        Self { port, batches, now: Instant::now(), read_buffer: vec![0; READ_BYTES] }
    }

    /// Handles a socket that the poller has reported as ready.
    pub(super) fn on_ready(
        &mut self,
        socket: &mut ClientSocket,
        ready: Ready,
    ) -> io::Result<Disposition> {
        let may_read = socket.registered.interest.read;
        if ready.is_gone && !may_read {
            return Ok(Disposition::Close);
        }

        match socket.phase {
            Phase::Detecting { .. } => self.detect_protocol(ready.token, socket),
            Phase::Active(_) => {
                if (ready.is_readable || ready.is_gone) && may_read {
                    self.read(socket)?;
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
        socket.closed_loop.on_answer(self.now, took);
        if let Some(retry) = socket.answer(result, took, self.now) {
            let earlier = socket.retry.replace(retry);
            assert!(earlier.is_none(), "a connection has one request in flight at a time");
        }
        self.make_progress(token, socket)
    }

    /// Handles a connection whose deadline has passed.
    pub(super) fn on_deadline(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        // A connection that has sent nothing is taken for a Redis client. Any other connection has
        // timed out.
        let Phase::Detecting { .. } = socket.phase else { return Ok(Disposition::Close) };
        self.admit_client(token, socket)?;
        self.make_progress(token, socket)
    }

    /// Begins to close a connection: the commands received by now are answered, and later ones are
    /// not read.
    pub(super) fn on_disconnect(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if matches!(socket.phase, Phase::Lingering { .. }) {
            return Ok(Disposition::Keep);
        }

        socket.cut_off_input();
        match socket.phase {
            Phase::Detecting { .. } if socket.input.has_ended => Ok(Disposition::Close),
            Phase::Detecting { .. } => self.detect_protocol(token, socket),
            _ => self.make_progress(token, socket),
        }
    }

    /// Peeks at the connection's first byte, and begins to serve it if it is a Redis client.
    fn detect_protocol(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        let Phase::Detecting { is_over_limit } = socket.phase else { return Ok(Disposition::Keep) };
        let mut byte = [0];
        let first_byte = match socket.stream.peek(&mut byte) {
            Ok(len) => (len > 0).then_some(byte[0]),
            Err(error) if is_transient(&error) => return Ok(Disposition::Keep),
            Err(error) => return Err(error),
        };

        if self.port.other.as_ref().is_some_and(|other| first_byte == Some(other.first_byte)) {
            return Ok(Disposition::OtherProtocol);
        }
        // The client has closed its side without a command. If it is over the limit, it is still
        // told so.
        if first_byte.is_none() && !is_over_limit {
            return Ok(Disposition::Close);
        }

        self.admit_client(token, socket)?;
        if matches!(socket.phase, Phase::Active(_)) {
            self.read(socket)?;
        }
        self.make_progress(token, socket)
    }

    /// Begins a conversation. If there are too many clients, sends an error and lingers instead.
    fn admit_client(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<()> {
        let front = &self.port.front;
        socket.stream.set_nodelay(true)?;
        let addrs = (socket.stream.peer_addr()?, socket.stream.local_addr()?);
        let handle = ClientHandle { events: Arc::clone(&self.batches.events), token };

        let Some(client) = front.add_client(Some(addrs), Some(handle)) else {
            front.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
            socket.push_reply(TOO_MANY_CLIENTS);
            socket.write(front, self.now)?;
            return socket.linger(self.now, LINGER_MAX);
        };

        front.stats.connections.fetch_add(1, Ordering::Relaxed);
        socket.deadline = None;
        socket.phase = Phase::Active(Box::new(Conversation::new(Arc::clone(front), client)));
        Ok(())
    }

    /// Reads from the socket once, and passes the bytes to its conversation.
    fn read(&mut self, socket: &mut ClientSocket) -> io::Result<()> {
        if let Some(len @ 1..) = socket.read(&mut self.read_buffer)? {
            socket.feed(&self.read_buffer[..len], &self.port.front, self.now);
        }
        Ok(())
    }

    /// Executes commands and writes replies until the connection has to wait: for the store, for
    /// more input, for room in the socket, or for its next turn.
    fn make_progress(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Disposition> {
        let mut turns = 0;
        socket.has_yielded = false;
        loop {
            socket.write(&self.port.front, self.now)?;
            if socket.has_replies() {
                return Ok(Disposition::Keep);
            }

            if let Some(retry) = socket.retry.take() {
                let forecast = socket.closed_loop.forecast_for_retry();
                self.enqueue(token, socket, retry, forecast);
            }

            match socket.advance(self.now) {
                Some(Next::More) if turns < TURNS_MAX => turns += 1,
                Some(Next::More) => {
                    self.yield_turn(socket);
                    return Ok(Disposition::Keep);
                }
                // Replies keep their order, so none can be written before the store answers.
                Some(Next::NeedsAnswers) | None => return Ok(Disposition::Keep),
                Some(Next::Ask(request)) => {
                    let forecast = socket.closed_loop.on_command(self.now);
                    self.enqueue(token, socket, request, forecast);
                }

                // From here on the conversation needs input or is over. Its last replies go first.
                Some(next) if socket.has_replies() => {
                    socket.write(&self.port.front, self.now)?;
                    let is_over = matches!(next, Next::Close) || socket.input.has_ended;
                    if socket.has_replies() || !is_over {
                        return Ok(Disposition::Keep);
                    }
                }
                Some(_) if socket.input.has_ended && socket.was_cut_off_while_busy() => {
                    socket.linger(self.now, LINGER_MAX)?;
                    return Ok(Disposition::Keep);
                }
                Some(_) if socket.input.has_ended => return Ok(Disposition::Close),
                // The client has sent `QUIT`, or has violated the protocol.
                Some(Next::Close) => {
                    socket.linger(self.now, SILENCE_MAX)?;
                    return Ok(Disposition::Keep);
                }
                Some(Next::NeedsInput) => return Ok(Disposition::Keep),
            }
        }
    }

    /// Lets other connections run. This one continues when its socket is writable, which is usually
    /// in the event loop's next round.
    fn yield_turn(&self, socket: &mut ClientSocket) {
        socket.has_yielded = true;
        if socket.has_replies() {
            socket.deadline.get_or_insert(self.now + self.port.front.options.write_timeout);
        }
    }

    /// Queues `request` for the next batch. If the queue is full, answers it with that error.
    fn enqueue(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: StoreRequest,
        forecast: Forecast,
    ) {
        if let Err(error) = self.batches.push(token, request, forecast, self.now) {
            let retry = socket.answer(Err(&error), Duration::ZERO, self.now);
            assert!(retry.is_none(), "a request that failed is not sent again");
        }
    }
}
