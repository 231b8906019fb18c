//! A TCP proxy that delays every byte, to simulate nodes that are far apart.
//!
//! It does not limit the bandwidth, lose data, delay the opening of a connection, or imitate TCP's
//! slow start. One thread relays all connections, so that it adds little load to the machine.
//!
//! The fault proxy of `oarlock-processes` does not fit here. It stops reading while it delays, which
//! limits the bandwidth, and its two threads for each connection would compete with the measured nodes.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::fd::OwnedFd;

pub(crate) const FAR_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The most bytes that one read takes.
const READ_BYTES: usize = 64 << 10;

/// The epoll token of the stop signal. The listeners have the tokens from 0 up, and the sockets of
/// the connections have the tokens after those.
const STOP_TOKEN: u64 = u64::MAX;

/// A running proxy. Dropping it stops the proxy and closes its connections.
pub(crate) struct DelayProxy {
    /// The port to connect to for each target, in the order of the targets.
    pub(crate) ports: Vec<u16>,
    stop: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl DelayProxy {
    /// Opens a port for each local port in `targets`. Each direction is delayed by `delay`.
    pub(crate) fn start(targets: &[u16], delay: Duration) -> io::Result<Self> {
        Self::listen(targets, delay, |_| (Ipv4Addr::LOCALHOST, 0))
    }

    /// Like [`start`](Self::start), but the proxy listens on [`FAR_HOST`], with the same port
    /// number as each target. A node can announce such an address as its own.
    pub(crate) fn start_at_far_host(targets: &[u16], delay: Duration) -> io::Result<Self> {
        Self::listen(targets, delay, |target| (FAR_HOST, target))
    }

    fn listen(
        targets: &[u16],
        delay: Duration,
        addr_for: fn(u16) -> (Ipv4Addr, u16),
    ) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let stop = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        epoll::add(&epoll, &stop, EventData::new_u64(STOP_TOKEN), EventFlags::IN)?;

        let mut routes = Vec::new();
        let mut ports = Vec::new();
        for &target in targets {
            let listener = TcpListener::bind(addr_for(target))?;
            listener.set_nonblocking(true)?;
            epoll::add(&epoll, &listener, EventData::new_u64(routes.len() as u64), EventFlags::IN)?;
            ports.push(listener.local_addr()?.port());
            routes.push(Route { listener, target });
        }

        let relay = Relay { epoll, routes, pairs: Vec::new(), delay, buffer: vec![0; READ_BYTES] };
        let thread =
            std::thread::Builder::new().name("delay-proxy".to_owned()).spawn(move || {
                if let Err(error) = relay.run() {
                    eprintln!("the delay proxy failed: {error}");
                }
            })?;
        Ok(Self { ports, stop, thread: Some(thread) })
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        // Ignore the result. The write fails only if the counter of the `eventfd` is full, and in
        // that case the thread is woken anyway.
        _ = rustix::io::write(&self.stop, &1u64.to_ne_bytes());
        _ = self.thread.take().map(JoinHandle::join);
    }
}

/// A listener, and the port to which its connections are forwarded.
struct Route {
    listener: TcpListener,
    target: u16,
}

struct Relay {
    epoll: OwnedFd,
    routes: Vec<Route>,
    /// `None` for a connection that has closed.
    pairs: Vec<Option<Pair>>,
    delay: Duration,
    buffer: Vec<u8>,
}

/// A proxied connection: its two sockets, and the delayed bytes for each of them.
struct Pair {
    sides: [TcpStream; 2],
    to: [DelayQueue; 2],
}

/// The delayed bytes for one socket.
#[derive(Default)]
struct DelayQueue {
    /// The chunks of data that are being delayed, oldest first, each with the time at which it must
    /// be forwarded. An empty chunk marks the end of the stream.
    pieces: VecDeque<(Instant, Vec<u8>)>,
    /// How many bytes of the first piece are written.
    written: usize,
    /// The socket's send buffer is full.
    is_full: bool,
}

