//! Accepts connections on a port, and distributes them over a few event loops.
//!
//! Another protocol may share the port. Its connections are recognised by their first byte, which
//! no Redis client sends. TLS is recognised in the same way, and both protocols run inside it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{Accepting, Listener, Stream, TlsAcceptor};
use oarlock_sync::threads::{LossHandler, LostThread, Thread, ThreadSupervisor};
use parking_lot::{Condvar, Mutex};
use socket2::Socket;

use super::connection::tls::SESSION_BYTES;
use super::event_loop::scheduling::use_batch_scheduling;
use super::event_loop::{DETECTING_MAX, EventLoop};
use super::event_queue::poller::Poller;
use super::event_queue::{AddressKind, EventQueue, NewConnection};
use super::server_state::FrontEnd;
use super::serving::memory::LoopHandle;
use super::serving::{OtherProtocol, PortState, PortTls};
use super::stream::ClientStream;

/// How often the accept thread checks for room while the port has too many connections.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The port holds at most this many connections more than it allows clients, since each connection
/// takes a file descriptor.
const EXTRA_CONNECTIONS_MAX: usize = 2 * DETECTING_MAX;

/// The TLS configuration of a port.
#[non_exhaustive]
pub struct RespTls {
    /// Starts each TLS session. The Cargo feature `tls` provides the implementation `TlsServer`.
    pub acceptor: Arc<dyn TlsAcceptor>,
    /// A second listener, which takes only TLS. The first then takes plaintext as well as TLS.
    /// Default: none, and the first takes only TLS.
    pub second_listener: Option<Listener>,
    /// Like [`OtherProtocol::serve`], for the connections that use TLS. Default: they are closed.
    pub serve_other: Option<Arc<dyn Fn(Stream) + Send + Sync>>,
}

impl RespTls {
    /// The clients' memory that an idle connection takes for TLS, in bytes.
    pub const SESSION_BYTES: usize = SESSION_BYTES;

    /// TLS for all connections of a port.
    pub fn new(acceptor: Arc<dyn TlsAcceptor>) -> Self {
        Self { acceptor, second_listener: None, serve_other: None }
    }
}

/// A port that Redis clients connect to. Dropping it calls [`RespListener::shutdown`].
///
/// If one of the port's threads fails, the port closes. A store of this crate or of
/// `oarlock-shards` then stops too, with a reason that names the thread. Conversely, the port
/// closes if a thread of such a store fails.
pub struct RespListener {
    acceptors: Arc<Acceptors>,
    local_addr: SocketAddr,
    event_loops: Mutex<Vec<Thread>>,
}

/// The accept threads of a port, and the dispatcher that they feed.
struct Acceptors {
    dispatcher: Arc<Dispatcher>,
    threads: Mutex<Vec<Accepting>>,
}

/// Passes new connections to the event loops in turn.
struct Dispatcher {
    port: Arc<PortState>,
    /// The kind of the first listener.
    address_kind: AddressKind,
    /// Counts connections. The count modulo the number of event loops selects the next one.
    turn: AtomicUsize,
    is_closing: Mutex<bool>,
    /// Predicate: `is_closing` is true.
    closing: Condvar,
}

impl RespListener {
    /// Starts the threads that serve the connections of `listener`. Connections of the `other`
    /// protocol are passed on to it.
    pub fn start(
        listener: impl Into<Listener>,
        front: Arc<FrontEnd>,
        other: Option<OtherProtocol>,
    ) -> io::Result<Self> {
        Self::start_with_tls(listener, front, other, None)
    }

