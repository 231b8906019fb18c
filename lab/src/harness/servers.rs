//! Starts, crashes, connects and disconnects the servers of a cluster on a simulated network.
//!
//! A *server* is a position in the cluster, from 0 to n - 1. The instance that runs there is its
//! *peer*. Each start creates a new peer with new client ends, so that a dead peer can never send
//! again. The methods have the same names as in the labs.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::platform::{EndId, Origin, Platform};
use super::random::Random;
use super::report::{Counters, Report};
use crate::raw_mutex::RawMutex;
use crate::record::Kind;
use crate::rt::current::record;
use crate::trace;

/// The shortest time-out that a clerk is assumed to use for one attempt. A call that takes this
/// long may have been retried, even if nothing has failed.
const ATTEMPT_MIN: Duration = Duration::from_millis(500);

/// The instance that runs at a server.
pub trait Peer: Send + Sync + 'static {
    /// Stops the peer and its threads.
    fn kill(&self);

    /// Describes the peer's state. The text is printed when a test hangs.
    fn describe(&self) -> String;
}

impl<P: Peer + ?Sized> Peer for Arc<P> {
    fn kill(&self) {
        P::kill(self);
    }

    fn describe(&self) -> String {
        P::describe(self)
    }
}

/// The servers of one cluster. A clone of a `P` is another handle to the same peer.
pub struct Servers<P: Peer + Clone> {
    /// The number of servers.
    pub n: usize,
    /// The network numbers the servers of all clusters of a test. This is the number of this
    /// cluster's server 0, so server `i` has the number `first + i`.
    first: usize,
    /// The source of the test's random choices.
    pub random: Random,
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    states: Arc<RawMutex<Vec<ServerState<P>>>>,
    /// Whether this is the test's first cluster. Only that one calls [`Platform::begin`] and
    /// [`Platform::end`].
    is_first: bool,
    /// Whether the test has so far injected no crash, partition or message loss.
    is_fault_free: AtomicBool,
    ended: AtomicBool,
}

struct ServerState<P> {
    running: Option<Running<P>>,
    connected: bool,
    incarnation: u64,
}

struct Running<P> {
    peer: P,
    /// The peer's client ends, indexed by the server that they lead to, and whether each is
    /// enabled.
    ends: Vec<(EndId, bool)>,
}

impl<P: Peer + Clone> Servers<P> {
    /// Creates `n` servers for the test `name`. No peer runs on them yet.
    pub fn new(platform: Arc<dyn Platform>, name: &str, n: usize, reliable: bool) -> Self {
        let mut servers = Self::on(platform, 0, n);
        servers.is_first = true;
        let watched = Arc::clone(&servers.states);
        let describe = move |i: usize| {
            let peer = watched.lock()[i].running.as_ref().map(|running| running.peer.clone());
            peer.map_or_else(|| "down".to_owned(), |peer| peer.describe())
        };
        servers.platform.begin(name, n, Box::new(describe));
        servers.platform.set_reliable(reliable);
        servers.is_fault_free.store(reliable, Ordering::SeqCst);
        servers
    }

    /// Creates another cluster of `n` servers on the same network. Their numbers in the network
    /// begin at `first`.
    #[must_use]
    pub fn beside(&self, first: usize, n: usize) -> Self {
        Self::on(Arc::clone(&self.platform), first, n)
    }

    fn on(platform: Arc<dyn Platform>, first: usize, n: usize) -> Self {
        let state = |_| ServerState { running: None, connected: false, incarnation: 0 };
        Self {
            n,
            first,
            random: Random::new(platform.seed().wrapping_add(1)),
            platform,
            states: Arc::new(RawMutex::new((0..n).map(state).collect())),
            is_first: false,
            is_fault_free: AtomicBool::new(true),
            ended: AtomicBool::new(false),
        }
    }

    /// The numbers that the servers have in the network.
    pub(crate) fn numbers(&self) -> Range<usize> {
        self.first..self.first + self.n
    }

    /// Prints that the test, or the part of a test, called `name` begins. The statistics of the
    /// returned report are relative to the counter values `at_begin`.
    pub fn report(&self, name: &str, at_begin: Counters) -> Report {
        Report::begin(Arc::clone(&self.platform), name, self.n, at_begin)
    }

