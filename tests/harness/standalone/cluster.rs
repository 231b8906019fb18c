//! The servers of one standalone group, and the history of its clients' calls.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use oarlock_lab::harness::{Counters, KvSetup, Report, Servers, VersionedHistory};
use oarlock_rpc::End;
use oarlock_shards::{Group, GroupId};
use parking_lot::Mutex;

use crate::harness::bench::{Bench, PATIENCE, wait_for};
use crate::harness::client_ends::ClientEnds;
use crate::harness::group_member::GroupMember;

/// The cluster of one test. It dereferences to its [`Servers`]. A test must finish with
/// [`GroupCluster::end`].
pub(crate) struct GroupCluster {
    maxraftstate: Option<u64>,
    pub(super) began: Instant,
    /// The number of calls that clients have made.
    pub(super) operations: AtomicU64,
    pub(super) history: Mutex<VersionedHistory>,
    report: Report,
    servers: Servers<Arc<GroupMember>>,
    bench: Arc<Bench>,
}

impl GroupCluster {
    /// Starts as many servers as `setup` says.
    pub(crate) fn new(setup: KvSetup) -> Self {
        let bench = Bench::new();
        let servers =
            Servers::new(Arc::clone(&bench) as _, setup.name, setup.servers, setup.reliable);
        let cluster = Self {
            maxraftstate: setup.maxraftstate,
            began: Instant::now(),
            operations: AtomicU64::new(0),
            history: Mutex::default(),
            report: servers.report(setup.name, Counters::default()),
            servers,
            bench,
        };
        cluster.start_all();
        cluster
    }

    /// Ends the test. It passes if the history of its clients is linearizable, and if no thread
    /// outlives the servers.
    #[track_caller]
    pub(crate) fn end(&self) {
        if let Err(reason) = self.history.lock().check() {
            panic!("not linearizable: {reason}");
        }

        let rpcs = self.bench.network.total_count();
        let ops = self.operations.load(Ordering::SeqCst);
        self.servers.end();
        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
    }

    /// The deadline of all calls, which is shortly before the watchdog aborts the test.
    pub(super) fn deadline(&self) -> Instant {
        self.began + PATIENCE
    }

    /// Starts each server from its persisted state, and connects it to the network.
    pub(crate) fn start_all(&self) {
        for i in 0..self.n {
            self.start_with(i, |origin| {
                let group = Group::standalone(GroupId(0));
                Arc::new(GroupMember::start(&self.bench, origin, group, self.maxraftstate))
            });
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
        let newest_leader = || (0..self.n).filter_map(term_if_leader).max();
        let (_term, leader) = wait_for("a leader", self.deadline(), newest_leader);
        leader
    }

    /// An empty set of ends for a new client.
    pub(super) fn new_client_ends(&self) -> Arc<ClientEnds> {
        ClientEnds::new(&self.bench.network)
    }

    /// Creates an end to each server, beginning with a random one.
    pub(super) fn ends_to_all(&self, ends: &ClientEnds) -> Vec<Arc<dyn End>> {
        let first = self.random.below(self.n);
        (first..first + self.n).map(|i| ends.end_to(i % self.n)).collect()
    }
}

impl Deref for GroupCluster {
    type Target = Servers<Arc<GroupMember>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}
