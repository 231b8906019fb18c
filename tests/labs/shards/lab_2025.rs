//! The fixture of the tests of 2025: a store for the controllers, groups that join and leave, and
//! sixty keys with known values.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use oarlock_shards::{Change, Config, Directory, Error, GroupId, StoredController};

use super::checks::served_without;
use crate::harness::KvSetup;
use crate::harness::shards::{Client, ClientEnds, Pace, RootKind, ShardCluster};
use crate::sleep;
use crate::versioned::scenario::{keys, race};

/// The group that is there from the start.
pub(super) const FIRST: u64 = 1;
pub(super) const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 60;
/// This many clients share the work of putting or checking all keys.
const PARALLEL_CLIENTS: usize = 6;
const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(200);

pub(super) struct Lab {
    cluster: ShardCluster,
    /// The keys with their values.
    data: Vec<(String, String)>,
    /// The version of every key.
    version: AtomicU64,
    next_group: AtomicU64,
}

impl Deref for Lab {
    type Target = ShardCluster;

    fn deref(&self) -> &ShardCluster {
        &self.cluster
    }
}

impl Lab {
    /// Starts the store and the first group, and writes the keys.
    pub(super) fn new(name: &'static str, reliable: bool) -> Self {
        Self::with(KvSetup { name, servers: 1, reliable, maxraftstate: None }, 20)
    }

    /// Like [`new`](Self::new), with values of `value_len` bytes.
    pub(super) fn with(setup: KvSetup, value_len: usize) -> Self {
        let cluster = ShardCluster::new(RootKind::Store, setup);
        let data =
            keys(KEYS).into_iter().map(|key| (key, cluster.random.text(value_len))).collect();
        let lab =
            Self { cluster, data, version: AtomicU64::new(0), next_group: AtomicU64::new(FIRST) };
        lab.join_new(1);
        lab.put_all();
        lab
    }

    /// Puts each key's value again, which raises its version.
    pub(super) fn put_all(&self) {
        let version = self.version.fetch_add(1, Ordering::SeqCst);
        self.each_key(|client, key, value| client.put_uncontended(key, value, version));
    }

