//! The fixtures of the tests of 2022: a controller, three groups, and keys with expected values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use oarlock_shards::{Change, Config, ControllerClerk, Directory};

use crate::harness::KvSetup;
use crate::harness::shards::{Client, ClientEnds, RootKind, ShardCluster};
use crate::kv_scenario::check_sizes;
use crate::{StopOnDrop, sleep};

/// The lab's groups 0, 1 and 2.
pub(super) const A: u64 = 1;
pub(super) const B: u64 = 2;
pub(super) const C: u64 = 3;
pub(super) const ALL: [u64; 3] = [A, B, C];

/// Starts a controller without groups.
pub(super) fn controller(
    name: &'static str,
    reliable: bool,
    maxraftstate: Option<u64>,
) -> ShardCluster {
    ShardCluster::new(RootKind::Controller, KvSetup { name, servers: 3, reliable, maxraftstate })
}

/// Starts a controller, and three groups that have not joined it yet.
pub(super) fn cluster(
    name: &'static str,
    reliable: bool,
    maxraftstate: Option<u64>,
) -> ShardCluster {
    let cluster = controller(name, reliable, maxraftstate);
    each_group(|group| cluster.start_group(group));
    cluster
}

pub(super) fn each_group(act: impl FnMut(u64)) {
    ALL.into_iter().for_each(act);
}

/// Checks that the logs and snapshots of all groups are within the test's limit.
pub(super) fn check_logs(cluster: &ShardCluster) {
    each_group(|group| check_sizes(&cluster.group(group), cluster.setup.maxraftstate));
}

/// A clerk of the controller. Its methods panic on errors, and changes can be chained.
pub(super) struct Admin<'a> {
    cluster: &'a ShardCluster,
    clerk: ControllerClerk,
    /// Keeps the clerk's ends in the network.
    _ends: Arc<ClientEnds>,
}

impl<'a> Admin<'a> {
    pub(super) fn new(cluster: &'a ShardCluster) -> Self {
        let ends = cluster.new_client_ends();
        Self { cluster, clerk: cluster.controller_clerk(&ends), _ends: ends }
    }

    pub(super) fn change(&mut self, change: Change) -> &mut Self {
        log::debug!(target: "TEST", "{change:?}");
        self.clerk.change(change, self.cluster.deadline()).unwrap();
        self
    }

    pub(super) fn join(&mut self, groups: &[u64]) -> &mut Self {
        self.change(ShardCluster::joining(groups))
    }

    pub(super) fn leave(&mut self, groups: &[u64]) -> &mut Self {
        self.change(ShardCluster::leaving(groups))
    }

    pub(super) fn query(&mut self, num: Option<u64>) -> Config {
        self.clerk.query(num, self.cluster.deadline()).unwrap()
    }

    /// Waits until all moves are done, and returns the settled configuration.
    ///
    /// The lab's own tests wait by reading a key, because in the lab a shard is not served while it
    /// moves. Here the old group would answer that read at once.
    pub(super) fn settle(&mut self) -> Config {
        self.cluster.wait_for("the moves to end", || {
            let placement = self.clerk.placement(self.cluster.deadline()).unwrap();
            placement.next.is_none().then_some(placement.settled)
        })
    }
}

/// The keys `0`, `1` and so on, with the values that they must have.
pub(super) struct Data<'a> {
    cluster: &'a ShardCluster,
    client: Client<'a>,
    pub(super) values: Vec<String>,
    /// The length of each random text that is put or appended.
    len: usize,
}

impl<'a> Data<'a> {
    /// Creates `keys` keys with random values.
    pub(super) fn put(cluster: &'a ShardCluster, keys: usize, len: usize) -> Self {
        let values = vec![String::new(); keys];
        let mut data = Self { cluster, client: Client::new(cluster), values, len };
        (0..keys).for_each(|key| data.put_again(key));
        data
    }

    /// Gives `key` a new random value.
    pub(super) fn put_again(&mut self, key: usize) {
        self.values[key] = self.cluster.random.text(self.len);
        self.client.put(&key.to_string(), &self.values[key]);
    }

    pub(super) fn check(&mut self, key: usize) {
        assert_eq!(self.client.get(&key.to_string()), self.values[key], "Get({key})");
    }

    pub(super) fn check_all(&mut self) {
        (0..self.values.len()).for_each(|key| self.check(key));
    }

    /// Checks each key, and appends random text to it.
    pub(super) fn check_and_append(&mut self) {
        for key in 0..self.values.len() {
            self.check(key);
            let suffix = self.cluster.random.text(self.len);
            self.client.append(&key.to_string(), &suffix);
            self.values[key] += &suffix;
        }
    }

    /// Runs `meanwhile` while one client for each key keeps appending to it, with a `pause` after
    /// each append. Then checks all keys.
    pub(super) fn append_during(&mut self, pause: Duration, meanwhile: impl FnOnce()) {
        let cluster = self.cluster;
        let len = self.len;
        let done = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(done);
            for (key, value) in self.values.iter_mut().enumerate() {
                scope.spawn(move || {
                    let mut client = Client::new(cluster);
                    while !done.load(Ordering::SeqCst) {
                        let suffix = cluster.random.text(len);
                        client.append(&key.to_string(), &suffix);
                        *value += &suffix;
                        sleep(pause);
                    }
                });
            }
            meanwhile();
        });
        self.check_all();
    }
}
