//! Listening sockets, and the threads that accept connections from them.
//!
//! A name can resolve to several local addresses, as `localhost` does to 127.0.0.1 and `::1`. A
//! client may pick any of them, so a listener has a socket for each.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use oarlock_sync::threads::Thread;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use socket2::SockRef;

use crate::tcp::socket;

/// The length of the kernel's accept queue. In a measurement with 3,000 simultaneous connections and the usual length
/// of 128, up to 1,863 of them waited a second or more. With this length none did. The kernel's own limit
/// (`net.core.somaxconn`) is normally 4,096.
const BACKLOG: i32 = 4096;
/// After this many consecutive failures of `accept`, the thread pauses after each further one,
/// because the cause persists (too many open files, for example). A single failure only means that
/// one remote has already closed its connection.
const ACCEPT_FAILURES_MAX: u32 = 16;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The sockets that listen on one address. Dropping this value frees the address.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<TcpListener>,
    /// The kernel queues connections from this time on, although no thread accepts them yet. For a
    /// socket that was bound elsewhere, this is the time at which the listener took it over.
    bound_at: Instant,
}

impl Listener {
    /// Listens on every address that `address` resolves to. Addresses that this machine does not
    /// have are skipped, as long as one remains.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let mut sockets: Vec<TcpListener> = Vec::new();
        let mut bound = Vec::new();
        let mut missing = None;
        let addresses: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
        let bound_at = Instant::now();
        for &address in &addresses {
            // With port 0, each socket would get a different port, so only the first is bound.
            if bound.contains(&address) || (address.port() == 0 && !bound.is_empty()) {
                continue;
            }
            match TcpListener::bind(address) {
                Ok(socket) => {
                    bound.push(address);
                    sockets.push(socket);
                }
                Err(error) if is_missing_here(&error) => _ = missing.get_or_insert(error),
                Err(error) if addresses.len() == 1 => return Err(error),
                Err(error) => {
                    return Err(io::Error::new(error.kind(), format!("{address}: {error}")));
                }
            }
        }

        match (sockets.is_empty(), missing) {
            (false, _) => Ok(Self { sockets, bound_at }),
            (true, Some(error)) => Err(error),
            (true, None) => Err(io::Error::new(ErrorKind::NotFound, "the name has no address")),
        }
    }

    /// The first address. All addresses have the same port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets[0].local_addr()
    }

    /// All addresses.
    pub fn local_addrs(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(TcpListener::local_addr).collect()
    }

    /// Starts a thread for each socket, which hands every connection to `serve`.
    pub fn accept(
        self,
        thread_name: &str,
        serve: impl Fn(TcpStream) + Send + Sync + 'static,
    ) -> io::Result<Accepting> {
        self.accept_with_arrival_time(thread_name, move |stream, _| serve(stream))
    }

    /// Like [`accept`](Self::accept). `serve` also gets the earliest time at which the connection
    /// may have entered the kernel's accept queue. That time does not account for a process pause
    /// that began while the queue was empty.
    #[doc(hidden)]
    pub fn accept_with_arrival_time(
        mut self,
        thread_name: &str,
        serve: impl Fn(TcpStream, Instant) + Send + Sync + 'static,
    ) -> io::Result<Accepting> {
        let serve = Arc::new(serve);
        // If an error returns early, dropping `accepting` ends the threads already started.
        let (until, ended) = bounded(0);
        let mut accepting = Accepting { until: Some(until), threads: Vec::new() };
        for socket in std::mem::take(&mut self.sockets) {
            SockRef::from(&socket).listen(BACKLOG)?;
            let socket = Arc::new(socket);
            let ended = ended.clone();
            let serve = Arc::clone(&serve);
            let mut queue = AcceptQueue { socket: Arc::clone(&socket), empty_at: self.bound_at };
            let body = move || accept_all(|| queue.accept(), &ended, &*serve);
            let thread = Thread::needed(thread_name).spawn(body)?;
            accepting.threads.push((socket, thread));
        }
        Ok(accepting)
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self { sockets: vec![socket], bound_at: Instant::now() }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Shut the sockets down explicitly. A child process that is being started shares them until it calls `exec`, so
        // merely closing them would leave the address in use until then. Errors are ignored, because some systems
        // cannot shut down a listening socket.
        for socket in &self.sockets {
            _ = SockRef::from(socket).shutdown(Shutdown::Both);
        }
    }
}

/// Whether this machine lacks the address, or its address family: IPv6 may be disabled.
fn is_missing_here(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT))
}

/// The threads that accept a [`Listener`]'s connections. Dropping this value ends them and closes
/// the sockets.
#[derive(Debug)]
pub struct Accepting {
    /// The threads accept until this is dropped.
    until: Option<Sender<Infallible>>,
    threads: Vec<(Arc<TcpListener>, Thread)>,
}

impl Drop for Accepting {
    fn drop(&mut self) {
        drop(self.until.take());
        for (listener, thread) in self.threads.drain(..) {
            match socket::wake_listener(&listener) {
                Ok(()) => drop(thread),
                // Leak the thread rather than block for ever.
                Err(e) => {
                    log::error!(target: "NETW", "a listener cannot be closed: {e}");
                    thread.detach();
                }
            }
        }
    }
}

