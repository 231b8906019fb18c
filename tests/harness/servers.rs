//! Starts, crashes, connects and disconnects the servers of a cluster on a simulated network.
//!
//! A *server* is a position in the cluster, from 0 to n - 1. The instance that runs there is its
//! *peer*. Each start creates a new peer with new client ends, so that a dead peer can never send
//! again. The methods have the same names as in the labs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use oarlock_labrpc::Network;
use oarlock_rpc::{End, Service};
use oarlock_storage::{Persister, Snapshot};
use parking_lot::Mutex;

use super::durable::Durable;
use super::random::Random;
use super::watchdog::Watchdog;
use super::{is_own_process, seed, threads, trace};

/// The instance that runs at a server. A clone is another handle to the same instance.
pub(crate) trait Peer: Clone + Send + Sync + 'static {
    /// Stops the peer, and waits for its threads.
    fn kill(&self);

    /// Describes the peer's state. The text is printed when a test hangs.
    fn describe(&self) -> String;
}

/// What a new peer starts from.
pub(crate) struct Origin {
    /// The ends to all servers, its own included.
    pub(crate) ends: Vec<Arc<dyn End>>,
    /// The state that the server's previous peer persisted.
    pub(crate) persister: Box<dyn Persister>,
    /// The snapshot in `persister`.
    pub(crate) snapshot: Option<Snapshot>,
    /// The seed of the peer's random choices.
    pub(crate) seed: u64,
}

/// The servers of one test. No other test runs in the same process.
pub(crate) struct Servers<P: Peer> {
    pub(super) n: usize,
    /// The number of server 0 in the network. Server `i` has the number `first + i`.
    first: usize,
    /// The source of the test's random choices.
    pub(crate) random: Random,
    pub(super) network: Network,
    pub(super) seed: u64,
    places: Arc<Mutex<Vec<Place<P>>>>,
    ended: AtomicBool,
    // Dropped last, so that the watchdog also notices a hang while the other fields are dropped.
    // Only a test's first `Servers` has a watchdog, and only that one shuts the network down.
    watchdog: Option<Watchdog>,
}

struct Place<P> {
    running: Option<Running<P>>,
    connected: bool,
    durable: Durable,
    incarnation: u64,
}

struct Running<P> {
    peer: P,
    /// The names of its client ends, by the server they lead to.
    ends: Vec<String>,
}

impl<P: Peer> Servers<P> {
    /// `n` servers where nothing runs yet, for the test `name`.
    pub(crate) fn new(name: &str, n: usize, reliable: bool) -> Self {
        assert!(is_own_process(), "a lab test begins with own_process!()");
        trace::begin();
        let seed = seed::of_this_test();
        let mut servers = Self::on(Network::new(seed), seed, 0, n);
        let watched = Arc::clone(&servers.places);
        let watchdog = Watchdog::new(name.to_owned(), seed, n, move |i| {
            let peer = watched.lock()[i].running.as_ref().map(|running| running.peer.clone());
            peer.map_or_else(|| "down".to_owned(), |peer| peer.describe())
        });
        servers.watchdog = Some(watchdog);
        servers.network.set_reliable(reliable);
        servers
    }

    /// `n` servers of another cluster on the same network, where they are numbered from `first`.
    pub(super) fn beside(&self, first: usize, n: usize) -> Self {
        Self::on(self.network.clone(), self.seed, first, n)
    }

    fn on(network: Network, seed: u64, first: usize, n: usize) -> Self {
        let place =
            |i| Place { running: None, connected: false, durable: Durable::new(i), incarnation: 0 };
        Self {
            n,
            first,
            random: Random::new(seed.wrapping_add(1)),
            network,
            seed,
            places: Arc::new(Mutex::new((first..first + n).map(place).collect())),
            ended: AtomicBool::new(false),
            watchdog: None,
        }
    }

    /// Starts a peer at server `i` from the persisted state, with new client ends. A peer that
    /// still runs there is crashed first. The new peer is not connected yet.
    pub(super) fn start_with(&self, i: usize, make: impl FnOnce(Origin) -> (P, Arc<dyn Service>)) {
        self.crash1(i);
        let name = self.first + i;
        log::debug!(target: "TEST", "start1({name})");
        let (persister, snapshot, incarnation) = {
            let place = &mut self.places.lock()[i];
            place.incarnation += 1;
            let (persister, snapshot) = place.durable.open();
            (persister, snapshot, place.incarnation)
        };
        let names: Vec<String> =
            (0..self.n).map(|j| format!("S{name}.{incarnation} to S{j}")).collect();
        let ends = names.iter().enumerate().map(|(j, name)| self.make_end(name, j)).collect();
        let seed = seed::of_server(self.seed, name, incarnation);
        let (peer, service) = make(Origin { ends, persister, snapshot, seed });
        self.places.lock()[i].running = Some(Running { peer, ends: names });
        self.network.add_server(name, service);
    }

    /// Crashes server `i`: no message to it or from it arrives any more, and what it has not
    /// persisted is lost.
    pub(crate) fn crash1(&self, i: usize) {
        self.disconnect(i);
        self.network.delete_server(self.first + i);
        let running = {
            let place = &mut self.places.lock()[i];
            place.durable.cut();
            place.running.take()
        };
        let Some(Running { peer, ends }) = running else { return };
        log::debug!(target: "TEST", "crash1({})", self.first + i);
        peer.kill();
        for end in ends {
            self.network.delete_end(end);
        }
    }

    /// Connects server `i` with itself and with every server that is connected.
    pub(crate) fn connect(&self, i: usize) {
        log::debug!(target: "TEST", "connect({})", self.first + i);
        self.places.lock()[i].connected = true;
        (0..self.n).filter(|&j| self.is_connected(j)).for_each(|j| self.link(i, j, true));
    }

