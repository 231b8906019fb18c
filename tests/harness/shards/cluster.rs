//! Several Raft clusters on one simulated network: the groups, and the *root*, which is the
//! controller or a standalone group.
//!
//! The root is group 0. Server `i` of group `g` has the number `10 * g + i`, both in the network
//! and in traces.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::{KvOptions, key_slot};
use oarlock_lab::harness::{
    Counters, KvSetup, Peer, Platform as _, Report, Servers, VersionedHistory, linearizable,
};
use oarlock_linearizability::History;
use oarlock_raft::{Cluster, PeerId, Raft, ReplicatedOptions, StateMachine as _};
use oarlock_rpc::{End, Service};
use oarlock_shards::{
    Change, Config, Controller, ControllerClerk, ControllerServer, Group, GroupId, GroupServer,
    StoredController,
};
use parking_lot::Mutex;

use super::client_ends::ClientEnds;
use super::tap::Tap;
use crate::harness::bench::{Bench, Boot, PATIENCE};

pub(crate) const ROOT: u64 = 0;
const GROUP_SERVERS: usize = 3;

/// The number of shards in the labs of each year.
const SHARDS_2022: u16 = 10;
const SHARDS_2025: u16 = 12;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of the first server of `group`.
fn first_server_of(group: u64) -> u64 {
    10 * group
}

/// For each of `shards` shards, a hash tag whose slot lies in that shard.
fn tags_by_shard(shards: u16) -> Vec<String> {
    let config = Config::new(shards).unwrap();
    let tag_in = |shard| {
        let mut tags = (0..1000).map(|number| format!("{{{number}}}"));
        tags.find(|tag| config.shard_of(key_slot(tag.as_bytes())) == shard).unwrap()
    };
    (0..shards).map(tag_in).collect()
}

/// The 32-bit FNV-1a hash of `key`.
fn fnv1a(key: &str) -> u32 {
    const OFFSET_BASIS: u32 = 2_166_136_261;
    const PRIME: u32 = 16_777_619;
    key.bytes().fold(OFFSET_BASIS, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME))
}

/// The service that the root's servers run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RootKind {
    /// A standalone group, which holds all keys.
    Standalone,
    /// The replicated controller of 2022.
    Controller,
    /// The store in which the controllers of 2025 keep their state.
    Store,
}

#[derive(Clone)]
pub(crate) enum Server {
    Controller(ControllerServer),
    Group(GroupServer),
}

impl Server {
    fn raft(&self) -> &Raft {
        match self {
            Self::Controller(server) => server.replicated().raft(),
            Self::Group(server) => server.replicated().raft(),
        }
    }
}

impl Peer for Server {
    fn kill(&self) {
        match self {
            Self::Controller(server) => server.kill(),
            Self::Group(server) => server.kill(),
        }
    }

    fn describe(&self) -> String {
        format!("{:?}", self.raft().status())
    }
}

/// The cluster of one test. It dereferences to the [`Servers`] of the root. A test must finish with
/// [`ShardCluster::end`].
pub(crate) struct ShardCluster {
    pub(super) root_kind: RootKind,
    pub(crate) setup: KvSetup,
    pub(super) began: Instant,
    /// For each shard, a hash tag whose slot lies in that shard.
    tags: Vec<String>,
    /// The number of calls that clients have made.
    pub(super) operations: AtomicU64,
    pub(super) history: Mutex<History>,
    pub(super) versioned_history: Mutex<VersionedHistory>,
    report: Report,
    groups: Mutex<BTreeMap<u64, Arc<Servers<Server>>>>,
    root: Arc<Servers<Server>>,
    bench: Arc<Bench>,
}