impl DelayQueue {
    fn due(&self) -> Option<Instant> {
        self.pieces.front().filter(|_| !self.is_full).map(|(due, _)| *due)
    }

    /// Writes the pieces that are due. Returns `false` once the stream has ended.
    fn deliver(&mut self, mut socket: &TcpStream, now: Instant) -> io::Result<bool> {
        while self.due().is_some_and(|due| due <= now) {
            let Some((_, piece)) = self.pieces.front() else { break };
            if piece.is_empty() {
                socket.shutdown(Shutdown::Write)?;
                return Ok(false);
            }
            match socket.write(&piece[self.written..]) {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_full = true,
                Err(error) => return Err(error),
            }
            if self.written == piece.len() {
                self.pieces.pop_front();
                self.written = 0;
            }
        }
        Ok(true)
    }
}

impl Relay {
    fn run(mut self) -> io::Result<()> {
        let mut events = Vec::with_capacity(256);
        loop {
            self.wait()?;
            events.clear();
            let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
            epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), Some(&at_once))?;
            for event in &events {
                let flags = event.flags;
                let data = event.data;
                let Ok(token) = usize::try_from(data.u64()) else { return Ok(()) };
                if data.u64() == STOP_TOKEN {
                    return Ok(());
                }
                match token.checked_sub(self.routes.len()) {
                    None => self.accept(token),
                    Some(socket) => self.ready(socket / 2, socket % 2, flags),
                }
            }
            self.deliver();
        }
    }

    /// Waits until a socket is ready or a piece is due. Uses `poll` on the epoll descriptor,
    /// because `epoll` rounds its time-out to milliseconds.
    fn wait(&self) -> io::Result<()> {
        let dues =
            self.pairs.iter().flatten().flat_map(|pair| &pair.to).filter_map(DelayQueue::due);
        let wait = dues.min().map(|due| due.saturating_duration_since(Instant::now()));
        let timeout = wait.map(|wait| Timespec {
            tv_sec: i64::try_from(wait.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: i64::from(wait.subsec_nanos()),
        });
        match poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn accept(&mut self, route: usize) {
        let Route { listener, target } = &self.routes[route];
        // If either step fails, the connection is dropped and the node reconnects.
        let Ok((from, _)) = listener.accept() else { return };
        let Ok(to) = TcpStream::connect(("127.0.0.1", *target)) else { return };
        let pair = Pair { sides: [from, to], to: Default::default() };
        if self.register(&pair).is_ok() {
            self.pairs.push(Some(pair));
        }
    }

    fn register(&self, pair: &Pair) -> io::Result<()> {
        for (side, socket) in pair.sides.iter().enumerate() {
            socket.set_nonblocking(true)?;
            socket.set_nodelay(true)?;
            let token = self.routes.len() + self.pairs.len() * 2 + side;
            let flags = EventFlags::IN | EventFlags::OUT | EventFlags::ET;
            epoll::add(&self.epoll, socket, EventData::new_u64(token as u64), flags)?;
        }
        Ok(())
    }

    fn ready(&mut self, pair: usize, side: usize, flags: EventFlags) {
        let Some(Pair { sides, to }) = &mut self.pairs[pair] else { return };
        to[side].is_full &= !flags.contains(EventFlags::OUT);
        // The socket is edge-triggered, so it must be read until it is empty.
        loop {
            let read = (&sides[side]).read(&mut self.buffer);
            if read.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return;
            }
            let count = read.unwrap_or(0);
            let piece = self.buffer[..count].to_vec();
            to[1 - side].pieces.push_back((Instant::now() + self.delay, piece));
            if count == 0 {
                return;
            }
        }
    }

    fn deliver(&mut self) {
        let now = Instant::now();
        for slot in &mut self.pairs {
            let Some(Pair { sides, to }) = slot else { continue };
            let both = sides.iter().zip(to).map(|(socket, queue)| queue.deliver(socket, now));
            // Closing one direction closes both: no node uses a half-closed connection.
            if both.fold(false, |ends, goes_on| ends | !goes_on.unwrap_or(false)) {
                *slot = None;
            }
        }
    }
}
