//! A cluster of key-value servers, and the clerks that talk to it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oarlock_linearizability::{Action, History, Operation};

use super::linearizable;
use super::platform::{EndId, Origin, Platform};
use super::report::{Counters, Report};
use super::servers::{Peer, Servers};
use crate::raft::Term;
use crate::raw_mutex::RawMutex;
use crate::record::FIRST_CLERK;
use crate::rt::Instant;
use crate::rt::current::say;

/// The key-value service under test, on its platform.
#[expect(clippy::type_complexity, reason = "each is named once")]
pub struct Stores {
    /// The network and the storage.
    pub platform: Arc<dyn Platform>,
    /// Starts a server with the given `maxraftstate`, and puts it on the network.
    pub start: Box<dyn Fn(&Origin<'_>, Option<u64>) -> Arc<dyn KvPeer> + Send + Sync>,
    /// Makes a clerk with these ends.
    pub make_clerk: Box<dyn Fn(&[EndId]) -> Box<dyn KvClerk> + Send + Sync>,
}

/// A running key-value server.
pub trait KvPeer: Peer {
    /// The term that the server believes it leads.
    fn leading_term(&self) -> Option<Term>;
}

/// A clerk. Its calls return once they have taken effect.
pub trait KvClerk: Send {
    /// The value of `key`; the empty string if the key does not exist.
    fn get(&mut self, key: &str) -> String;

    /// Sets the value of `key`.
    fn put(&mut self, key: &str, value: &str);

    /// Appends to the value of `key`.
    fn append(&mut self, key: &str, value: &str);
}

/// The settings of a test's cluster.
#[derive(Clone, Copy)]
pub struct KvSetup {
    /// The title that the test prints.
    pub name: &'static str,
    /// The number of servers.
    pub servers: usize,
    /// Whether the network neither delays nor loses messages.
    pub reliable: bool,
    /// The size of the Raft state, in bytes, at which servers take a snapshot; with `None` they
    /// must take no snapshots.
    pub maxraftstate: Option<u64>,
}

/// The cluster of one test. Ends with [`KvCluster::end`].
pub struct KvCluster {
    name: &'static str,
    began: Instant,
    maxraftstate: Option<u64>,
    operations: AtomicU64,
    history: RawMutex<History>,
    /// The warning to print if a linearizability check ran out of time. It is printed when the test
    /// has passed.
    undecided: RawMutex<Option<String>>,
    stores: Stores,
    part: RawMutex<Report>,
    servers: Servers<Arc<dyn KvPeer>>,
}

impl KvCluster {
    /// Starts and connects all servers.
    pub fn new(stores: Stores, setup: KvSetup) -> Self {
        let n = setup.servers;
        let servers = Servers::new(Arc::clone(&stores.platform), setup.name, n, setup.reliable);
        let cluster = Self {
            name: setup.name,
            began: Instant::now(),
            maxraftstate: setup.maxraftstate,
            operations: AtomicU64::new(0),
            history: RawMutex::new(History::default()),
            undecided: RawMutex::new(None),
            stores,
            part: RawMutex::new(servers.report(setup.name, Counters::default())),
            servers,
        };
        (0..n).for_each(|i| cluster.start_server(i));
        cluster.connect_all();
        cluster
    }

    /// Reports that the current part of the test has passed, and begins the part `name`.
    pub fn next_part(&self, name: &str) {
        let mut part = self.part.lock();
        part.kv_passed(self.counters());
        *part = self.report(name, self.counters());
    }

    /// Ends the test.
    pub fn end(self) {
        let counters = self.counters();
        self.servers.end();
        self.part.lock().kv_passed(counters);
        if let Some(line) = self.undecided.lock().take() {
            say(&line);
        }
    }

    /// Starts server `i` from what it had persisted. It is not connected yet.
    pub fn start_server(&self, i: usize) {
        self.servers.start_with(i, |origin| (self.stores.start)(origin, self.maxraftstate));
    }

    /// Splits the servers into two sets for a partition, and returns the majority and the minority.
    /// The current leader is in the minority.
    pub fn make_partition(&self) -> (Vec<usize>, Vec<usize>) {
        self.sides_around(self.leader().expect("a leader, since something was committed"))
    }