    /// Calls `act` with each key and its value, from several clients in parallel.
    fn each_key(&self, act: impl Fn(&mut Client<'_>, &str, &str) + Sync) {
        let act = &act;
        thread::scope(|scope| {
            for share in self.data.chunks(KEYS / PARALLEL_CLIENTS) {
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
        let version = self.version.load(Ordering::SeqCst);
        self.each_key(|client, key, value| client.check_versioned(key, value, version));
    }

    /// Like [`check_all`](Self::check_all), but fails after a few seconds if no group serves a key.
    pub(super) fn check_all_are_served(&self) {
        self.each_key(|client, key, _| {
            assert!(client.is_served(key, 5 * SECOND), "no group serves {key:?}");
        });
        self.check_all();
    }

    pub(super) fn check(&self, client: &mut Client<'_>, key: usize) {
        let (key, value) = &self.data[key];
        client.check_versioned(key, value, self.version.load(Ordering::SeqCst));
    }

    /// The indexes of the keys that one of `groups` owns in `config`.
    pub(super) fn keys_of(&self, config: &Config, groups: &[u64]) -> Vec<usize> {
        let owner = |key: usize| config.owner(self.shard_of(&self.data[key].0));
        (0..KEYS).filter(|&key| owner(key).is_some_and(|owner| groups.contains(&owner.0))).collect()
    }

    /// Checks that the keys of `group` are not served while it is down, and that all keys are
    /// served afterwards.
    pub(super) fn check_shutdown(&self, group: u64) {
        let owned = self.keys_of(&self.query(), &[group]);
        let served = served_without(self, group, KEYS, |client, key| self.check(client, key));
        assert!(!owned.is_empty(), "group {group} has no key");
        assert!(
            !served.iter().any(|key| owned.contains(key)),
            "{served:?} were served, although the owner of {owned:?} was down"
        );
        self.check_all();
    }

    pub(super) fn new_controller(&self) -> StoredController {
        self.stored_controller(&self.new_client_ends())
    }

    pub(super) fn query(&self) -> Config {
        self.new_controller().query(self.deadline()).unwrap()
    }

    pub(super) fn is_member(&self, group: u64) -> bool {
        self.query().groups().contains_key(&GroupId(group))
    }

    /// Waits until a controller has begun a change; returns the configuration that it leads to.
    pub(super) fn wait_for_change(&self) -> Config {
        let mut observer = self.new_controller();
        self.wait_for("a change", || observer.placement(self.deadline()).unwrap().next)
    }

    /// Starts a new group, which has not joined yet, and returns its number.
    pub(super) fn new_group(&self) -> u64 {
        let group = self.next_group.fetch_add(1, Ordering::SeqCst);
        self.start_group(group);
        group
    }

    /// Makes `change` through `controller`, and waits for its moves.
    pub(super) fn change(
        &self,
        controller: &mut StoredController,
        change: &Change,
    ) -> Result<(), Error> {
        log::debug!(target: "TEST", "{change:?}");
        let next = controller.query(self.deadline())?.changed(change)?;
        controller.change_to(&next, self.deadline())
    }

    pub(super) fn join(&self, group: u64) {
        self.change(&mut self.new_controller(), &ShardCluster::joining(&[group])).unwrap();
    }

    pub(super) fn leave(&self, group: u64) {
        self.change(&mut self.new_controller(), &ShardCluster::leaving(&[group])).unwrap();
    }

    /// Starts `count` groups, and lets them join one after the other.
    pub(super) fn join_new(&self, count: usize) -> Vec<u64> {
        let groups: Vec<u64> = (0..count).map(|_| self.new_group()).collect();
        for &group in &groups {
            self.join(group);
            sleep(PAUSE_AFTER_CHANGE);
        }
        groups
    }

    /// Lets one of `groups` after the other leave, and shuts it down.
    pub(super) fn retire(&self, groups: &[u64]) {
        for &group in groups {
            self.leave(group);
            self.crash_group(group);
            sleep(PAUSE_AFTER_CHANGE);
        }
    }

    /// Runs `meanwhile` while `clients` clients race on one key of each shard in turn. The race lasts at
    /// least `time`.
    pub(super) fn race_during(&self, clients: usize, time: Duration, meanwhile: impl FnOnce()) {
        let key_in =
            |shard| (0..1000).map(|i| format!("r{i}")).find(|key| self.shard_of(key) == shard);
        let keys: Vec<String> = (0..).map_while(key_in).collect();

        let began = Instant::now();
        let puts = race(self, clients, &keys, Pace::Bursts, |_| {
            meanwhile();
            sleep(time.saturating_sub(began.elapsed()));
        });

        Client::new(self).check_puts(&keys, puts);
        self.check_all();
    }

    /// In each of `rounds`, cuts a controller off in the middle of a change, and checks that a new
    /// controller finishes the change. With `reconnects`, each old controller comes back at the end
    /// of its round; otherwise all come back after the last round.
    pub(super) fn partition_controllers(&self, rounds: usize, reconnects: bool) {
        thread::scope(|scope| {
            let mut cut_off = Vec::new();
            for _ in 0..rounds {
                cut_off.push(self.supersede_controller(scope, reconnects));
                if reconnects {
                    cut_off.clear();
                    sleep(Duration::from_millis(100));
                }
                self.check_all();
            }
        });
        self.check_all();
    }

    /// One round of [`partition_controllers`](Self::partition_controllers). The old controller
    /// stays cut off until the result is dropped.
    fn supersede_controller<'a>(
        &'a self,
        scope: &'a Scope<'a, '_>,
        waits_longer: bool,
    ) -> ReconnectOnDrop {
        let num_before = self.query().num();
        let old_ends = ReconnectOnDrop(self.new_client_ends());
        let old = self.stored_controller(&old_ends.0);
        let done = Arc::new(AtomicBool::new(false));
        let old_is_done = Arc::clone(&done);
        scope.spawn(move || self.keep_changing(old, &old_is_done));

        // With the first group down, the old controller gets stuck in a change. Cut it off there.
        sleep(SECOND + Duration::from_millis(self.random.range(0..=399)));
        self.crash_group(FIRST);
        sleep(SECOND);
        let pending = self.wait_for_change();
        done.store(true, Ordering::SeqCst);
        old_ends.0.reach_only(&[]);
        if waits_longer {
            sleep(SECOND);
        }

        self.start_group(FIRST);
        self.new_controller().recover(self.deadline()).unwrap();
        assert!(pending.num() > num_before);
        assert_eq!(self.query(), pending, "the new controller did not finish the change");

        // Remove the group that the old controller was working on.
        let group = self.next_group.load(Ordering::SeqCst) - 1;
        if self.is_member(group) {
            self.leave(group);
        }
        self.crash_group(group);
        old_ends
    }

    /// Lets one new group after the other join and leave through `controller`, until `done` is set.
    fn keep_changing(&self, mut controller: StoredController, done: &AtomicBool) {
        controller.recover(self.deadline()).unwrap();
        loop {
            let group = self.new_group();
            for change in [ShardCluster::joining(&[group]), ShardCluster::leaving(&[group])] {
                let result = self.change(&mut controller, &change);
                sleep(PAUSE_AFTER_CHANGE);

                // The change during which the controller was cut off may fail.
                if done.load(Ordering::SeqCst) {
                    return;
                }
                result.unwrap();
            }
            self.crash_group(group);
        }
    }
}

/// Reconnects a controller that was cut off, so that its thread can end.
struct ReconnectOnDrop(Arc<ClientEnds>);

impl Drop for ReconnectOnDrop {
    fn drop(&mut self) {
        self.0.reach_all();
    }
}
