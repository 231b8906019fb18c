//! The usual cluster behind proxies, which cut or slow the link between two nodes.
//!
//! A node listens on [`NODE_HOST`], and a proxy of the test listens at its peer address. The proxy
//! reads the dialer's id and the lane from the hello, so the nodes must have no secret. Clients and
//! tools reach the nodes directly.
//!
//! Bytes that are held back arrive when the link is mended, as TCP's retransmissions would.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock::rpc::Lane;
use oarlock_processes::Leader;
use parking_lot::{Condvar, Mutex};

use crate::processes::{Nodes, Start, wait_for};

/// Where the nodes listen. Their peer addresses have the same ports on 127.0.0.1.
const NODE_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// The length of a node's hello, and the offsets of two fields, as `oarlock::rpc::tcp` lists them.
const HELLO_LEN: usize = 36;
const DIALER_AT: usize = 18;
const LANE_AT: usize = 34;

const LANES: [Lane; 2] = [Lane::Urgent, Lane::Bulk];

/// The proxies of a cluster. Dropping this value closes them.
pub(crate) struct Links {
    faults: Arc<Faults>,
    proxies: Vec<SocketAddr>,
}

impl Links {
    /// Starts three new nodes behind proxies.
    pub(crate) fn start() -> (Nodes, Self) {
        Self::start_in(tempfile::tempdir().expect("a temporary directory"), Start::default())
    }

    /// Starts three new nodes behind proxies, with their directories in `dir`, and waits until each has the log.
    pub(crate) fn start_in(dir: tempfile::TempDir, start: Start) -> (Nodes, Self) {
        let nodes = Nodes::start_on(Some(NODE_HOST), dir, start);
        let mut links = Self { faults: Arc::default(), proxies: Vec::new() };
        (1..=3).for_each(|id| links.add_proxy(&nodes, id));
        nodes.wait_for_bootstrap();
        (nodes, links)
    }

    /// Puts a proxy before node `id`. A node that joins or moves needs one before it starts.
    pub(crate) fn add_proxy(&mut self, nodes: &Nodes, id: usize) {
        let address: SocketAddr = nodes.peer_addr(id).parse().expect("a numeric address");
        let listener = TcpListener::bind(address).expect("the peer address is free");
        let target = SocketAddr::new(NODE_HOST, address.port());
        let proxy = Proxy { id, target, faults: Arc::clone(&self.faults) };
        thread::spawn(move || proxy.accept(&listener));
        self.proxies.push(address);
    }

    /// Holds back all bytes between the two nodes.
    pub(crate) fn cut(&self, one: usize, other: usize) {
        self.hold(one, other);
        self.hold(other, one);
    }

    /// Holds back the bytes that node `from` sends to node `to`: its requests and its replies.
    pub(crate) fn hold(&self, from: usize, to: usize) {
        for lane in LANES {
            self.hold_lane(from, to, lane);
        }
    }

    /// Like [`hold`](Self::hold), for the connections of one lane.
    pub(crate) fn hold_lane(&self, from: usize, to: usize, lane: Lane) {
        self.faults.set(Flow { from, to, lane }, Some(Fault::Held));
    }

    /// Delays each read of up to 64 KiB that node `from` sends to node `to`.
    pub(crate) fn slow(&self, from: usize, to: usize, delay: Duration) {
        for lane in LANES {
            self.faults.set(Flow { from, to, lane }, Some(Fault::Delayed(delay)));
        }
    }

    /// Ends all faults between the two nodes.
    pub(crate) fn mend(&self, one: usize, other: usize) {
        for lane in LANES {
            self.faults.set(Flow { from: one, to: other, lane }, None);
            self.faults.set(Flow { from: other, to: one, lane }, None);
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.faults.state.lock().is_closed = true;
        self.faults.changed.notify_all();
        for proxy in &self.proxies {
            // The connection wakes the accepting thread, which then sees the shutdown.
            drop(TcpStream::connect(proxy));
        }
    }
}

/// The bytes that one node sends to another on the connections of one lane.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Flow {
    from: usize,
    to: usize,
    lane: Lane,
}

#[derive(Clone, Copy)]
enum Fault {
    Held,
    Delayed(Duration),
}

