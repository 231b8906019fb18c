//! What the tests of 2025 are made of: a store for the controllers, groups that come and go, and sixty keys.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use oarlock_shards::{Change, Config, Directory, Error, GroupId, StoredController};

use super::checks::served_without;
use crate::harness::KvSetup;
use crate::harness::shards::{Client, Form, Line, ShardCluster};
use crate::sleep;
use crate::versioned::scenario::{keys, race};

/// The group that is there from the start.
pub(super) const FIRST: u64 = 1;
pub(super) const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 60;
/// So many clients share the work of putting or checking all keys.
const HANDS: usize = 6;
const AFTER_CHANGE: Duration = Duration::from_millis(200);
/// Racing clients pause for so long, or they would keep a core busy for up to a minute.
const RACE_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Lab {
    cluster: ShardCluster,
    /// Keys and values; each has version 1.
    data: Vec<(String, String)>,
    next_group: AtomicU64,
}

impl Deref for Lab {
    type Target = ShardCluster;

    fn deref(&self) -> &ShardCluster {
        &self.cluster
    }
}

impl Lab {
    /// The first group, with all shards and the keys.
    pub(super) fn new(name: &'static str, reliable: bool) -> Self {
        Self::with(KvSetup { name, servers: 1, reliable, maxraftstate: None }, 20)
    }

    pub(super) fn with(setup: KvSetup, value_len: usize) -> Self {
        let cluster = ShardCluster::new(Form::Store, setup);
        let data =
            keys(KEYS).into_iter().map(|key| (key, cluster.random.text(value_len))).collect();
        let lab = Self { cluster, data, next_group: AtomicU64::new(FIRST) };
        lab.join_new(1);
        lab.each_key(|client, key, value| client.put_alone(key, value, 0));
        lab
    }