    /// Cuts server `i` off: no call to it or from it arrives.
    pub(crate) fn disconnect(&self, i: usize) {
        log::debug!(target: "TEST", "disconnect({})", self.first + i);
        self.places.lock()[i].connected = false;
        (0..self.n).for_each(|j| self.link(i, j, false));
    }

    /// [`connect`](Self::connect)s several servers.
    pub(crate) fn connect_each(&self, servers: impl IntoIterator<Item = usize>) {
        servers.into_iter().for_each(|i| self.connect(i));
    }

    /// [`disconnect`](Self::disconnect)s several servers.
    pub(crate) fn disconnect_each(&self, servers: impl IntoIterator<Item = usize>) {
        servers.into_iter().for_each(|i| self.disconnect(i));
    }

    /// Connects every server with every other.
    pub(crate) fn connect_all(&self) {
        self.connect_each(0..self.n);
    }

    /// Connects servers within `p1` and within `p2`, and cuts the two sides off from each other.
    /// Clerks are not affected.
    pub(crate) fn partition(&self, p1: &[usize], p2: &[usize]) {
        log::debug!(target: "TEST", "partition({p1:?}, {p2:?})");
        for (side, other_side) in [(p1, p2), (p2, p1)] {
            for &i in side {
                other_side.iter().copied().for_each(|j| self.link(i, j, false));
                side.iter().copied().for_each(|j| self.link(i, j, true));
            }
        }
    }

    /// Two sides for [`partition`](Self::partition): a majority, and a minority with `leader`.
    pub(crate) fn sides_around(&self, leader: usize) -> (Vec<usize>, Vec<usize>) {
        let followers = (0..self.n).filter(|&i| i != leader);
        let (majority, minority): (Vec<_>, Vec<_>) =
            followers.enumerate().partition(|&(rank, _)| rank <= self.n / 2);
        let servers = |side: Vec<(usize, usize)>| side.into_iter().map(|(_, i)| i);
        (servers(majority).collect(), servers(minority).chain([leader]).collect())
    }

    /// Connects servers `i` and `j` with each other, or cuts them off from each other.
    pub(super) fn link(&self, i: usize, j: usize, linked: bool) {
        let places = self.places.lock();
        for (from, to) in [(i, j), (j, i)] {
            if let Some(running) = &places[from].running {
                self.network.enable(&running.ends[to], linked);
            }
        }
    }

    /// A client end to server `i`, disabled.
    pub(super) fn make_end(&self, name: &str, i: usize) -> Arc<dyn End> {
        let end = self.network.make_end(name);
        self.network.connect(name, self.first + i);
        end
    }

    /// Whether messages are neither delayed nor lost, from here on.
    pub(crate) fn set_reliable(&self, reliable: bool) {
        log::debug!(target: "TEST", "set_reliable({reliable})");
        self.network.set_reliable(reliable);
    }

    /// Whether replies are held back for up to 2.2 s, from here on.
    pub(crate) fn set_long_reordering(&self, on: bool) {
        log::debug!(target: "TEST", "set_long_reordering({on})");
        self.network.set_long_reordering(on);
    }

    /// Whether a peer runs at server `i`.
    pub(crate) fn is_up(&self, i: usize) -> bool {
        self.places.lock()[i].running.is_some()
    }

    /// Whether server `i` is connected.
    pub(crate) fn is_connected(&self, i: usize) -> bool {
        self.places.lock()[i].connected
    }

    /// Requests that arrived at server `i` since its start.
    pub(crate) fn rpc_count(&self, i: usize) -> u64 {
        self.network.count(self.first + i).expect("counted servers are up")
    }

    /// The largest persisted Raft state of all servers, crashed ones included, without snapshots,
    /// in bytes.
    pub(crate) fn log_size(&self) -> u64 {
        self.places.lock().iter().map(|place| place.durable.raft_state_bytes()).max().unwrap_or(0)
    }

    /// The largest persisted snapshot of all servers, in bytes; 0 if there is none.
    pub(crate) fn snapshot_size(&self) -> u64 {
        self.places.lock().iter().map(|place| place.durable.snapshot_bytes()).max().unwrap_or(0)
    }

    /// The total size of the servers' persisted Raft states and snapshots, in bytes.
    pub(crate) fn total_size(&self) -> u64 {
        let size = |durable: &Durable| durable.raft_state_bytes() + durable.snapshot_bytes();
        self.places.lock().iter().map(|place| size(&place.durable)).sum()
    }

    /// The peer at server `i`, if one runs there.
    pub(super) fn peer(&self, i: usize) -> Option<P> {
        self.places.lock()[i].running.as_ref().map(|running| running.peer.clone())
    }

    /// Crashes all servers, and checks that no thread outlives them.
    pub(super) fn end(&self) {
        self.stop();
        threads::check_none_left();
    }

    fn stop(&self) {
        self.ended.store(true, Ordering::SeqCst);
        (0..self.n).for_each(|i| self.crash1(i));
        if self.watchdog.is_some() {
            self.network.shutdown();
        }
    }
}

impl<P: Peer> Drop for Servers<P> {
    fn drop(&mut self) {
        if self.watchdog.is_none() {
            self.stop();
        } else if thread::panicking() {
            eprintln!("The last events of the failed test:\n{}", trace::recent());
            eprintln!("Repeat its random choices with {}={}", seed::VARIABLE, self.seed);
            self.stop();
        } else {
            assert!(self.ended.load(Ordering::SeqCst), "a test must end() its cluster");
        }
    }
}
