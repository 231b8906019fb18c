//! What an event loop does for one of its connections: it tells the protocols apart, reads, executes, replies, and ends
//! the connection. None of it waits.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::Answer;

use super::batch::{Batches, Returns};
use super::connection::{ClientSocket, SILENCE_MAX, Stage, is_passing};
use super::conversation::{Conversation, Next};
use super::event_queue::{ClientHandle, Ready};
use super::pipeline::StoreRequest;
use super::server_state::FrontEnd;
use crate::error::ExecuteError;

/// What one read takes at most, in bytes.
const READ_BYTES: usize = 64 << 10;

/// No longer than this is a client waited for that goes on sending, though this node ends its connection.
const PATIENCE: Duration = Duration::from_secs(60);

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// How often a client's replies are written before other connections have their turn: commands that need no store may be
/// many, and take long.
const TURNS: usize = 4;

/// A protocol that shares the port.
#[derive(Clone)]
pub struct OtherProtocol {
    /// What its connections begin with.
    pub first_byte: u8,
    /// Takes over such a connection, of which nothing has been read. Must return soon.
    pub serve: Arc<dyn Fn(TcpStream) + Send + Sync>,
}

/// What a port's threads have in common.
pub(super) struct Common {
    pub(super) front: Arc<FrontEnd>,
    pub(super) other: Option<OtherProtocol>,
    /// How many connections there are.
    pub(super) connections: AtomicUsize,
}

impl Common {
    /// There is no room for a connection that was counted.
    pub(super) fn turn_away(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.front.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
    }
}

/// What is to become of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    /// It is of the other protocol.
    GoesOver,
    Ends,
}

/// What an event loop serves its connections with. An error of any of its methods means that the client is gone.
pub(super) struct Worker {
    pub(super) common: Arc<Common>,
    pub(super) batches: Batches,
    /// When this round of the event loop began.
    pub(super) now: Instant,
    input: Vec<u8>,
}

impl Worker {
    pub(super) fn new(common: Arc<Common>, batches: Batches) -> Self {
        Self { common, batches, now: Instant::now(), input: vec![0; READ_BYTES] }
    }

    /// The socket is ready.
    pub(super) fn on_ready(
        &mut self,
        socket: &mut ClientSocket,
        Ready { token, read, gone }: Ready,
    ) -> io::Result<Fate> {
        let may_read = socket.noted.interest.read;
        if gone && !may_read {
            return Ok(Fate::Ends);
        }
        match socket.stage {
            Stage::Undecided { .. } => self.tell_apart(token, socket),
            Stage::Talking(_) => {
                if (read || gone) && may_read {
                    self.read(socket)?;
                }
                self.go_on(token, socket)
            }
            Stage::Leaving { .. } => {
                let read = socket.read(&mut self.input)?;
                if read.is_some() {
                    socket.stay(self.now);
                }
                Ok(if read == Some(0) { Fate::Ends } else { Fate::Stays })
            }
        }
    }

    /// The store has answered.
    pub(super) fn on_answers(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
    ) -> io::Result<Fate> {
        socket.closed_loop.answered(self.now, took);
        if let Some(again) = socket.answer(result, took, self.now) {
            let before = socket.again.replace(again);
            assert!(before.is_none(), "one request is answered at a time");
        }
        self.go_on(token, socket)
    }