impl ShardCluster {
    /// Starts the root, with as many servers as `setup` says.
    pub(crate) fn new(root_kind: RootKind, setup: KvSetup) -> Self {
        let bench = Bench::new();
        let root = Arc::new(Servers::new(
            Arc::clone(&bench) as _,
            setup.name,
            setup.servers,
            setup.reliable,
        ));
        let shards = match root_kind {
            RootKind::Controller => SHARDS_2022,
            RootKind::Standalone | RootKind::Store => SHARDS_2025,
        };

        let cluster = Self {
            root_kind,
            setup,
            began: Instant::now(),
            tags: tags_by_shard(shards),
            operations: AtomicU64::new(0),
            history: Mutex::default(),
            versioned_history: Mutex::default(),
            report: root.report(setup.name, Counters::default()),
            groups: Mutex::new([(ROOT, Arc::clone(&root))].into()),
            root,
            bench,
        };
        cluster.start_group(ROOT);
        cluster
    }

    /// Ends the test. It passes if the history of its clients is linearizable, and if no thread
    /// outlives the servers.
    #[track_caller]
    pub(crate) fn end(&self) {
        if let Err(reason) = self.versioned_history.lock().check() {
            panic!("not linearizable: {reason}");
        }
        let (seed, folder) = (self.bench.seed(), self.bench.picture_folder());
        let undecided = linearizable::check(&self.history.lock(), self.setup.name, seed, &folder);

        let rpcs = self.bench.network.total_count();
        let ops = self.operations.load(Ordering::SeqCst);
        self.groups.lock().clear();
        self.root.end();

        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
        if let Some(notice) = undecided {
            println!("{notice}");
        }
    }

    /// The deadline of all calls, which is shortly before the watchdog aborts the test.
    pub(crate) fn deadline(&self) -> Instant {
        self.began + PATIENCE
    }

