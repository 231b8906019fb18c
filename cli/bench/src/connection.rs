//! One client of the load generator: a non-blocking socket, its buffers, and its unanswered
//! requests.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oarlock_rpc::tcp::Stream;

use super::options::{RunConfig, Target};
use super::protocol::{Answer, Decoded, Protocol, Request};
use super::workload::Kind;

/// The initial size of the input buffer, which grows for longer answers.
const INPUT_BYTES: usize = 4 << 10;

/// A request that awaits its answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) kind: Kind,
    pub(super) key: usize,
    /// For a write: its number in the checker.
    pub(super) number: u64,
    /// For a read: the result of `Checker::settled` for the key when the read was sent. A write that was acknowledged
    /// before this time had been overwritten, so the read must not return it.
    pub(super) settled: Option<Instant>,
    /// The time from which the request's latency counts.
    pub(super) since: Instant,
}

/// One client's connection.
pub(super) struct Connection {
    pub(super) stream: Stream,
    protocol: Box<dyn Protocol>,
    /// The input buffer: decoded bytes up to `decoded`, undecoded bytes up to `received`, and
    /// free space after that.
    input: Vec<u8>,
    decoded: usize,
    received: usize,
    output: Vec<u8>,
    /// The number of bytes of `output` that have been sent.
    sent: usize,
    /// Whether the socket is full, so that epoll watches for it to become writable.
    pub(super) waits_for_room: bool,
    pub(super) pending: VecDeque<Pending>,
}

impl Connection {
    /// Connects to `target`. The TLS handshake and `AUTH` are blocking, and each may take up to `timeout`.
    pub(super) fn open(
        target: &Target,
        config: &RunConfig,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let Target { name, addr } = target;
        let socket = TcpStream::connect_timeout(addr, timeout)
            .with_context(|| format!("cannot connect to {addr}; is a node running there?"))?;
        let stream = config.connector.redis_stream_over(socket, name, timeout)?;
        stream.socket().set_nonblocking(true)?;

        let mut protocol = config.protocol.new_protocol();
        let mut output = Vec::new();
        protocol.hello(&mut output);
        Ok(Self {
            stream,
            protocol,
            input: vec![0; INPUT_BYTES],
            decoded: 0,
            received: 0,
            output,
            sent: 0,
            waits_for_room: false,
            pending: VecDeque::new(),
        })
    }

    /// Queues a request; [`send`](Self::send) sends it.
    pub(super) fn queue(&mut self, request: Request<'_>, pending: Pending) {
        self.protocol.encode(request, &mut self.output);
        self.pending.push_back(pending);
    }

    /// Sends as much as the socket takes. Returns whether bytes are left.
    pub(super) fn send(&mut self) -> io::Result<bool> {
        while self.sent < self.output.len() {
            match self.stream.write(&self.output[self.sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => self.sent += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.output.clear();
        self.sent = 0;
        match self.stream.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            flushed => flushed.map(|()| false),
        }
    }

    /// If the oldest request has waited for `after` or longer, queues a message that prompts the server to process it.
    /// Only ZooKeeper needs this (see the module `zookeeper`).
    pub(super) fn remind(&mut self, now: Instant, after: Duration) {
        let is_late = |pending: &Pending| now.saturating_duration_since(pending.since) >= after;
        if self.pending.front().is_some_and(is_late) {
            self.protocol.remind(&mut self.output);
        }
    }

    /// Sends the protocol's message for closing the session, if that is possible without blocking. Does not wait for a
    /// reply.
    pub(super) fn say_goodbye(&mut self) {
        self.protocol.goodbye(&mut self.output);
        // A lost connection ends the session too.
        _ = self.send();
    }

    /// Reads from the socket once, and takes all plaintext that this yields.
    pub(super) fn receive(&mut self) -> io::Result<()> {
        self.read()?;
        while self.stream.has_unread() {
            self.read()?;
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        self.input.copy_within(self.decoded..self.received, 0);
        self.received -= self.decoded;
        self.decoded = 0;
        if self.received == self.input.len() {
            self.input.resize(self.received * 2, 0);
        }

        match self.stream.read(&mut self.input[self.received..]) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => {
                self.received += bytes;
                Ok(())
            }
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Decodes the next answer in the input buffer, and returns it with its request.
    pub(super) fn next_answer(&mut self) -> Result<Option<(Pending, Answer)>, String> {
        loop {
            let rest = &self.input[self.decoded..self.received];
            match self.protocol.decode(rest, &mut self.output)? {
                Decoded::Incomplete => return Ok(None),
                Decoded::Complete { bytes, answer } => {
                    self.decoded += bytes;
                    if let Some(answer) = answer {
                        let pending = self.pending.pop_front();
                        let pending = pending.ok_or("an unexpected answer")?;
                        return Ok(Some((pending, answer)));
                    }
                }
            }
        }
    }
}
