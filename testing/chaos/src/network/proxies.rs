//! A TCP proxy for each ordered pair of nodes, through which the first connects to the second.
//!
//! A link is one direction. A connection from node 1 to node 2 carries requests over the link 1 → 2
//! and replies over 2 → 1, so a cut holds back one of the two. Held-back bytes are delivered when
//! the link is healed, as TCP's retransmissions would be. A reset closes connections.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::{Condvar, Mutex};

use super::links::{CLIENT_PORT, Links, PEER_PORT};

/// How long a proxy tries to reach a node that does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Where proxies listen, each at an address of its own.
const PROXY_PORT: u16 = 7201;

/// One direction between two nodes.
#[derive(Default)]
struct Link {
    state: Mutex<LinkState>,
    /// Notified when `state` changes.
    changed: Condvar,
}

#[derive(Clone, Copy, Default)]
struct LinkState {
    cut: bool,
    delay: Duration,
    /// Whether the proxies are shutting down.
    is_closed: bool,
}

impl Link {
    fn set(&self, change: impl FnOnce(&mut LinkState)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    /// Waits until bytes that arrived at `came` may be forwarded. Returns false on shutdown.
    fn pass(&self, came: Instant) -> bool {
        let mut state = self.state.lock();
        loop {
            if state.is_closed {
                return false;
            }
            if state.cut {
                self.changed.wait(&mut state);
                continue;
            }
            let due = came + state.delay;
            if Instant::now() >= due {
                return true;
            }
            self.changed.wait_until(&mut state, due);
        }
    }
}

/// All links of a cluster, and their proxies.
pub(crate) struct Proxies {
    directions: BTreeMap<(usize, usize), Arc<Link>>,
    pairs: Vec<Arc<Proxy>>,
    acceptors: Vec<JoinHandle<()>>,
    loopback: Loopback,
}

/// The proxy through which node `from` connects to node `to`.
struct Proxy {
    from: usize,
    to: usize,
    address: SocketAddr,
    target: SocketAddr,
    there: Arc<Link>,
    back: Arc<Link>,
    /// Both sockets of every connection since the last reset.
    streams: Mutex<Vec<TcpStream>>,
}

impl Proxies {
    /// Proxies between all of nodes 1 to `count`.
    pub(super) fn start(count: usize) -> anyhow::Result<Self> {
        let pairs = || {
            (1..=count).flat_map(move |from| {
                (1..=count).filter(move |&to| to != from).map(move |to| (from, to))
            })
        };
        let directions: BTreeMap<_, _> =
            pairs().map(|pair| (pair, Arc::new(Link::default()))).collect();
        let loopback = Loopback::next();
        let mut between = Vec::new();
        let mut acceptors = Vec::new();
        for (from, to) in pairs() {
            let listener = TcpListener::bind(loopback.at(100 + 10 * from + to, PROXY_PORT))
                .context("cannot listen on the loopback addresses of the proxies")?;
            let proxy = Arc::new(Proxy {
                from,
                to,
                address: listener.local_addr()?,
                target: loopback.at(to, PEER_PORT),
                there: Arc::clone(&directions[&(from, to)]),
                back: Arc::clone(&directions[&(to, from)]),
                streams: Mutex::default(),
            });
            let accepting = Arc::clone(&proxy);
            acceptors.push(thread::spawn(move || accepting.accept(&listener)));
            between.push(proxy);
        }
        Ok(Self { directions, pairs: between, acceptors, loopback })
    }
}

impl Links for Proxies {
    fn client_addr(&self, id: usize) -> SocketAddr {
        self.loopback.at(id, CLIENT_PORT)
    }

    fn peer_addr(&self, id: usize) -> SocketAddr {
        self.loopback.at(id, PEER_PORT)
    }

    fn address(&self, from: usize, to: usize) -> SocketAddr {
        let proxy = self.pairs.iter().find(|proxy| (proxy.from, proxy.to) == (from, to));
        proxy.expect("every pair has a proxy").address
    }

