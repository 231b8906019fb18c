//! A test cluster of one Raft group whose service has versioned puts, which take effect only if
//! they name the key's current version. The cluster also records the history of its clients' calls.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::kv_cluster::{KvPeer, KvSetup};
use super::platform::{EndId, Origin, Platform};
use super::report::{Counters, Report};
use super::servers::Servers;
use super::versioned_cluster::VersionedClerk;
use super::versioned_history::VersionedHistory;
use crate::raw_mutex::RawMutex;
use crate::rt::{Instant, sleep};

/// The interval at which the test polls for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the servers may be without a leader.
const ELECTION_MAX: Duration = Duration::from_secs(60);

/// The replicated service with versioned puts under test, on its platform.
#[expect(clippy::type_complexity, reason = "each is named once")]
pub struct VersionedGroup {
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    /// Starts a server with the given `maxraftstate`, and puts it on the network.
    pub start: Box<dyn Fn(&Origin<'_>, Option<u64>) -> Arc<dyn KvPeer> + Send + Sync>,
    /// Makes a clerk with these ends.
    pub make_clerk: Box<dyn Fn(&[EndId]) -> Box<dyn VersionedClerk> + Send + Sync>,
    /// Whether a clerk may return `Maybe` (the put may or may not have taken effect) although no
    /// message was lost. The course's clerk does that when it has retried a put because a follower
    /// refused the first attempt.
    pub may_doubt_refusals: bool,
}

/// The cluster of one test. It dereferences to its [`Servers`]. A test must finish with
/// [`GroupCluster::end`].
pub(crate) struct GroupCluster {
    maxraftstate: Option<u64>,
    pub(super) began: Instant,
    pub(super) clients_made: AtomicUsize,
    /// The number of calls that clients have made.
    pub(super) operations: AtomicU64,
    pub(super) history: RawMutex<VersionedHistory>,
    report: Report,
    servers: Servers<Arc<dyn KvPeer>>,
    pub(super) group: VersionedGroup,
}

impl GroupCluster {
    /// Starts as many servers as `setup` says.
    pub(crate) fn new(group: VersionedGroup, setup: KvSetup) -> Self {
        let servers =
            Servers::new(Arc::clone(&group.platform), setup.name, setup.servers, setup.reliable);
        let cluster = Self {
            maxraftstate: setup.maxraftstate,
            began: Instant::now(),
            clients_made: AtomicUsize::new(0),
            operations: AtomicU64::new(0),
            history: RawMutex::default(),
            report: servers.report(setup.name, Counters::default()),
            servers,
            group,
        };
        cluster.start_all();
        cluster
    }

    /// Ends the test. It passes if the history of its clients is linearizable.
    #[track_caller]
    pub(crate) fn end(&self) {
        self.check_history();

        let rpcs = self.platform.traffic().0;
        let ops = self.operations.load(Ordering::SeqCst);
        self.servers.end();
        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
    }

    /// Fails unless the calls so far are linearizable. No call may be in progress.
    #[track_caller]
    pub(super) fn check_history(&self) {
        if let Err(reason) = self.history.lock().check() {
            panic!("the history is not linearizable: {reason}");
        }
    }

    /// Starts each server from its persisted state, and connects it to the network.
    pub(crate) fn start_all(&self) {
        for i in 0..self.n {
            self.start_with(i, |origin| (self.group.start)(origin, self.maxraftstate));
            self.connect(i);
        }
    }

    pub(crate) fn crash_all(&self) {
        (0..self.n).for_each(|i| self.crash1(i));
    }

    /// Waits until a server leads, and returns its index. Of several servers that believe they
    /// lead, the one with the highest term counts.
    pub(crate) fn leader(&self) -> usize {
        let term_if_leader = |i| Some((self.peer(i)?.leading_term()?, i));
        let began = Instant::now();
        loop {
            if let Some((_term, leader)) = (0..self.n).filter_map(term_if_leader).max() {
                return leader;
            }
            assert!(began.elapsed() < ELECTION_MAX, "no server has led for {ELECTION_MAX:?}");
            sleep(POLL_INTERVAL);
        }
    }

    /// Lets the client with these ends reach `servers`, and no others.
    pub(crate) fn reach_only(&self, ends: &[EndId], servers: &[usize]) {
        for (server, &end) in ends.iter().enumerate() {
            self.platform.enable(end, servers.contains(&server));
        }
    }

    pub(crate) fn reach_all(&self, ends: &[EndId]) {
        for &end in ends {
            self.platform.enable(end, true);
        }
    }
}

impl Deref for GroupCluster {
    type Target = Servers<Arc<dyn KvPeer>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}
