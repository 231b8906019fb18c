//! What the tests of 2022 are made of: a controller, three groups, and keys whose values the test keeps track of.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use oarlock_shards::{Change, Config, ControllerClerk, Directory};

use crate::harness::KvSetup;
use crate::harness::shards::{Client, Form, Line, ShardCluster};
use crate::kv_scenario::check_sizes;
use crate::{StopOnDrop, sleep};

/// The lab's groups 0, 1 and 2.
pub(super) const A: u64 = 1;
pub(super) const B: u64 = 2;
pub(super) const C: u64 = 3;
pub(super) const ALL: [u64; 3] = [A, B, C];

/// The controller alone.
pub(super) fn controller(
    name: &'static str,
    reliable: bool,
    maxraftstate: Option<u64>,
) -> ShardCluster {
    ShardCluster::new(Form::Controller, KvSetup { name, servers: 3, reliable, maxraftstate })
}

/// The controller, and three groups that have not joined.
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

pub(super) fn check_logs(cluster: &ShardCluster) {
    each_group(|group| check_sizes(&cluster.group(group), cluster.setup.maxraftstate));
}

/// A clerk of the controller.
pub(super) struct Admin<'a> {
    cluster: &'a ShardCluster,
    clerk: ControllerClerk,
    _line: Arc<Line>,
}

impl<'a> Admin<'a> {
    pub(super) fn new(cluster: &'a ShardCluster) -> Self {
        let line = cluster.line();
        Self { cluster, clerk: cluster.controller_clerk(&line), _line: line }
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

    /// Waits until all moves are done. The lab's tests do that by calling a key, since there a shard is not served while
    /// it moves; here the old group would answer.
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
    /// Of each random text that is put or appended.
    len: usize,
}

impl<'a> Data<'a> {
    /// Puts so many keys.
    pub(super) fn put(cluster: &'a ShardCluster, keys: usize, len: usize) -> Self {
        let values = vec![String::new(); keys];
        let mut data = Self { cluster, client: Client::new(cluster), values, len };
        (0..keys).for_each(|key| data.put_again(key));
        data
    }

    pub(super) fn put_again(&mut self, key: usize) {
        self.values[key] = self.cluster.random.text(self.len);
        self.client.put(&key.to_string(), &self.values[key]);
    }

    pub(super) fn check(&mut self, key: usize) {
        assert_eq!(self.client.get(&key.to_string()), self.values[key], "Get({key})");
    }

    pub(super) fn verify(&mut self) {
        (0..self.values.len()).for_each(|key| self.check(key));
    }

    pub(super) fn check_and_append(&mut self) {
        for key in 0..self.values.len() {
            self.check(key);
            let more = self.cluster.random.text(self.len);
            self.client.append(&key.to_string(), &more);
            self.values[key] += &more;
        }
    }

    /// Has a client for each key append to it, with a pause, until `meanwhile` returns. Then verifies.
    pub(super) fn append_during(&mut self, pause: Duration, meanwhile: impl FnOnce()) {
        let (cluster, len, done) = (self.cluster, self.len, &AtomicBool::new(false));
        thread::scope(|scope| {
            let _stop = StopOnDrop(done);
            for (key, value) in self.values.iter_mut().enumerate() {
                scope.spawn(move || {
                    let mut client = Client::new(cluster);
                    while !done.load(Ordering::SeqCst) {
                        let more = cluster.random.text(len);
                        client.append(&key.to_string(), &more);
                        *value += &more;
                        sleep(pause);
                    }
                });
            }
            meanwhile();
        });
        self.verify();
    }
}