    /// Calls `make` to start a peer at server `i`, with new client ends. A peer that still runs
    /// there is crashed first. The new peer is not connected yet.
    pub fn start_with(&self, i: usize, make: impl FnOnce(&Origin<'_>) -> P) {
        self.crash1(i);
        let server = self.first + i;
        trace!("TEST", "start1({server})");
        record(Kind::Boot { server }, None);
        let incarnation = {
            let state = &mut self.states.lock()[i];
            state.incarnation += 1;
            state.incarnation
        };
        let ends: Vec<EndId> = (0..self.n).map(|j| self.make_end(server, j)).collect();
        let peer = make(&Origin { me: i, server, incarnation, ends: &ends });
        let ends = ends.into_iter().map(|end| (end, false)).collect();
        self.states.lock()[i].running = Some(Running { peer, ends });
    }

    /// Crashes server `i`: no message to it or from it arrives any more, and what it has not
    /// persisted is lost.
    pub fn crash1(&self, i: usize) {
        self.disconnect(i);
        let server = self.first + i;
        self.platform.cut(server);
        let running = self.states.lock()[i].running.take();
        let Some(Running { peer, ends }) = running else { return };
        trace!("TEST", "crash1({server})");
        record(Kind::Crash { server }, None);
        self.is_fault_free.store(false, Ordering::SeqCst);
        peer.kill();
        for (end, _) in ends {
            self.platform.delete_end(end);
        }
    }

    /// Connects server `i` with itself and with every server that is connected.
    pub fn connect(&self, i: usize) {
        trace!("TEST", "connect({})", self.first + i);
        self.states.lock()[i].connected = true;
        let connected: Vec<bool> = self.states.lock().iter().map(|state| state.connected).collect();
        self.relink(|from, to| {
            ((from == i || to == i) && connected[from] && connected[to]).then_some(true)
        });
    }

    /// Cuts server `i` off: no call to it or from it arrives.
    pub fn disconnect(&self, i: usize) {
        trace!("TEST", "disconnect({})", self.first + i);
        self.states.lock()[i].connected = false;
        self.relink(|from, to| (from == i || to == i).then_some(false));
    }

    /// [`connect`](Self::connect)s several servers.
    pub fn connect_each(&self, servers: impl IntoIterator<Item = usize>) {
        servers.into_iter().for_each(|i| self.connect(i));
    }

    /// [`disconnect`](Self::disconnect)s several servers.
    pub fn disconnect_each(&self, servers: impl IntoIterator<Item = usize>) {
        servers.into_iter().for_each(|i| self.disconnect(i));
    }

    /// Connects every server with every other.
    pub fn connect_all(&self) {
        self.connect_each(0..self.n);
    }

    /// Connects servers within `p1` and within `p2`, and cuts the two sides off from each other.
    /// Clerks are not affected.
    pub fn partition(&self, p1: &[usize], p2: &[usize]) {
        trace!("TEST", "partition({p1:?}, {p2:?})");
        let side = |i| [p1, p2].iter().position(|side| side.contains(&i));
        self.relink(|from, to| Some(side(from)? == side(to)?));
    }

    /// Two sides for [`partition`](Self::partition): a majority, and a minority with `leader`.
    pub fn sides_around(&self, leader: usize) -> (Vec<usize>, Vec<usize>) {
        let followers = (0..self.n).filter(|&i| i != leader);
        let (majority, minority): (Vec<_>, Vec<_>) =
            followers.enumerate().partition(|&(rank, _)| rank <= self.n / 2);
        let servers = |side: Vec<(usize, usize)>| side.into_iter().map(|(_, i)| i);
        (servers(majority).collect(), servers(minority).chain([leader]).collect())
    }

    /// Enables or disables the links between servers. Calls `rule(from, to)` for each running
    /// server `from` and each server `to`: `Some(true)` enables the link, `Some(false)` disables
    /// it, and `None` leaves it unchanged.
    pub fn relink(&self, rule: impl Fn(usize, usize) -> Option<bool>) {
        let mut has_changed = false;
        let mut reach = vec![Vec::new(); self.n];
        for (from, state) in self.states.lock().iter_mut().enumerate() {
            let Some(running) = &mut state.running else { continue };
            for (to, (end, is_enabled)) in running.ends.iter_mut().enumerate() {
                if rule(from, to) == Some(!*is_enabled) {
                    *is_enabled = !*is_enabled;
                    self.platform.enable(*end, *is_enabled);
                    self.is_fault_free.fetch_and(*is_enabled, Ordering::SeqCst);
                    has_changed = true;
                }
                reach[from].extend(is_enabled.then_some(to));
            }
        }
        if has_changed && self.is_first {
            record(Kind::Links { reach }, None);
        }
    }

    /// A disabled end from the party `from` to server `i`.
    pub fn make_end(&self, from: usize, i: usize) -> EndId {
        self.platform.make_end(from, self.first + i)
    }

    /// Sets whether the network is reliable, which means that it neither delays nor loses messages.
    pub fn set_reliable(&self, reliable: bool) {
        trace!("TEST", "set_reliable({reliable})");
        self.platform.set_reliable(reliable);
        self.is_fault_free.fetch_and(reliable, Ordering::SeqCst);
    }

    /// Checks that a put of `key` had a reason to return `Maybe`. That result is legitimate only if
    /// the clerk may have retried the put. So either the test must have injected a fault, or the
    /// put's duration `took` must be long enough for an attempt to time out.
    #[track_caller]
    pub fn check_doubt(&self, key: &str, took: Duration) {
        assert!(
            !self.is_fault_free.load(Ordering::SeqCst) || took >= ATTEMPT_MIN,
            "Put({key:?}) ended with \"maybe\" after {took:?}, though no message was lost: only a \
             put that was retried can have an unknown result"
        );
    }

    /// Sets whether replies are delayed by up to 2.2 s.
    pub fn set_long_reordering(&self, on: bool) {
        trace!("TEST", "set_long_reordering({on})");
        self.platform.set_long_reordering(on);
    }

    /// Whether a peer runs at server `i`.
    pub fn is_up(&self, i: usize) -> bool {
        self.states.lock()[i].running.is_some()
    }

    /// Whether server `i` is connected.
    pub fn is_connected(&self, i: usize) -> bool {
        self.states.lock()[i].connected
    }

    /// Requests that arrived at server `i` since its start.
    pub fn rpc_count(&self, i: usize) -> u64 {
        self.platform.rpc_count(self.first + i)
    }

    /// The largest persisted Raft state of all servers, crashed ones included, without snapshots,
    /// in bytes.
    pub fn log_size(&self) -> u64 {
        self.persisted_bytes().map(|(raft_state, _)| raft_state).max().unwrap_or(0)
    }

    /// The largest persisted snapshot of all servers, in bytes; 0 if there is none.
    pub fn snapshot_size(&self) -> u64 {
        self.persisted_bytes().map(|(_, snapshot)| snapshot).max().unwrap_or(0)
    }

    /// The total size of the servers' persisted Raft states and snapshots, in bytes.
    pub fn total_size(&self) -> u64 {
        self.persisted_bytes().map(|(raft_state, snapshot)| raft_state + snapshot).sum()
    }

    fn persisted_bytes(&self) -> impl Iterator<Item = (u64, u64)> {
        (0..self.n).map(|i| self.platform.persisted_bytes(self.first + i))
    }

    /// The peer at server `i`, if one runs there.
    pub fn peer(&self, i: usize) -> Option<P> {
        self.states.lock()[i].running.as_ref().map(|running| running.peer.clone())
    }

    /// Crashes all servers, at the end of a test that has passed so far.
    pub fn end(&self) {
        self.stop();
        if self.is_first {
            self.platform.end(true);
        }
    }

    fn stop(&self) {
        self.ended.store(true, Ordering::SeqCst);
        (0..self.n).for_each(|i| self.crash1(i));
    }
}

impl<P: Peer + Clone> Drop for Servers<P> {
    fn drop(&mut self) {
        if !self.is_first {
            self.stop();
        } else if thread::panicking() {
            self.platform.note_failure();
            self.stop();
            self.platform.end(false);
        } else {
            assert!(self.ended.load(Ordering::SeqCst), "a test must end() its cluster");
        }
    }
}