/// What the test tells all proxies.
#[derive(Default)]
struct Faults {
    state: Mutex<FaultsState>,
    /// Notified when `state` changes.
    changed: Condvar,
}

#[derive(Default)]
struct FaultsState {
    by_flow: HashMap<Flow, Fault>,
    is_closed: bool,
}

impl Faults {
    fn set(&self, flow: Flow, fault: Option<Fault>) {
        let mut state = self.state.lock();
        match fault {
            Some(fault) => state.by_flow.insert(flow, fault),
            None => state.by_flow.remove(&flow),
        };
        self.changed.notify_all();
    }

    /// Waits until bytes of `flow` that have arrived just now may pass. Fails on shutdown.
    fn wait_for_passage(&self, flow: Flow) -> io::Result<()> {
        let arrived = Instant::now();
        let mut state = self.state.lock();
        while !state.is_closed {
            match state.by_flow.get(&flow).copied() {
                Some(Fault::Held) => self.changed.wait(&mut state),
                Some(Fault::Delayed(delay)) if arrived.elapsed() < delay => {
                    self.changed.wait_until(&mut state, arrived + delay);
                }
                Some(Fault::Delayed(_)) | None => return Ok(()),
            }
        }
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    /// Forwards the bytes of `flow` until either side ends, and then closes both.
    fn forward(&self, flow: Flow, mut source: &TcpStream, mut sink: &TcpStream) {
        let mut buffer = vec![0; 64 << 10];
        loop {
            // A reset ends the stream as a close does, and neither passes a cut link.
            let len = source.read(&mut buffer).unwrap_or(0);
            let sent = self.wait_for_passage(flow).and_then(|()| sink.write_all(&buffer[..len]));
            if len == 0 || sent.is_err() {
                break;
            }
        }
        for stream in [source, sink] {
            // This fails only for a connection that has ended already.
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}

/// The proxy before node `id`.
#[derive(Clone)]
struct Proxy {
    id: usize,
    target: SocketAddr,
    faults: Arc<Faults>,
}

impl Proxy {
    fn accept(&self, listener: &TcpListener) {
        for dialer in listener.incoming() {
            if self.faults.state.lock().is_closed {
                return;
            }
            let proxy = self.clone();
            // An error closes the connection, which is how the dialer learns that the node is down.
            thread::spawn(move || dialer.and_then(|dialer| proxy.carry(dialer)));
        }
    }

    fn carry(&self, mut dialer: TcpStream) -> io::Result<()> {
        let mut hello = [0; HELLO_LEN];
        dialer.read_exact(&mut hello)?;
        let dialer_id = hello[DIALER_AT..].first_chunk().expect("the hello holds the id");
        let dialer_id = u64::from_le_bytes(*dialer_id) as usize;
        let lane = LANES.get(usize::from(hello[LANE_AT])).ok_or(io::ErrorKind::InvalidData)?;
        let requests = Flow { from: dialer_id, to: self.id, lane: *lane };
        let replies = Flow { from: self.id, to: dialer_id, lane: *lane };

        self.faults.wait_for_passage(requests)?;
        let mut node = TcpStream::connect(self.target)?;
        dialer.set_nodelay(true)?;
        node.set_nodelay(true)?;
        node.write_all(&hello)?;

        thread::scope(|scope| {
            scope.spawn(|| self.faults.forward(replies, &node, &dialer));
            self.faults.forward(requests, &dialer, &node);
        });
        Ok(())
    }
}

#[test]
fn leader_whose_links_are_cut_is_replaced_and_follows_when_they_are_mended() {
    let (nodes, links) = Links::start();
    let old = nodes.leadership();
    let others: Vec<usize> = (1..=3).filter(|&id| id != old.id).collect();
    let leader_at = |id| Leader::of(&nodes.status(id)?);

    for &other in &others {
        links.cut(old.id, other);
    }
    let new = wait_for("an election", || leader_at(others[0]).filter(|it| it.id != old.id));
    assert!(leader_at(old.id).is_none_or(|it| it.id != new.id || it.term < new.term));

    for &other in &others {
        links.mend(old.id, other);
        links.slow(other, old.id, Duration::from_millis(1));
    }
    wait_for("news of the election", || leader_at(old.id).filter(|it| it.term >= new.term));
}