    /// Like [`start`](Self::start). The connections with and without `tls` share the event loops, and
    /// the limits of clients and of memory.
    pub fn start_with_tls(
        listener: impl Into<Listener>,
        front: Arc<FrontEnd>,
        other: Option<OtherProtocol>,
        mut tls: Option<RespTls>,
    ) -> io::Result<Self> {
        let second = tls.as_mut().and_then(|tls| tls.second_listener.take());
        let address_kind = if tls.is_some() && second.is_none() {
            AddressKind::OnlyTls
        } else {
            AddressKind::Open
        };
        let tls =
            tls.map(|RespTls { acceptor, serve_other, .. }| PortTls { acceptor, serve_other });

        let listener = listener.into();
        let local_addr = match listener.unix_path() {
            Some(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            None => listener.local_addr()?,
        };
        let supervisor =
            front.store.thread_supervisor().or_else(ThreadSupervisor::current).unwrap_or_default();
        let _entered = supervisor.enter();

        let threads = front.options.threads.max(1);
        let loops = (0..threads).map(|_| Ok(LoopHandle::new(EventQueue::new(Poller::new()?))));
        let loops = loops.collect::<io::Result<_>>()?;
        let connections = AtomicUsize::new(0);
        let has_workers = AtomicBool::new(false);
        let dispatcher = Arc::new(Dispatcher {
            port: Arc::new(PortState { front, other, tls, connections, has_workers, loops }),
            address_kind,
            turn: AtomicUsize::new(0),
            is_closing: Mutex::new(false),
            closing: Condvar::new(),
        });

        // If a later step fails, dropping this value stops the threads that have started.
        let acceptors =
            Acceptors { dispatcher: Arc::clone(&dispatcher), threads: Mutex::default() };
        let this =
            Self { acceptors: Arc::new(acceptors), local_addr, event_loops: Mutex::default() };
        for number in 0..threads {
            let port = Arc::clone(&dispatcher.port);
            let body = move || run_event_loop(port, number);
            let thread = Thread::needed(format!("resp-{number}")).spawn_fallible(body)?;
            this.event_loops.lock().push(thread);
        }

        this.accept(listener, address_kind)?;
        if let Some(second) = second {
            this.accept(second, AddressKind::SecondForTls)?;
        }
        supervisor.stop_on_loss(&this.acceptors);
        Ok(this)
    }

    /// Also serves `listener`, on which this node acts only as a Sentinel.
    #[doc(hidden)]
    pub fn serve_as_sentinel(&self, listener: Listener) -> io::Result<()> {
        let requires_tls = self.acceptors.dispatcher.address_kind.requires_tls();
        self.accept(listener, AddressKind::Sentinel { requires_tls })
    }

    /// Also serves the Unix socket `listener`.
    #[doc(hidden)]
    pub fn serve_unix_socket(&self, listener: Listener) -> io::Result<()> {
        assert!(listener.unix_path().is_some(), "{listener:?} is not a Unix socket");
        self.accept(listener, AddressKind::Unix)
    }

    /// Starts the accept threads of `listener`. `tcp_kind` applies unless it is a Unix socket.
    fn accept(&self, listener: Listener, tcp_kind: AddressKind) -> io::Result<()> {
        let dispatcher = Arc::clone(&self.acceptors.dispatcher);
        let (address_kind, unix_addr) = match listener.unix_path() {
            Some(path) => {
                let mode = path.metadata()?.mode() & 0o777;
                dispatcher.port.front.unix_socket.get_or_init(|| (path.to_owned(), mode));
                (AddressKind::Unix, Some(Arc::<str>::from(format!("{}:0", path.display()))))
            }
            None => (tcp_kind, None),
        };
        let serve = move |socket: Socket, queued_at: Instant| {
            let stream = ClientStream::new(socket, unix_addr.clone());
            dispatcher.wait_for_room();
            dispatcher.dispatch(NewConnection { stream, address_kind, queued_at });
        };
        let accept_thread = listener.accept_with_arrival_time("resp-accept", serve)?;
        self.acceptors.threads.lock().push(accept_thread);
        Ok(())
    }

    /// The address that the port listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The number of bytes received from clients so far.
    pub fn bytes_in(&self) -> u64 {
        self.acceptors.dispatcher.port.front.stats.bytes_in.load(Ordering::Relaxed)
    }

    #[cfg(test)]
    pub(in crate::resp) fn bytes_out(&self) -> u64 {
        self.acceptors.dispatcher.port.front.stats.bytes_out.load(Ordering::Relaxed)
    }

    /// Serves a connection that was accepted elsewhere.
    pub fn serve_stream(&self, stream: TcpStream) {
        let dispatcher = &self.acceptors.dispatcher;
        let address_kind = dispatcher.address_kind;
        let stream = ClientStream::from(stream);
        dispatcher.dispatch(NewConnection { stream, address_kind, queued_at: Instant::now() });
    }

    /// Closes the port: stops accepting, answers the commands that have already arrived, closes all
    /// connections, and joins all threads. A second call does nothing.
    ///
    /// If any clients have popped jobs, their connections are closed first. The other connections
    /// stay open for one more second, so that a worker can still record its last job.
    ///
    /// Must not be called from one of the port's own threads.
    pub fn shutdown(&self) {
        self.acceptors.close();
        self.join_event_loops();
    }

    /// Stops accepting, serves all clients normally until no open connection is younger than `age`, and then
    /// [shuts down](Self::shutdown).
    ///
    /// This is for a port whose listening sockets another process continues to serve. A short-lived client, which
    /// usually cannot reconnect, finishes undisturbed. Old connections are not waited for, because they may never end.
    #[doc(hidden)]
    pub fn shutdown_after_recent_connections(&self, age: Duration) {
        self.acceptors.stop_accepting();
        for handle in &*self.acceptors.dispatcher.port.loops {
            // An event loop that has ended has nothing to close.
            let _ = handle.events.push(|events| events.shutdown_age = Some(age));
        }
        self.join_event_loops();
    }

    fn join_event_loops(&self) {
        let event_loops = std::mem::take(&mut *self.event_loops.lock());
        event_loops.into_iter().for_each(Thread::finish_or_raise);
    }
}

impl Drop for RespListener {
    fn drop(&mut self) {
        self.shutdown();
    }
}

impl Acceptors {
    /// Ends the accept threads. Every accepted connection is then in the queue of an event loop.
    fn stop_accepting(&self) {
        *self.dispatcher.is_closing.lock() = true;
        self.dispatcher.closing.notify_all();
        let accept_threads = std::mem::take(&mut *self.threads.lock());
        drop(accept_threads);
    }

