//! Several Raft clusters on one network: the *root*, which is the controller or a standalone group, and the groups.
//!
//! Server `i` of group `g` is called `10 g + i`, in the network and in traces; the root is group 0.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::{KvOptions, key_slot};
use oarlock_linearizability::History;
use oarlock_raft::{Cluster, PeerId, Raft, ReplicatedOptions};
use oarlock_rpc::{End, Service};
use oarlock_shards::{
    Change, Config, Controller, ControllerClerk, ControllerServer, Group, GroupId, GroupServer,
    StoredController,
};
use parking_lot::Mutex;

use super::client_ends::Line;
use super::versioned_history::Versions;
use crate::harness::kv_cluster::{KvSetup, PATIENCE};
use crate::harness::linearizable;
use crate::harness::report::{Counters, Report};
use crate::harness::servers::{Origin, Peer, Servers};

pub(crate) const ROOT: u64 = 0;
const GROUP_SERVERS: usize = 3;

/// What the root is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The one group, which has all keys.
    Standalone,
    /// The replicated controller of 2022, with 10 shards.
    Controller,
    /// The store in which the controllers of 2025 keep their state, with 12 shards.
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

/// The cluster of one test; as [`Servers`], its root. Ends with [`ShardCluster::end`].
pub(crate) struct ShardCluster {
    pub(super) form: Form,
    pub(crate) setup: KvSetup,
    pub(super) began: Instant,
    /// For each shard a tag whose slot is in it.
    tags: Vec<String>,
    pub(super) operations: AtomicU64,
    pub(super) history: Mutex<History>,
    pub(super) versions: Mutex<Versions>,
    report: Report,
    groups: Mutex<BTreeMap<u64, Arc<Servers<Server>>>>,
    root: Arc<Servers<Server>>,
}

impl ShardCluster {
    /// Starts the root, with as many servers as `setup` says.
    pub(crate) fn new(form: Form, setup: KvSetup) -> Self {
        let root = Arc::new(Servers::new(setup.name, setup.servers, setup.reliable));
        let config = Config::new(if form == Form::Controller { 10 } else { 12 }).unwrap();
        let tag = |shard| {
            let mut tags = (0..1000).map(|number| format!("{{{number}}}"));
            tags.find(|tag| config.shard_of(key_slot(tag.as_bytes())) == shard).unwrap()
        };
        let cluster = Self {
            form,
            setup,
            began: Instant::now(),
            tags: (0..config.shards()).map(tag).collect(),
            operations: AtomicU64::new(0),
            history: Mutex::default(),
            versions: Mutex::default(),
            report: Report::begin(setup.name, setup.servers, root.seed, Counters::default()),
            groups: Mutex::new([(ROOT, Arc::clone(&root))].into()),
            root,
        };
        cluster.start_group(ROOT);
        cluster
    }

    /// The test has passed, if all that its clerks saw is linearizable, and no thread lives on.
    #[track_caller]
    pub(crate) fn end(&self) {
        self.versions.lock().check().unwrap_or_else(|why| panic!("not linearizable: {why}"));
        let undecided = linearizable::check(&self.history.lock(), self.setup.name, self.seed);
        let (rpcs, ops) = (self.network.total_count(), self.operations.load(Ordering::SeqCst));
        self.groups.lock().clear();
        self.root.end();
        self.report.kv_passed(Counters { rpcs, ops, ..Counters::default() });
        if let Some(line) = undecided {
            println!("{line}");
        }
    }

    /// When clerks give up: shortly before the watchdog bites.
    pub(crate) fn deadline(&self) -> Instant {
        self.began + PATIENCE
    }

