//! The platform on which the suites test Oarlock: `oarlock-labrpc` and the real persisters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_lab::harness::{Describe, EndId, Origin, Platform};
use oarlock_labrpc::Network;
use oarlock_rpc_core::{End, Service};
use oarlock_storage::{Persister, Snapshot};
use parking_lot::Mutex;

use super::durable::Durable;
use super::watchdog::Watchdog;
use super::{cpu, seed, trace};

/// How long our clerks retry a call. The course's clerks retry for ever. Ours give up shortly
/// before the watchdog aborts the test, so that the failure message can name the call that got no
/// reply.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(100);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `poll` returns a value. `what` names that value in the failure message.
#[track_caller]
pub fn wait_for<T>(what: &str, deadline: Instant, mut poll: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// What a new peer starts from.
pub struct Boot {
    /// The ends to all servers of its cluster, its own included.
    pub ends: Vec<Arc<dyn End>>,
    /// The state that the server's previous peer persisted.
    pub persister: Box<dyn Persister>,
    /// The snapshot in `persister`.
    pub snapshot: Option<Snapshot>,
    /// The seed of the peer's random choices.
    pub seed: u64,
}

/// The platform of one test. No other test runs in the same process.
pub struct Testbed {
    seed: u64,
    /// The simulated network between all servers and clients.
    pub network: Network,
    /// All ends by their ids, which are also their names in the network.
    ends: Mutex<Vec<Arc<dyn End>>>,
    durables: Mutex<BTreeMap<usize, Durable>>,
    // Dropped last, so that the watchdog also notices a hang while the other fields are dropped.
    watchdog: Mutex<Option<Watchdog>>,
}

impl Testbed {
    /// Starts the trace and the network. Call it within [`run_test`](crate::run_test) or
    /// [`run_scene`](crate::run_scene).
    pub fn new() -> Arc<Self> {
        trace::begin();
        let seed = seed::for_this_test();
        Arc::new(Self {
            seed,
            network: Network::new(seed),
            ends: Mutex::default(),
            durables: Mutex::default(),
            watchdog: Mutex::default(),
        })
    }

    /// The ends that have these ids.
    pub fn ends(&self, ids: &[EndId]) -> Vec<Arc<dyn End>> {
        let ends = self.ends.lock();
        ids.iter().map(|id| Arc::clone(&ends[id.0])).collect()
    }

    /// Calls `make` to start a peer from the server's persisted state, and registers the peer's
    /// service with the network.
    pub fn boot<P>(
        &self,
        origin: &Origin<'_>,
        make: impl FnOnce(Boot) -> (P, Arc<dyn Service>),
    ) -> P {
        let server = origin.server;
        let (persister, snapshot) =
            self.durables.lock().entry(server).or_insert_with(|| Durable::new(server)).open();
        let seed = seed::for_server(self.seed, server, origin.incarnation);
        let (peer, service) =
            make(Boot { ends: self.ends(origin.ends), persister, snapshot, seed });
        self.network.add_server(server, service);
        peer
    }
}

impl Platform for Testbed {
    fn seed(&self) -> u64 {
        self.seed
    }

    fn make_end(&self, _from: usize, to: usize) -> EndId {
        let mut ends = self.ends.lock();
        let id = ends.len();
        ends.push(self.network.make_end(id));
        self.network.connect(id, to);
        EndId(id)
    }

    fn enable(&self, end: EndId, is_enabled: bool) {
        self.network.enable(end.0, is_enabled);
    }

    fn delete_end(&self, end: EndId) {
        self.network.delete_end(end.0);
    }

    fn cut(&self, server: usize) {
        self.network.delete_server(server);
        if let Some(durable) = self.durables.lock().get(&server) {
            durable.cut();
        }
    }

    fn set_reliable(&self, reliable: bool) {
        self.network.set_reliable(reliable);
    }

    fn set_long_delays(&self, long_delays: bool) {
        self.network.set_long_delays(long_delays);
    }

    fn set_long_reordering(&self, long_reordering: bool) {
        self.network.set_long_reordering(long_reordering);
    }

    fn rpc_count(&self, server: usize) -> u64 {
        self.network.count(server).expect("counted servers are up")
    }

    fn traffic(&self) -> (u64, u64) {
        (self.network.total_count(), self.network.total_bytes())
    }

    fn persisted_bytes(&self, server: usize) -> (u64, u64) {
        let sizes = |durable: &Durable| (durable.raft_state_bytes(), durable.snapshot_bytes());
        self.durables.lock().get(&server).map_or((0, 0), sizes)
    }

    fn picture_folder(&self) -> PathBuf {
        // Use the executable's directory. Cargo sets `CARGO_TARGET_TMPDIR` only for test targets,
        // and this crate is a library.
        virtual_time::process::this_executable().with_file_name("")
    }

    fn begin(&self, title: &str, peers: usize, describe: Describe) {
        *self.watchdog.lock() = Some(Watchdog::new(title.to_owned(), self.seed, peers, describe));
    }

    fn note_failure(&self) {
        eprintln!("The last events of the failed test:\n{}", trace::recent());
        eprintln!("Repeat its random choices with {}={}", virtual_time::SEED_VARIABLE, self.seed);
    }

    fn end(&self, _has_passed: bool) {
        self.network.shutdown();
    }

    fn cpu_time(&self) -> Option<Duration> {
        cpu::time()
    }
}
