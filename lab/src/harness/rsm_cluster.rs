//! A cluster of replicated counters, to which the test submits operations without a clerk.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::platform::{Origin, Platform};
use super::raft_checks::wait_pauses;
use super::report::{Counters, Report};
use super::servers::{Peer, Servers};
use crate::rt::{Instant, sleep};

/// How long [`RsmCluster::try_submit`] tries.
const TRY_MAX: Duration = Duration::from_secs(10);
/// How long `try_submit` sleeps after it has asked every server.
const TRY_PAUSE: Duration = Duration::from_millis(50);

/// The operations that the tests submit. The answer is the count after the operation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Op {
    /// Increments the count.
    Inc,
    /// Must never be executed: the tests submit it only where no majority can commit it.
    Dec,
    /// Changes nothing.
    Null,
}

/// The replicated counter under test, on its platform.
pub struct Rsms {
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    /// Starts a replica with the given `maxraftstate`, and puts it on the network.
    #[expect(clippy::type_complexity, reason = "it is named once")]
    pub start: Box<dyn Fn(&Origin<'_>, Option<u64>) -> Arc<dyn RsmPeer> + Send + Sync>,
}

/// A running replica of the counter.
pub trait RsmPeer: Peer {
    /// Submits `op`, and waits for the answer; `None` if the replica has none.
    fn submit(&self, op: Op) -> Option<u64>;

    /// How far the replica has counted; `None` if it has crashed.
    fn count(&self) -> Option<u64>;

    /// Whether a disconnected leader has stepped down. From then on, its pending calls of `submit`
    /// are allowed to return `None`.
    fn may_give_up(&self) -> bool {
        false
    }
}

/// The cluster of one test. Ends with [`RsmCluster::end`].
pub(crate) struct RsmCluster {
    maxraftstate: Option<u64>,
    /// The server that answered last.
    last_leader: AtomicUsize,
    operations: AtomicU64,
    report: Report,
    servers: Servers<Arc<dyn RsmPeer>>,
    rsms: Rsms,
}

impl RsmCluster {
    /// Starts and connects `n` servers on a reliable network. They take a snapshot when their Raft
    /// state has more than `maxraftstate` bytes; with `None` they must take no snapshots.
    pub(crate) fn new(rsms: Rsms, name: &'static str, n: usize, maxraftstate: Option<u64>) -> Self {
        let servers = Servers::new(Arc::clone(&rsms.platform), name, n, true);
        let cluster = Self {
            maxraftstate,
            last_leader: AtomicUsize::new(0),
            operations: AtomicU64::new(0),
            report: servers.report(name, Counters::default()),
            servers,
            rsms,
        };
        cluster.start_all();
        cluster
    }

    /// Ends the test. It passes if no `Dec` was executed.
    pub(crate) fn end(self) {
        let rpcs = self.platform.traffic().0;
        let ops = self.operations.load(Ordering::SeqCst);
        self.servers.end();
        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
    }

    /// Starts all servers from what they had persisted, and connects them.
    pub(crate) fn start_all(&self) {
        (0..self.n).for_each(|i| self.start_server(i));
        self.connect_each(0..self.n);
    }

    /// Shuts all servers down.
    pub(crate) fn shutdown_all(&self) {
        (0..self.n).for_each(|i| self.crash1(i));
    }

    /// The server that answered the last operation.
    pub(crate) fn last_leader(&self) -> usize {
        self.last_leader.load(Ordering::SeqCst)
    }

    /// Submits `op` to server `i`, and waits for the answer.
    pub(crate) fn submit(&self, i: usize, op: Op) -> Option<u64> {
        let peer = self.peer(i).expect("the tests submit to servers that are up");
        peer.submit(op)
    }

    /// Submits `op` to each connected server in turn, starting with the last known leader, until a
    /// server returns a result. Gives up after 10 s. If the outcome of an attempt is unknown, the
    /// operation is submitted again.
    pub(crate) fn try_submit(&self, op: Op) -> Option<u64> {
        let began = Instant::now();
        while began.elapsed() < TRY_MAX {
            let first = self.last_leader();
            for i in (0..self.n).map(|step| (first + step) % self.n) {
                let Some(peer) = self.peer(i).filter(|_| self.is_connected(i)) else { continue };
                if let Some(count) = peer.submit(op) {
                    self.last_leader.store(i, Ordering::SeqCst);
                    self.operations.fetch_add(1, Ordering::SeqCst);
                    return Some(count);
                }
            }
            sleep(TRY_PAUSE);
        }
        None
    }

    /// Increments the count, and returns the new count.
    #[track_caller]
    pub(crate) fn inc(&self) -> u64 {
        self.try_submit(Op::Inc).expect("Inc: no answer in 10 s")
    }

    /// Increments the count, which must then be `expected`.
    #[track_caller]
    pub(crate) fn inc_to(&self, expected: u64) {
        let count = self.inc();
        let from = self.maxraftstate.map_or(
            "",
            |_| " from a snapshot, which must hold exactly the commands up to its index",
        );
        assert!(
            count == expected,
            "submit(Inc) returned {count}, not {expected}: each command counts once, and a caller \
             gets the output of its own command, also after a restart{from}"
        );
    }

    /// Waits for up to about 30 s until the counter has reached `count` on at least `expected`
    /// servers.
    #[track_caller]
    pub(crate) fn check_counter(&self, count: u64, expected: usize) {
        let counts = || -> Vec<Option<u64>> { (0..self.n).map(|i| self.count(i)).collect() };
        let there = || counts().iter().filter(|&&found| found == Some(count)).count() >= expected;
        for pause in wait_pauses() {
            if there() {
                return;
            }
            sleep(pause);
        }
        assert!(
            there(),
            "{expected} servers should have counted to {count}: {:?}. Each replica applies each command once, \
            and `submit` returns the output of its own command",
            counts()
        );
    }

    /// How far server `i` has counted, if it is up.
    pub(crate) fn count(&self, i: usize) -> Option<u64> {
        self.peer(i)?.count()
    }

    fn start_server(&self, i: usize) {
        self.servers.start_with(i, |origin| (self.rsms.start)(origin, self.maxraftstate));
    }
}

impl Deref for RsmCluster {
    type Target = Servers<Arc<dyn RsmPeer>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}