    /// The deadline of the connection has come.
    pub(super) fn on_deadline(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Fate> {
        let Stage::Undecided { .. } = socket.stage else { return Ok(Fate::Ends) };
        self.welcome(token, socket)?;
        self.go_on(token, socket)
    }

    /// The connection is to end: what has come by now is answered, and no more.
    pub(super) fn end_input(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Fate> {
        if matches!(socket.stage, Stage::Leaving { .. }) {
            return Ok(Fate::Stays);
        }
        socket.end_input();
        match socket.stage {
            Stage::Undecided { .. } if socket.ended => Ok(Fate::Ends),
            Stage::Undecided { .. } => self.tell_apart(token, socket),
            _ => self.go_on(token, socket),
        }
    }

    /// Finds out which protocol the connection speaks, and begins to serve it if it is a client's.
    fn tell_apart(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Fate> {
        let Stage::Undecided { crowded } = socket.stage else { return Ok(Fate::Stays) };
        let mut byte = [0];
        let first = match socket.stream.peek(&mut byte) {
            Ok(len) => (len > 0).then_some(byte[0]),
            Err(error) if is_passing(&error) => return Ok(Fate::Stays),
            Err(error) => return Err(error),
        };
        let other = self.common.other.as_ref().map(|other| other.first_byte);
        if first.is_some() && first == other {
            return Ok(Fate::GoesOver);
        }
        if first.is_none() && !crowded {
            return Ok(Fate::Ends);
        }
        self.welcome(token, socket)?;
        if matches!(socket.stage, Stage::Talking(_)) {
            self.read(socket)?;
        }
        self.go_on(token, socket)
    }

    /// Begins a conversation, if there may be one more.
    fn welcome(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<()> {
        let front = &self.common.front;
        socket.stream.set_nodelay(true)?;
        let addrs = (socket.stream.peer_addr()?, socket.stream.local_addr()?);
        let handle = ClientHandle { events: Arc::clone(&self.batches.events), token };
        let Some(client) = front.add_client(Some(addrs), Some(handle)) else {
            front.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
            socket.say(TOO_MANY);
            socket.write(front, self.now)?;
            return socket.leave(self.now, PATIENCE);
        };
        front.stats.connections.fetch_add(1, Ordering::Relaxed);
        socket.deadline = None;
        socket.stage = Stage::Talking(Box::new(Conversation::new(Arc::clone(front), client)));
        Ok(())
    }

    fn read(&mut self, socket: &mut ClientSocket) -> io::Result<()> {
        if let Some(len @ 1..) = socket.read(&mut self.input)? {
            socket.feed(&self.input[..len], &self.common.front, self.now);
        }
        Ok(())
    }

    /// Executes what has come, until something is missing: answers, bytes, or a client that takes its
    /// replies.
    fn go_on(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Fate> {
        let mut turn = 0;
        socket.goes_on = false;
        loop {
            socket.write(&self.common.front, self.now)?;
            if socket.has_replies() {
                return Ok(Fate::Stays);
            }
            if let Some(again) = socket.again.take() {
                let returns = socket.closed_loop.goes_on();
                self.ask(token, socket, again, returns);
            }
            match socket.advance(self.now) {
                Some(Next::More) if turn < TURNS => turn += 1,
                // It goes on once the socket takes what there is: at once, as a rule, but behind others.
                Some(Next::More) => {
                    socket.goes_on = true;
                    if socket.has_replies() {
                        let patience = self.common.front.options.write_timeout;
                        socket.deadline.get_or_insert(self.now + patience);
                    }
                    return Ok(Fate::Stays);
                }
                // There is nothing to send: each reply comes behind those that are missing.
                Some(Next::NeedsAnswers) => return Ok(Fate::Stays),
                Some(Next::Ask(request)) => {
                    let returns = socket.closed_loop.asks(self.now);
                    self.ask(token, socket, request, returns);
                }
                Some(next) if socket.has_replies() => {
                    socket.write(&self.common.front, self.now)?;
                    let is_over = matches!(next, Next::Close) || socket.ended;
                    if socket.has_replies() || !is_over {
                        return Ok(Fate::Stays);
                    }
                }
                Some(_) if socket.ended && socket.is_cut_short() => {
                    socket.leave(self.now, PATIENCE)?;
                    return Ok(Fate::Stays);
                }
                Some(_) if socket.ended => return Ok(Fate::Ends),
                // The client ended the conversation, or broke the protocol.
                Some(Next::Close) => {
                    socket.leave(self.now, SILENCE_MAX)?;
                    return Ok(Fate::Stays);
                }
                Some(Next::NeedsInput) | None => return Ok(Fate::Stays),
            }
        }
    }

    /// Asks the store; if too much is asked already, that is the answer.
    fn ask(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: StoreRequest,
        returns: Returns,
    ) {
        if let Err(error) = self.batches.push(token, request, returns, self.now) {
            let again = socket.answer(Err(&error), Duration::ZERO, self.now);
            assert!(again.is_none(), "after an error nothing is asked again");
        }
    }
}