    /// Waits until `look` finds something.
    #[track_caller]
    pub(crate) fn wait_for<T>(&self, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(found) = look() {
                return found;
            }
            assert!(Instant::now() < self.deadline(), "waited in vain for {what}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// The shard that the labs give `key`: by its first byte in 2022, by FNV-1a in 2025.
    pub(crate) fn shard_of(&self, key: &str) -> u16 {
        let fnv = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(16_777_619);
        let number = match self.form {
            Form::Controller => key.bytes().next().map_or(0, u32::from),
            Form::Standalone | Form::Store => key.bytes().fold(2_166_136_261, fnv),
        };
        (number as usize % self.tags.len()) as u16
    }

    /// The key, behind a tag that puts it into the shard that the labs give it.
    pub(super) fn tagged(&self, key: &str) -> Vec<u8> {
        format!("{}{key}", self.tags[usize::from(self.shard_of(key))]).into_bytes()
    }

    /// The servers of `group`; nothing runs at those of a new one.
    pub(crate) fn group(&self, group: u64) -> Arc<Servers<Server>> {
        let make = || Arc::new(self.root.beside(10 * group as usize, GROUP_SERVERS));
        Arc::clone(self.groups.lock().entry(group).or_insert_with(make))
    }

    /// The change by which `groups` join.
    pub(crate) fn joining(groups: &[u64]) -> Change {
        let servers = |group| (10 * group..).take(GROUP_SERVERS).map(|i: u64| i.to_string());
        Change::Join(groups.iter().map(|&g| (GroupId(g), servers(g).collect())).collect())
    }

    /// The change by which `groups` leave.
    pub(crate) fn leaving(groups: &[u64]) -> Change {
        Change::Leave(groups.iter().copied().map(GroupId).collect())
    }

    pub(crate) fn start_group(&self, group: u64) {
        (0..self.group(group).n).for_each(|i| self.start_server(group, i));
    }

    pub(crate) fn shut_group(&self, group: u64) {
        let servers = self.group(group);
        (0..servers.n).for_each(|i| servers.crash1(i));
    }

    /// Starts server `i` of `group` from what it had persisted, and connects it.
    pub(crate) fn start_server(&self, group: u64, i: usize) {
        let servers = self.group(group);
        servers.start_with(i, |Origin { ends, persister, seed, .. }| {
            let me = PeerId(10 * group + i as u64);
            let members = Cluster::of(me, (10 * group..).map(PeerId).zip(ends).collect());
            let KvOptions { mut raft, snapshot_log_bytes, snapshot_log_bytes_max, .. } =
                KvOptions::lab(self.setup.maxraftstate);
            raft.seed = seed;
            if servers.n == 1 {
                // A single server has no messages to save by lingering.
                raft.linger = Duration::ZERO;
            }
            let options = ReplicatedOptions {
                raft,
                snapshot_log_bytes,
                snapshot_log_bytes_max,
                timeout: PATIENCE,
            };
            let started = if group == ROOT && self.form == Form::Controller {
                let machine = Controller::new(self.tags.len() as u16).unwrap();
                ControllerServer::open(
                    me,
                    members,
                    persister,
                    machine,
                    options,
                    self.line().connect(),
                )
                .map(|server| (server.services(), Server::Controller(server)))
            } else {
                let make = if group == ROOT { Group::standalone } else { Group::new };
                GroupServer::open(me, members, persister, make(GroupId(group)), options)
                    .map(|server| (server.services(), Server::Group(server)))
            };
            let (services, server) =
                started.unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
            (server, Arc::new(services) as Arc<dyn Service>)
        });
        servers.connect(i);
    }

    /// Waits until a server of `group` leads.
    pub(crate) fn leader(&self, group: u64) -> usize {
        let servers = self.group(group);
        let leads = |i| {
            let (term, leads) = servers.peer(i)?.raft().get_state();
            leads.then_some((term, i))
        };
        self.wait_for("a leader", || (0..servers.n).filter_map(leads).max()).1
    }

    /// How long a snapshot of `group` would be now, in bytes.
    pub(crate) fn state_size(&self, group: u64) -> usize {
        self.wait_for("a leader that reads", || {
            match self.group(group).peer(self.leader(group))? {
                Server::Group(server) => server
                    .replicated()
                    .read(|state| oarlock_raft::StateMachine::snapshot(state).len())
                    .ok(),
                Server::Controller(_) => panic!("the controller is no group"),
            }
        })
    }

    /// A new client's line.
    pub(crate) fn line(&self) -> Arc<Line> {
        Line::new(&self.network)
    }

    /// Ends to the root, from a random server on.
    pub(super) fn root_ends(&self, line: &Line) -> Vec<Arc<dyn End>> {
        let first = self.random.below(self.n);
        (first..first + self.n).map(|i| line.end_to(&(i % self.n).to_string())).collect()
    }

    /// A clerk of the replicated controller; it works while `line` lives.
    pub(crate) fn controller_clerk(&self, line: &Line) -> ControllerClerk {
        ControllerClerk::new(self.root_ends(line))
    }

    /// A controller of 2025.
    pub(crate) fn controller(&self, line: &Arc<Line>) -> StoredController {
        StoredController::new(self.tags.len() as u16, self.root_ends(line), line.connect()).unwrap()
    }
}

impl Deref for ShardCluster {
    type Target = Servers<Server>;

    fn deref(&self) -> &Self::Target {
        &self.root
    }
}