    /// Polls until `poll` returns a value. `what` names that value in the failure message.
    #[track_caller]
    pub(crate) fn wait_for<T>(&self, what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(found) = poll() {
                return found;
            }
            assert!(Instant::now() < self.deadline(), "timed out waiting for {what}");
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// The shard that the labs give `key`: by its first byte in 2022, by FNV-1a in 2025.
    pub(crate) fn shard_of(&self, key: &str) -> u16 {
        let number = match self.root_kind {
            RootKind::Controller => key.bytes().next().map_or(0, u32::from),
            RootKind::Standalone | RootKind::Store => fnv1a(key),
        };
        (number as usize % self.tags.len()) as u16
    }

    /// `key` prefixed with a hash tag that puts it into the shard that the labs give it.
    pub(super) fn tagged(&self, key: &str) -> Vec<u8> {
        format!("{}{key}", self.tags[usize::from(self.shard_of(key))]).into_bytes()
    }

    /// The servers of `group`. The first call for a group creates them, without starting them.
    pub(crate) fn group(&self, group: u64) -> Arc<Servers<Server>> {
        let create = || Arc::new(self.root.beside(first_server_of(group) as usize, GROUP_SERVERS));
        Arc::clone(self.groups.lock().entry(group).or_insert_with(create))
    }

    /// The change by which `groups` join.
    pub(crate) fn joining(groups: &[u64]) -> Change {
        let servers =
            |group| (first_server_of(group)..).take(GROUP_SERVERS).map(|number| number.to_string());
        Change::Join(
            groups.iter().map(|&group| (GroupId(group), servers(group).collect())).collect(),
        )
    }

    /// The change by which `groups` leave.
    pub(crate) fn leaving(groups: &[u64]) -> Change {
        Change::Leave(groups.iter().copied().map(GroupId).collect())
    }

    pub(crate) fn start_group(&self, group: u64) {
        (0..self.group(group).n).for_each(|i| self.start_server(group, i));
    }

    pub(crate) fn crash_group(&self, group: u64) {
        let servers = self.group(group);
        (0..servers.n).for_each(|i| servers.crash1(i));
    }

    /// Starts server `i` of `group` from its persisted state, and connects it to the network.
    pub(crate) fn start_server(&self, group: u64, i: usize) {
        let servers = self.group(group);
        let make = |Boot { ends, persister, seed, .. }| {
            let me = PeerId(first_server_of(group) + i as u64);
            let peers = (first_server_of(group)..).map(PeerId).zip(ends).collect();
            let members = Cluster::of(me, peers);

            let mut options = self.options(servers.n);
            options.raft.seed = seed;

            let started = if group == ROOT && self.root_kind == RootKind::Controller {
                let machine = Controller::new(self.shards()).unwrap();
                let connect = self.new_client_ends().connect();
                ControllerServer::open(me, members, persister, machine, options, connect)
                    .map(|server| (server.services(), Server::Controller(server)))
            } else {
                let new_group = if group == ROOT { Group::standalone } else { Group::new };
                GroupServer::open(me, members, persister, new_group(GroupId(group)), options)
                    .map(|server| (server.services(), Server::Group(server)))
            };

            let (services, server) =
                started.unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
            (server, Arc::new(services) as Arc<dyn Service>)
        };
        servers.start_with(i, |origin| self.bench.boot(origin, make));
        servers.connect(i);
    }

    /// The labs' options for a member of a group of `group_size` servers.
    fn options(&self, group_size: usize) -> ReplicatedOptions {
        let KvOptions { mut raft, snapshot_log_bytes, snapshot_log_bytes_max, .. } =
            KvOptions::lab(self.setup.maxraftstate);
        if group_size == 1 {
            // Lingering saves messages to followers, and a single server has none.
            raft.linger = Duration::ZERO;
        }
        ReplicatedOptions { raft, snapshot_log_bytes, snapshot_log_bytes_max, timeout: PATIENCE }
    }

    fn shards(&self) -> u16 {
        self.tags.len() as u16
    }

    /// Waits until a server of `group` leads, and returns its index. Of several servers that
    /// believe they lead, the one with the highest term counts.
    pub(crate) fn leader(&self, group: u64) -> usize {
        let servers = self.group(group);
        let term_if_leader = |i| {
            let (term, is_leader) = servers.peer(i)?.raft().get_state();
            is_leader.then_some((term, i))
        };
        let (_term, leader) =
            self.wait_for("a leader", || (0..servers.n).filter_map(term_if_leader).max());
        leader
    }

    /// The size in bytes that a snapshot of `group` would have now.
    pub(crate) fn state_size(&self, group: u64) -> usize {
        self.wait_for("a leader that answers a read", || {
            let Server::Group(leader) = self.group(group).peer(self.leader(group))? else {
                panic!("the controller is not a group");
            };
            leader.replicated().read(|state| state.snapshot().len()).ok()
        })
    }

    /// An empty set of ends for a new client.
    pub(crate) fn new_client_ends(&self) -> Arc<ClientEnds> {
        ClientEnds::new(&self.bench.network)
    }

    /// Creates an end to each server of the root, beginning with a random one.
    pub(super) fn root_ends(&self, ends: &ClientEnds) -> Vec<Arc<dyn End>> {
        let first = self.random.below(self.n);
        (first..first + self.n).map(|i| ends.end_to(&(i % self.n).to_string())).collect()
    }

    /// A clerk of the replicated controller; it works until `ends` is dropped.
    pub(crate) fn controller_clerk(&self, ends: &ClientEnds) -> ControllerClerk {
        ControllerClerk::new(self.root_ends(ends))
    }

    /// A controller of 2025, which keeps its state in the root.
    pub(crate) fn stored_controller(&self, ends: &Arc<ClientEnds>) -> StoredController {
        StoredController::new(self.shards(), self.root_ends(ends), ends.connect()).unwrap()
    }

    /// A controller of 2025 whose calls to the groups go through `tap`.
    pub(crate) fn tapped_controller(&self, tap: &Arc<Tap>) -> StoredController {
        let ends = self.new_client_ends();
        StoredController::new(self.shards(), self.root_ends(&ends), tap.around(ends.connect()))
            .unwrap()
    }
}

impl Deref for ShardCluster {
    type Target = Servers<Server>;

    fn deref(&self) -> &Self::Target {
        &self.root
    }
}