    fn each_key(&self, act: fn(&mut Client<'_>, &str, &str)) {
        thread::scope(|scope| {
            for share in self.data.chunks(KEYS / HANDS) {
                scope.spawn(move || {
                    let mut client = Client::new(self);
                    for (key, value) in share {
                        act(&mut client, key, value);
                    }
                });
            }
        });
    }

    pub(super) fn check_all(&self) {
        self.each_key(|client, key, value| client.check_versioned(key, value, 1));
    }

    pub(super) fn check(&self, client: &mut Client<'_>, key: usize) {
        client.check_versioned(&self.data[key].0, &self.data[key].1, 1);
    }

    /// The keys that one of `groups` owns in `config`.
    pub(super) fn keys_of(&self, config: &Config, groups: &[u64]) -> Vec<usize> {
        let owner = |key: usize| config.owner(self.shard_of(&self.data[key].0));
        (0..KEYS).filter(|&key| owner(key).is_some_and(|owner| groups.contains(&owner.0))).collect()
    }

    /// Checks that the keys of `group` are not served while it is down, and all keys afterwards.
    pub(super) fn check_shutdown(&self, group: u64) {
        let own = self.keys_of(&self.query(), &[group]);
        let served = served_without(self, group, KEYS, |client, key| self.check(client, key));
        assert!(!own.is_empty(), "group {group} has no key");
        assert!(!served.iter().any(|key| own.contains(key)), "{served:?} are served, {own:?} down");
        self.check_all();
    }

    pub(super) fn new_controller(&self) -> StoredController {
        self.controller(&self.line())
    }

    pub(super) fn query(&self) -> Config {
        self.new_controller().query(self.deadline()).unwrap()
    }

    pub(super) fn is_member(&self, group: u64) -> bool {
        self.query().groups().contains_key(&GroupId(group))
    }

    /// Waits until a controller has begun a change; returns the configuration that it leads to.
    pub(super) fn pending(&self) -> Config {
        let mut observer = self.new_controller();
        self.wait_for("a change", || observer.placement(self.deadline()).unwrap().next)
    }

    /// Starts a group that has not joined.
    pub(super) fn new_group(&self) -> u64 {
        let group = self.next_group.fetch_add(1, Ordering::SeqCst);
        self.start_group(group);
        group
    }

    pub(super) fn change(&self, by: &mut StoredController, change: &Change) -> Result<(), Error> {
        log::debug!(target: "TEST", "{change:?}");
        let next = by.query(self.deadline())?.changed(change)?;
        by.change_to(&next, self.deadline())
    }

    pub(super) fn join(&self, group: u64) {
        self.change(&mut self.new_controller(), &ShardCluster::joining(&[group])).unwrap();
    }

    pub(super) fn leave(&self, group: u64) {
        self.change(&mut self.new_controller(), &ShardCluster::leaving(&[group])).unwrap();
    }

    /// Starts so many groups, and joins one after the other.
    pub(super) fn join_new(&self, count: usize) -> Vec<u64> {
        let groups: Vec<u64> = (0..count).map(|_| self.new_group()).collect();
        for &group in &groups {
            self.join(group);
            sleep(AFTER_CHANGE);
        }
        groups
    }

    /// Has one group after the other leave, and shuts it down.
    pub(super) fn retire(&self, groups: &[u64]) {
        for &group in groups {
            self.leave(group);
            self.shut_group(group);
            sleep(AFTER_CHANGE);
        }
    }

    /// Has `clients` race on a key in each shard during `meanwhile`, and for `time` at least.
    pub(super) fn race_during(&self, clients: usize, time: Duration, meanwhile: impl FnOnce()) {
        let key_in =
            |shard| (0..1000).map(|i| format!("r{i}")).find(|key| self.shard_of(key) == shard);
        let keys: Vec<String> = (0..).map_while(key_in).collect();
        let began = Instant::now();
        let puts = race(self, clients, &keys, RACE_PAUSE, |_| {
            meanwhile();
            sleep(time.saturating_sub(began.elapsed()));
        });
        Client::new(self).check_puts(&keys, puts);
        self.check_all();
    }

    /// So many times: a controller is cut off in the middle of a change, and another must finish that. With `reconnects`
    /// the old controller comes back after each round, else after the last.
    pub(super) fn partition_controllers(&self, rounds: usize, reconnects: bool) {
        thread::scope(|scope| {
            let mut cut_off = Vec::new();
            for _ in 0..rounds {
                cut_off.push(self.supersede(scope, reconnects));
                if reconnects {
                    cut_off.clear();
                    sleep(Duration::from_millis(100));
                }
                self.check_all();
            }
        });
        self.check_all();
    }

    fn supersede<'a>(&'a self, scope: &'a Scope<'a, '_>, waits_longer: bool) -> Reconnect {
        let (before, line) = (self.query().num(), Reconnect(self.line()));
        let (mut old, done) = (self.controller(&line.0), Arc::new(AtomicBool::new(false)));
        let is_done = Arc::clone(&done);
        scope.spawn(move || {
            old.recover(self.deadline()).unwrap();
            loop {
                let group = self.new_group();
                for change in [ShardCluster::joining(&[group]), ShardCluster::leaving(&[group])] {
                    let changed = self.change(&mut old, &change);
                    sleep(AFTER_CHANGE);
                    if is_done.load(Ordering::SeqCst) {
                        return;
                    }
                    changed.unwrap();
                }
                self.shut_group(group);
            }
        });
        sleep(SECOND + Duration::from_millis(self.random.range(0..=399)));
        self.shut_group(FIRST);
        sleep(SECOND);
        let pending = self.pending();
        done.store(true, Ordering::SeqCst);
        line.0.reach_only(&[]);
        if waits_longer {
            sleep(SECOND);
        }
        self.start_group(FIRST);
        self.new_controller().recover(self.deadline()).unwrap();
        assert!(pending.num() > before);
        assert_eq!(self.query(), pending, "the new controller did not finish the change");
        let group = self.next_group.load(Ordering::SeqCst) - 1;
        if self.is_member(group) {
            self.leave(group);
        }
        self.shut_group(group);
        line
    }
}

/// Connects a controller again when it is dropped, so that its thread ends.
struct Reconnect(Arc<Line>);

impl Drop for Reconnect {
    fn drop(&mut self) {
        self.0.reach_all();
    }
}