    /// Ends the accept threads, and tells the event loops to end.
    fn close(&self) {
        self.stop_accepting();

        let deadline = Instant::now() + self.dispatcher.port.front.options.shutdown_grace;
        for handle in &*self.dispatcher.port.loops {
            // An event loop that has ended has nothing to close.
            let _ = handle.events.push(|events| events.shutdown_deadline = Some(deadline));
        }
    }
}

impl LossHandler for Acceptors {
    fn on_loss(&self, _: &LostThread) {
        self.close();
    }
}

impl Dispatcher {
    fn connections_max(&self) -> usize {
        self.port.front.clients_max() + EXTRA_CONNECTIONS_MAX
    }

    /// Passes `connection` to the next event loop, or closes it if the port has too many connections.
    fn dispatch(&self, connection: NewConnection) {
        let connections = self.port.connections.fetch_add(1, Ordering::Relaxed);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.port.loops.len();
        let mut connection = Some(connection);
        if connections < self.connections_max() {
            let events = &self.port.loops[turn].events;
            events.push(|events| events.streams.extend(connection.take()));
        }
        if let Some(connection) = connection {
            self.port.reject_connection(connection.stream);
        }
    }

    /// Blocks while the port has too many connections, but only if it requires a password. The
    /// event loops then soon make room by closing unauthenticated connections.
    fn wait_for_room(&self) {
        let mut is_closing = self.is_closing.lock();
        while self.port.connections.load(Ordering::Relaxed) >= self.connections_max()
            && self.port.front.needs_password()
            && !*is_closing
        {
            self.closing.wait_for(&mut is_closing, ACCEPT_PAUSE);
        }
    }
}

/// The body of an event loop's thread.
fn run_event_loop(port: Arc<PortState>, number: usize) -> io::Result<()> {
    let queue = Arc::clone(&port.loops[number].events);
    let _close = CloseOnDrop(&queue);
    use_batch_scheduling();
    EventLoop::new(port, number).run()
}

/// Closes an event loop's queue when its thread ends, even by a panic.
struct CloseOnDrop<'a>(&'a EventQueue);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        drop(self.0.close());
    }
}
