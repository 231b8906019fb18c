//! Runs each HTTP connection on its own thread, and limits the number and duration of connections.
//!
//! A new connection is never refused. If there are too many, the oldest is closed instead, so slow or idle clients
//! cannot block a liveness or readiness probe.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{Accepting, Listener};
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex};

const CONNECTIONS_MAX: usize = 32;

/// A client has this long to send its request and to read the response.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// After the response, the node discards at most this many bytes while it waits for the client to close its side.
const DISCARDED_BYTES_MAX: u64 = 64 << 10;

const STACK_BYTES: usize = 256 << 10;

/// The open connections.
#[derive(Default)]
struct Open {
    /// The oldest is the first.
    sockets: Mutex<VecDeque<Arc<TcpStream>>>,
    /// Predicate: `sockets` is empty.
    closed: Condvar,
}

/// A socket whose reads and writes all fail after one deadline.
pub(super) struct TimedSocket {
    socket: Arc<TcpStream>,
    deadline: Instant,
    open: Arc<Open>,
}

/// Admits connections. Dropping this value closes those that are still open after `grace`.
struct Connections {
    open: Arc<Open>,
    grace: Duration,
}

/// Calls `serve` for each connection to `listener`. Dropping the result closes the listener and all connections.
pub(super) fn accept(
    listener: Listener,
    serve: impl Fn(&mut TimedSocket) -> io::Result<()> + Send + Sync + 'static,
) -> io::Result<Accepting> {
    accept_with_grace(listener, Duration::ZERO, serve)
}

/// Like [`accept`], but dropping the result first waits for at most `grace` until the open connections have ended.
pub(super) fn accept_with_grace(
    listener: Listener,
    grace: Duration,
    serve: impl Fn(&mut TimedSocket) -> io::Result<()> + Send + Sync + 'static,
) -> io::Result<Accepting> {
    let serve = Arc::new(serve);
    let connections = Connections { open: Arc::default(), grace };
    listener.accept("http-accept", move |socket| {
        let mut socket = connections.admit(socket);
        let serve = Arc::clone(&serve);
        let thread = Thread::optional("http").stack_bytes(STACK_BYTES);
        // If the thread cannot be started, the connection is closed. I/O errors affect only this client, and are
        // ignored.
        _ = thread.spawn_detached(move || _ = serve(&mut socket).and_then(|()| socket.close()));
    })
}

impl Connections {
    fn admit(&self, socket: TcpStream) -> TimedSocket {
        let socket = Arc::new(socket);
        let mut sockets = self.open.sockets.lock();
        sockets.push_back(Arc::clone(&socket));
        if sockets.len() > CONNECTIONS_MAX
            && let Some(oldest) = sockets.pop_front()
        {
            // This unblocks the thread that serves the connection.
            _ = oldest.shutdown(Shutdown::Both);
        }
        let deadline = Instant::now() + CONNECTION_TIME_MAX;
        TimedSocket { socket, deadline, open: Arc::clone(&self.open) }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        let mut sockets = self.open.sockets.lock();
        if !self.grace.is_zero() {
            self.open.closed.wait_while_for(&mut sockets, |it| !it.is_empty(), self.grace);
        }
        for socket in &*sockets {
            // This fails only if the client has closed the connection already.
            _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl TimedSocket {
    pub(super) fn client_addr(&self) -> io::Result<SocketAddr> {
        self.socket.peer_addr()
    }

    /// Returns the next byte without consuming it, or 0 if the client has closed its side.
    pub(super) fn peek_byte(&self) -> io::Result<u8> {
        let mut byte = [0];
        self.socket.set_read_timeout(self.time_left()?)?;
        self.socket.peek(&mut byte)?;
        Ok(byte[0])
    }

    /// Closes the sending side, and waits for the client to close its own. Closing a socket with unread bytes would
    /// reset the connection, and the client could miss the response.
    fn close(&mut self) -> io::Result<()> {
        self.socket.shutdown(Shutdown::Write)?;
        io::copy(&mut self.take(DISCARDED_BYTES_MAX), &mut io::sink()).map(drop)
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(self.time_left()?)?;
        (&*self.socket).read(buffer)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.set_write_timeout(self.time_left()?)?;
        (&*self.socket).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for TimedSocket {
    fn drop(&mut self) {
        self.open.sockets.lock().retain(|other| !Arc::ptr_eq(other, &self.socket));
        self.open.closed.notify_all();
    }
}
