//! Listening sockets, and the threads that accept connections from them.
//!
//! A name can resolve to several local addresses, as `localhost` does to 127.0.0.1 and `::1`. A
//! client may pick any of them, so a listener has a socket for each.
//!
//! An accept thread normally blocks in `accept`, and `shutdown(2)` on the socket ends that wait. But a shutdown affects
//! every process that has the socket, and resets the connections in its accept queue. So a *shared* listener, whose
//! sockets may outlive this process, never shuts them down. Its threads wait in `poll`, and are woken through a second
//! descriptor.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use oarlock_sync::threads::Thread;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use socket2::Socket;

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
    sockets: Vec<Socket>,
    /// Whether another process may have the sockets too.
    is_shared: bool,
    /// Set if this is a Unix socket.
    unix_path: Option<PathBuf>,
    /// The kernel queues connections from this time on, although no thread accepts them yet. For a
    /// socket that was bound elsewhere, this is an estimate.
    bound_at: Instant,
}

impl Listener {
    /// Listens on every address that `address` resolves to. Addresses that this machine does not
    /// have are skipped, as long as one remains.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let mut sockets: Vec<Socket> = Vec::new();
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
                    sockets.push(socket.into());
                }
                Err(error) if is_missing_here(&error) => _ = missing.get_or_insert(error),
                Err(error) if addresses.len() == 1 => return Err(error),
                Err(error) => {
                    return Err(io::Error::new(error.kind(), format!("{address}: {error}")));
                }
            }
        }

        match (sockets.is_empty(), missing) {
            (false, _) => Ok(Self { sockets, is_shared: false, unix_path: None, bound_at }),
            (true, Some(error)) => Err(error),
            (true, None) => Err(io::Error::new(ErrorKind::NotFound, "the name has no address")),
        }
    }

    /// A shared listener on `sockets`, which already listen. They are either TCP sockets or one Unix socket. No
    /// connection in their accept queues is older than `queued_since`.
    #[doc(hidden)]
    pub fn from_shared(sockets: Vec<Socket>, queued_since: Instant) -> io::Result<Self> {
        let first = sockets.first().ok_or(ErrorKind::InvalidInput)?;
        let unix_path = first.local_addr()?.as_pathname().map(Path::to_owned);
        Ok(Self { sockets, is_shared: true, unix_path, bound_at: queued_since })
    }

    /// Makes this listener a shared one, and returns duplicates of its sockets for another process.
    #[doc(hidden)]
    pub fn share(&mut self) -> io::Result<Vec<Socket>> {
        self.is_shared = true;
        self.sockets.iter().map(Socket::try_clone).collect()
    }

    /// The path of a Unix socket.
    #[doc(hidden)]
    pub fn unix_path(&self) -> Option<&Path> {
        self.unix_path.as_deref()
    }

    /// The first address. All addresses have the same port.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.sockets[0].local_addr()?.as_socket().ok_or(ErrorKind::Unsupported)?)
    }

    /// All addresses.
    pub fn local_addrs(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets
            .iter()
            .filter_map(|it| it.local_addr().map(|it| it.as_socket()).transpose())
            .collect()
    }

    /// Starts a thread for each socket, which hands every connection to `serve`.
    pub fn accept(
        self,
        thread_name: &str,
        serve: impl Fn(TcpStream) + Send + Sync + 'static,
    ) -> io::Result<Accepting> {
        self.accept_with_arrival_time(thread_name, move |stream, _| serve(stream.into()))
    }

    /// Like [`accept`](Self::accept). `serve` also gets the earliest time at which the connection
    /// may have entered the kernel's accept queue. That time does not account for a process pause
    /// that began while the queue was empty.
    #[doc(hidden)]
    pub fn accept_with_arrival_time(
        mut self,
        thread_name: &str,
        serve: impl Fn(Socket, Instant) + Send + Sync + 'static,
    ) -> io::Result<Accepting> {
        let serve = Arc::new(serve);
        // If an error returns early, dropping `accepting` ends the threads already started.
        let (until, ended) = bounded(0);
        let (waker, woken) = self.is_shared.then(UnixStream::pair).transpose()?.unzip();
        let woken = woken.map(Arc::new);
        let mut accepting = Accepting { until: Some(until), waker, threads: Vec::new() };
        for socket in std::mem::take(&mut self.sockets) {
            socket.listen(BACKLOG)?;
            if self.is_shared {
                // Another process may take a connection between this one's `poll` and `accept`.
                socket.set_nonblocking(true)?;
            }
            let socket = Arc::new(socket);
            let ended = ended.clone();
            let serve = Arc::clone(&serve);
            let mut queue = AcceptQueue {
                socket: Arc::clone(&socket),
                woken: woken.clone(),
                empty_at: self.bound_at,
            };
            let body = move || accept_all(|| queue.accept(), &ended, &*serve);
            let thread = Thread::needed(thread_name).spawn(body)?;
            accepting.threads.push((socket, thread));
        }
        Ok(accepting)
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self {
            sockets: vec![socket.into()],
            is_shared: false,
            unix_path: None,
            bound_at: Instant::now(),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if self.is_shared {
            return;
        }
        // Shut the sockets down explicitly. A child process that is being started shares them until it calls `exec`, so
        // merely closing them would leave the address in use until then. Errors are ignored, because some systems
        // cannot shut down a listening socket.
        for socket in &self.sockets {
            _ = socket.shutdown(Shutdown::Both);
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
    /// Set for a shared listener. Closing it wakes the threads.
    waker: Option<UnixStream>,
    threads: Vec<(Arc<Socket>, Thread)>,
}

impl Drop for Accepting {
    fn drop(&mut self) {
        drop(self.until.take());
        let is_shared = self.waker.is_some();
        drop(self.waker.take());
        for (listener, thread) in self.threads.drain(..) {
            let woken = if is_shared { Ok(()) } else { socket::wake_listener(&listener) };
            match woken {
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
    socket: Arc<Socket>,
    /// Set for a shared listener. It becomes readable when the thread must end.
    woken: Option<Arc<UnixStream>>,
    /// When the queue was last known to be empty.
    empty_at: Instant,
}

impl AcceptQueue {
    /// Waits for a connection, and returns it with the earliest time at which it may have arrived.
    fn accept(&mut self) -> io::Result<(Socket, Instant)> {
        loop {
            let was_empty = self.is_empty();
            let accepted = self.wait_if_shared().and_then(|()| self.socket.accept());
            // On an empty queue, the wait ends as soon as a connection arrives. So the queue has
            // been empty until now, however long the wait has taken.
            if was_empty {
                self.empty_at = Instant::now();
            }
            match accepted {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock && self.woken.is_some() => {}
                accepted => return accepted.map(|(stream, _)| (stream, self.empty_at)),
            }
        }
    }

    /// Waits until a shared socket has a connection. Fails if the thread must end.
    fn wait_if_shared(&self) -> io::Result<()> {
        let Some(woken) = &self.woken else { return Ok(()) };
        let mut polled =
            [PollFd::new(&**woken, PollFlags::IN), PollFd::new(&*self.socket, PollFlags::IN)];
        retry_on_intr(|| poll(&mut polled, None))?;
        if polled[0].revents().is_empty() {
            Ok(())
        } else {
            Err(io::Error::other("the listener is closing"))
        }
    }

    fn is_empty(&self) -> bool {
        let mut polled = [PollFd::new(&*self.socket, PollFlags::IN)];
        retry_on_intr(|| poll(&mut polled, Some(&Timespec::default()))) == Ok(0)
    }
}

fn accept_all<S>(
    mut accept: impl FnMut() -> io::Result<(S, Instant)>,
    ended: &Receiver<Infallible>,
    serve: &(impl Fn(S, Instant) + ?Sized),
) {
    let mut failures = 0;
    loop {
        Thread::checkpoint();
        // A connection that has left the accept queue is served even if the listener is closing, because no other
        // process can take it any more.
        let served = accept().map(|(stream, arrived_at)| serve(stream, arrived_at));
        if ended.try_recv() == Err(TryRecvError::Disconnected) {
            return;
        }
        match served {
            Ok(()) => failures = 0,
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
        let serve = move |_: Socket, arrived_at: Instant| {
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
    fn a_shared_socket_keeps_queueing_connections_after_its_listener_has_closed() {
        let mut listener = Listener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let sockets = listener.share().unwrap();
        drop(listener.accept("test-accept", drop).unwrap());
        let _queued = TcpStream::connect(address).unwrap();

        let (sender, accepted) = bounded(1);
        let successor = Listener::from_shared(sockets, Instant::now()).unwrap();
        let _accepting =
            successor.accept("test-accept", move |_| sender.send(()).unwrap()).unwrap();
        accepted.recv_timeout(Duration::from_secs(10)).unwrap();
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