    /// A clerk that reaches the servers `to`, for client number `client`.
    pub fn make_client(&self, client: usize, to: impl IntoIterator<Item = usize>) -> KvClient<'_> {
        let ends: Vec<EndId> =
            (0..self.n).map(|i| self.make_end(FIRST_CLERK + client, i)).collect();
        // Each clerk gets the servers in its own random order.
        let mut unordered = ends.clone();
        let mut shuffled = Vec::new();
        while !unordered.is_empty() {
            shuffled.push(unordered.swap_remove(self.random.below(unordered.len())));
        }
        self.connect_client(&ends, to);
        KvClient { cluster: self, client, ends, clerk: (self.stores.make_clerk)(&shuffled) }
    }

    /// Lets the clerk with these ends reach the servers `to`, too.
    pub fn connect_client(&self, ends: &[EndId], to: impl IntoIterator<Item = usize>) {
        for i in to {
            self.platform.enable(ends[i], true);
        }
    }

    /// Checks that the history of the clerks' calls is linearizable.
    #[track_caller]
    pub fn check_linearizable(&self) {
        let seed = self.platform.seed();
        let folder = self.platform.picture_folder();
        let undecided = linearizable::check(&self.history.lock(), self.name, seed, &folder);
        *self.undecided.lock() = undecided;
    }

    fn leader(&self) -> Option<usize> {
        let leads = |i: usize| Some((self.peer(i)?.leading_term()?, i));
        (0..self.n).filter_map(leads).max().map(|(_, i)| i)
    }

    fn counters(&self) -> Counters {
        Counters {
            rpcs: self.platform.traffic().0,
            ops: self.operations.load(Ordering::SeqCst),
            ..Counters::default()
        }
    }
}

impl Deref for KvCluster {
    type Target = Servers<Arc<dyn KvPeer>>;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}

/// A clerk, whose calls are counted and recorded.
pub struct KvClient<'a> {
    cluster: &'a KvCluster,
    client: usize,
    /// The clerk's ends, indexed by server.
    ends: Vec<EndId>,
    clerk: Box<dyn KvClerk>,
}

impl KvClient<'_> {
    /// The ids of the clerk's ends. With them, a test can [connect](KvCluster::connect_client) the
    /// clerk to other servers while one of its calls is in progress.
    pub fn ends(&self) -> Vec<EndId> {
        self.ends.clone()
    }

    /// The value of `key`; the empty string if the key does not exist.
    pub fn get(&mut self, key: &str) -> String {
        let called = self.cluster.began.elapsed();
        let found = self.clerk.get(key);
        self.record(key, Action::Get { found: found.clone() }, called);
        found
    }

    /// Sets the value of `key`.
    pub fn put(&mut self, key: &str, value: &str) {
        let called = self.cluster.began.elapsed();
        self.clerk.put(key, value);
        self.record(key, Action::Put(value.to_owned()), called);
    }

    /// Appends to the value of `key`.
    pub fn append(&mut self, key: &str, value: &str) {
        let called = self.cluster.began.elapsed();
        self.clerk.append(key, value);
        self.record(key, Action::Append(value.to_owned()), called);
    }

    /// Checks the value of `key`.
    #[track_caller]
    pub fn check(&mut self, key: &str, expected: &str) {
        let found = self.get(key);
        assert!(
            found == expected,
            "Get({key:?}) returned {found:?}, not {expected:?}: a get must see each write that \
             was acknowledged before it, exactly once"
        );
    }

    fn record(&self, key: &str, action: Action, called: Duration) {
        let returned = Some(self.cluster.began.elapsed());
        let client = self.client;
        let key = key.to_owned();
        let operation = Operation { client, key, action, called, returned };
        self.cluster.operations.fetch_add(1, Ordering::SeqCst);
        self.cluster.history.lock().push(operation);
    }
}

impl Drop for KvClient<'_> {
    fn drop(&mut self) {
        for &end in &self.ends {
            self.cluster.platform.delete_end(end);
        }
    }
}