/// The kernel's queue of the connections that one socket has not accepted yet.
///
/// `accept` does not report how long a connection has waited. But every queued connection arrived
/// after the queue was last empty. That bound holds whatever has delayed the accept thread: a slow
/// start, a lack of file descriptors, or a `serve` callback that blocks.
struct AcceptQueue {
    socket: Arc<TcpListener>,
    /// When the queue was last known to be empty.
    empty_at: Instant,
}

impl AcceptQueue {
    /// Waits for a connection, and returns it with the earliest time at which it may have arrived.
    fn accept(&mut self) -> io::Result<(TcpStream, Instant)> {
        let was_empty = self.is_empty();
        let accepted = self.socket.accept();
        // On an empty queue, `accept` returns as soon as a connection arrives. So the queue has
        // been empty until now, however long the call has blocked.
        if was_empty {
            self.empty_at = Instant::now();
        }
        accepted.map(|(stream, _)| (stream, self.empty_at))
    }

    fn is_empty(&self) -> bool {
        let mut polled = [PollFd::new(&*self.socket, PollFlags::IN)];
        retry_on_intr(|| poll(&mut polled, Some(&Timespec::default()))) == Ok(0)
    }
}

fn accept_all(
    mut accept: impl FnMut() -> io::Result<(TcpStream, Instant)>,
    ended: &Receiver<Infallible>,
    serve: &(impl Fn(TcpStream, Instant) + ?Sized),
) {
    let mut failures = 0;
    loop {
        Thread::checkpoint();
        let accepted = accept();
        if ended.try_recv() == Err(TryRecvError::Disconnected) {
            return;
        }
        match accepted {
            Ok((stream, arrived_at)) => {
                failures = 0;
                serve(stream, arrived_at);
            }
            Err(e) => {
                failures += 1;
                if failures == ACCEPT_FAILURES_MAX {
                    log::error!(target: "NETW", "cannot accept connections: {e}");
                }
                if failures >= ACCEPT_FAILURES_MAX
                    && ended.recv_timeout(ACCEPT_PAUSE) == Err(RecvTimeoutError::Disconnected)
                {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn hundreds_of_connections_can_wait_to_be_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (go_on, held) = bounded::<()>(0);
        let _accepting = listener.accept("test-accept", move |_| _ = held.recv()).unwrap();
        // Dropped before the thread is joined.
        let _go_on = go_on;
        for nth in 0..allowed.trim().parse::<u32>().unwrap().min(500) {
            let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10));
            assert!(stream.is_ok(), "connection {nth}: {stream:?}");
        }
    }

    #[virtual_time::test]
    fn an_error_of_one_connection_delays_no_other() {
        const FAILURES: u32 = 200;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).unwrap();
        let (until, ended) = bounded(0);
        let mut until = Some(until);
        let mut calls = 0;
        let served = std::cell::Cell::new(0);
        let accept = || {
            calls += 1;
            until.take_if(|_| calls > 2 * FAILURES);
            if calls % 2 == 1 {
                Err(Errno::CONNABORTED.into())
            } else {
                Ok((stream.try_clone()?, Instant::now()))
            }
        };

        let began = Instant::now();
        accept_all(accept, &ended, &|_, _| served.set(served.get() + 1));
        assert_eq!(served.get(), FAILURES);
        assert!(began.elapsed() < ACCEPT_PAUSE * FAILURES / 2, "it pauses after each");
    }

    #[virtual_time::test]
    fn the_arrival_time_includes_a_wait_for_the_accept_thread_but_no_idle_time() {
        const WAIT: Duration = Duration::from_secs(5);
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, waits) = bounded(2);
        let serve = move |_: TcpStream, arrived_at: Instant| {
            sender.send(arrived_at.elapsed()).unwrap();
            std::thread::sleep(WAIT);
        };
        let _accepting = listener.accept_with_arrival_time("test-accept", serve).unwrap();

        std::thread::sleep(WAIT);
        let _streams = [(); 2].map(|()| TcpStream::connect(address).unwrap());
        assert!(waits.recv().unwrap() < WAIT / 2, "the first connection has not waited");
        assert!((WAIT..WAIT * 2).contains(&waits.recv().unwrap()));
    }

    #[test]
    fn a_listener_has_a_socket_for_each_address_that_the_machine_has() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let address = |ip: &str| SocketAddr::new(ip.parse().unwrap(), port);

        // 192.0.2.1 is reserved for documentation, so no machine has it.
        let name = ["127.0.0.1", "192.0.2.1", "127.0.0.2", "127.0.0.1"].map(address);
        let listener = Listener::bind(&name[..]).unwrap();
        assert_eq!(listener.local_addrs().unwrap(), [name[0], name[2]]);
        let accepting = listener.accept("test-accept", drop).unwrap();
        for address in [name[0], name[2]] {
            let mut stream = TcpStream::connect(address).unwrap();
            assert_eq!(stream.read(&mut [0]).unwrap(), 0, "it was accepted and closed");
        }

        let error = Listener::bind(&name[..]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        drop(accepting);
        assert!(TcpStream::connect(name[2]).is_err());
        assert!(Listener::bind(name[1]).is_err());
    }
}