    fn launch(&self, _: usize, program: &Path) -> Command {
        Command::new(program)
    }

    fn cut(&mut self, links: &[(usize, usize)]) -> anyhow::Result<()> {
        for link in links {
            self.directions[link].set(|state| state.cut = true);
        }
        Ok(())
    }

    fn slow(&mut self, links: &[(usize, usize)], delay: Duration) -> anyhow::Result<()> {
        for link in links {
            self.directions[link].set(|state| state.delay = delay);
        }
        Ok(())
    }

    fn reset(&mut self, one: usize, other: usize) -> anyhow::Result<()> {
        let between = |proxy: &&Arc<Proxy>| {
            (proxy.from, proxy.to) == (one, other) || (proxy.from, proxy.to) == (other, one)
        };
        self.pairs.iter().filter(between).for_each(|proxy| proxy.reset());
        Ok(())
    }

    fn unplug(&mut self, id: usize) -> anyhow::Result<()> {
        bail!("node {id} is on the loopback device, which cannot be unplugged")
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.directions.values().for_each(|link| link.set(|state| *state = LinkState::default()));
        Ok(())
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.directions.values().for_each(|link| link.set(|state| state.is_closed = true));
        for (proxy, acceptor) in self.pairs.iter().zip(self.acceptors.drain(..)) {
            proxy.reset();
            // Wakes the accepting thread, which then sees the shutdown.
            drop(TcpStream::connect_timeout(&proxy.address, CONNECT_TIMEOUT));
            drop(acceptor.join());
        }
    }
}

impl Proxy {
    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for dialled in listener.incoming() {
            if self.there.state.lock().is_closed {
                return;
            }
            let Ok(dialled) = dialled else { continue };
            let proxy = Arc::clone(self);
            // The thread is not joined. It ends with its connection, which a reset or the shutdown
            // closes.
            thread::spawn(move || drop(proxy.carry(dialled)));
        }
    }

    fn carry(&self, dialled: TcpStream) -> io::Result<()> {
        // A cut link also holds back new connections.
        if !self.there.pass(Instant::now()) {
            return Ok(());
        }
        let target = TcpStream::connect_timeout(&self.target, CONNECT_TIMEOUT)?;
        dialled.set_nodelay(true)?;
        target.set_nodelay(true)?;
        self.streams.lock().extend([dialled.try_clone()?, target.try_clone()?]);

        let requests = dialled.try_clone()?;
        let replies = target.try_clone()?;
        let back = Arc::clone(&self.back);
        thread::spawn(move || pump(replies, dialled, &back));
        pump(requests, target, &self.there);
        Ok(())
    }

    fn reset(&self) {
        for stream in self.streams.lock().drain(..) {
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}

/// Forwards bytes in one direction when `link` lets them pass, and then the end of the stream.
fn pump(mut from: TcpStream, mut to: TcpStream, link: &Link) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = from.read(&mut buffer).unwrap_or(0);
        if !link.pass(Instant::now()) || read == 0 || to.write_all(&buffer[..read]).is_err() {
            break;
        }
    }
    drop(to.shutdown(Shutdown::Write));
    drop(from.shutdown(Shutdown::Read));
}

/// Loopback addresses that are derived from the process id, so that fixed ports are free. Each
/// cluster of the process has its own offset to the ports, so several can run at once.
#[derive(Clone, Copy)]
struct Loopback(u16);

impl Loopback {
    fn next() -> Self {
        static CLUSTERS: AtomicU16 = AtomicU16::new(0);
        Self(CLUSTERS.fetch_add(1, Ordering::Relaxed) % (PEER_PORT - CLIENT_PORT))
    }

    fn at(self, last: usize, port: u16) -> SocketAddr {
        let [.., high, low] = std::process::id().to_be_bytes();
        let last = u8::try_from(last).expect("there are few nodes");
        SocketAddr::from((Ipv4Addr::new(127, 64 | (high & 63), low, last), port + self.0))
    }
}
