//! A TCP proxy that injects faults.
//!
//! A [`Proxy`] accepts connections and forwards them to one target. For each connection, the test
//! chooses a [`Route`], which decides when the bytes of each direction are forwarded. The usual route
//! leads over two [`Link`]s, one for each direction, which the test can cut or slow down.
//!
//! Each direction has its own thread, which reads nothing more while its bytes are held back. So the
//! sender's socket buffer fills up, as it does when packets are lost. The held bytes are delivered when
//! the link is healed, as TCP's retransmissions would be.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The timeout for connecting to the target.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const READ_BYTES_MAX: usize = 64 << 10;

/// One direction of the network path between two nodes. Any number of connections may share it.
#[derive(Default)]
pub struct Link {
    state: Mutex<LinkState>,
    /// Notified when `state` changes.
    changed: Condvar,
}

#[derive(Default)]
struct LinkState {
    is_cut: bool,
    delay: Duration,
    is_closed: bool,
}

impl Link {
    /// Holds back all data, new connections and end-of-stream notifications until the link is
    /// healed.
    pub fn cut(&self) {
        self.update(|state| state.is_cut = true);
    }

    /// Delays each read of up to 64 KiB, so that a large message takes several times `delay`.
    pub fn slow(&self, delay: Duration) {
        self.update(|state| state.delay = delay);
    }

    /// Ends the cut and the delay.
    pub fn heal(&self) {
        self.update(|state| (state.is_cut, state.delay) = (false, Duration::ZERO));
    }

    /// Stops forwarding permanently, and releases the threads that wait for the link to heal.
    pub fn close(&self) {
        self.update(|state| state.is_closed = true);
    }

    fn update(&self, change: impl FnOnce(&mut LinkState)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    /// Waits until bytes that have just arrived may be forwarded. Returns false if the link is closed.
    fn wait_until_passable(&self) -> bool {
        let arrived = Instant::now();
        let mut state = self.state.lock();
        while !state.is_closed {
            let due = arrived + state.delay;
            if state.is_cut {
                self.changed.wait(&mut state);
            } else if Instant::now() < due {
                self.changed.wait_until(&mut state, due);
            } else {
                return true;
            }
        }
        false
    }
}

/// A callback that decides whether to forward data. It is called for each read, with the bytes and the socket that they
/// came from. An empty slice means the end of the stream. The callback may block. It returns true to forward the bytes,
/// and false to close the connection in both directions.
type Filter = Box<dyn FnMut(&[u8], &TcpStream) -> bool + Send>;

/// How one connection is forwarded.
#[must_use]
pub struct Route {
    preamble: Vec<u8>,
    requests: Filter,
    replies: Filter,
}

impl Route {
    /// A route over one link for each direction. This waits while `requests` is cut, because a cut
    /// also holds back new connections.
    pub fn over_links(requests: Arc<Link>, replies: Arc<Link>) -> io::Result<Self> {
        if !requests.wait_until_passable() {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        Ok(Self {
            preamble: Vec::new(),
            requests: Box::new(move |_, _| requests.wait_until_passable()),
            replies: Box::new(move |_, _| replies.wait_until_passable()),
        })
    }

    /// A route that passes each read from the client, and the client's socket, to `filter`. An empty
    /// read is the end of the stream. If `filter` returns false, the connection is closed.
    pub fn with_request_filter(
        filter: impl FnMut(&[u8], &TcpStream) -> bool + Send + 'static,
    ) -> Self {
        Self { preamble: Vec::new(), requests: Box::new(filter), replies: Box::new(|_, _| true) }
    }

    /// Sends `bytes` to the target first. Use this for data that was already read from the client
    /// in order to choose the route.
    pub fn with_preamble(self, bytes: &[u8]) -> Self {
        Self { preamble: bytes.to_vec(), ..self }
    }
}

/// A running proxy. Dropping it closes its listener and its connections.
pub struct Proxy {
    addr: SocketAddr,
    connections: Arc<Mutex<Connections>>,
    acceptor: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Connections {
    /// The client's and the target's socket of each connection. They close when its threads end.
    sockets: Vec<Weak<[TcpStream; 2]>>,
    is_stopped: bool,
}

impl Proxy {
    /// Listens at `addr`, and forwards each connection to `target` by the route that `choose_route`
    /// returns for it. That function runs on the connection's own thread, so it may block.
    pub fn start(
        addr: SocketAddr,
        target: SocketAddr,
        choose_route: impl Fn(&TcpStream) -> io::Result<Route> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(addr)?;
        let addr = listener.local_addr()?;
        let connections = Arc::<Mutex<Connections>>::default();

        let shared = Arc::new((choose_route, Arc::clone(&connections)));
        let acceptor = thread::spawn(move || {
            for client in listener.incoming() {
                if shared.1.lock().is_stopped {
                    return;
                }
                let Ok(client) = client else { continue };
                let shared = Arc::clone(&shared);
                // An error closes the connection, which tells the client that the target is down.
                thread::spawn(move || {
                    let (choose_route, connections) = &*shared;
                    relay(choose_route(&client)?, client, target, connections)
                });
            }
        });
        Ok(Self { addr, connections, acceptor: Some(acceptor) })
    }

    /// Where the proxy listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Closes all established connections, even those whose links are cut.
    pub fn reset(&self) {
        let sockets = std::mem::take(&mut self.connections.lock().sockets);
        for pair in sockets.iter().filter_map(Weak::upgrade) {
            pair.iter().for_each(close);
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.connections.lock().is_stopped = true;
        self.reset();

        // Connect to the proxy, to wake the thread that is blocked in `accept`. That thread then sees that the proxy
        // has stopped.
        if TcpStream::connect_timeout(&self.addr, CONNECT_TIMEOUT).is_ok() {
            drop(self.acceptor.take().map(JoinHandle::join));
        }
    }
}

/// Connects to `target`, and forwards both directions until they have ended.
fn relay(
    route: Route,
    client: TcpStream,
    target: SocketAddr,
    connections: &Mutex<Connections>,
) -> io::Result<()> {
    let mut server = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    server.write_all(&route.preamble)?;

    let pair = Arc::new([client, server]);
    let mut connections = connections.lock();
    if connections.is_stopped {
        return Ok(());
    }
    connections.sockets.retain(|pair| pair.strong_count() > 0);
    connections.sockets.push(Arc::downgrade(&pair));
    drop(connections);

    let [client, server] = &*pair;
    thread::scope(|scope| {
        scope.spawn(|| forward(server, client, route.replies));
        forward(client, server, route.requests);
    });
    Ok(())
}

/// Forwards one direction, and then the end of its stream.
fn forward(mut source: &TcpStream, mut sink: &TcpStream, mut filter: Filter) {
    let mut buffer = vec![0; READ_BYTES_MAX];
    loop {
        // Treat a reset as the end of the stream. It is then held back by a cut link, like any other data.
        let len = source.read(&mut buffer).unwrap_or(0);
        if !filter(&buffer[..len], source) {
            return [source, sink].into_iter().for_each(close);
        }
        if len == 0 || sink.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    drop(sink.shutdown(Shutdown::Write));
    drop(source.shutdown(Shutdown::Read));
}

fn close(socket: &TcpStream) {
    // This fails only if the connection has ended already.
    drop(socket.shutdown(Shutdown::Both));
}
