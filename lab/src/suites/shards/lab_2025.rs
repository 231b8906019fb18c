//! The fixture of 5A to 5C: a store for the controllers, groups that join and leave, and keys with
//! known values: thirty in virtual time, and sixty in real time.

use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use super::blocked::served_without;
use crate::harness::{
    CallKind, ChangeResult, KvSetup, ShardCluster, ShardController, StoredShardClients,
    StoredShards, VersionedCall, VersionedClerk, VersionedHistory,
};
use crate::raw_mutex::RawMutex;
use crate::rt::{self, Instant, sleep};
use crate::shards::{Config, GroupId, SHARDS, shard_of};
use crate::suites::common::{StopOnDrop, await_beat, by_time};
use crate::trace;
use crate::versioned::PutError;

/// The group that is there from the start.
pub const FIRST: GroupId = 1;
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(200);

/// The period and the length of a burst of calls. In real time, racing clients make calls without a
/// pause, as in the course, but only during bursts. Otherwise they would keep a core busy for up to
/// a minute.
const BURST_EVERY_MS: u128 = 100;
const BURST_MS: u128 = 20;

/// The name of key number `key`. Any ten consecutive keys are in ten different shards.
fn name_of(key: usize) -> String {
    format!("{}k{key}", key % SHARDS)
}

/// The service of one test. Ends with [`Lab::end`].
pub struct Lab {
    pub(super) clients: Box<dyn StoredShardClients>,
    /// The value of each key.
    values: Vec<String>,
    /// The version of every key.
    version: AtomicU64,
    groups_started: AtomicU64,
    /// The configurations that a query has returned, by number.
    seen: RawMutex<BTreeMap<u64, Config>>,
    history: RawMutex<VersionedHistory>,
    cluster: ShardCluster,
}

impl Deref for Lab {
    type Target = ShardCluster;

    fn deref(&self) -> &ShardCluster {
        &self.cluster
    }
}

impl Lab {
    /// Starts the store and the first group, and writes the keys.
    pub fn new(shards: StoredShards, name: &'static str, reliable: bool) -> Self {
        Self::with(shards, name, reliable, None, 20)
    }

    /// Like [`new`](Self::new), with snapshots and with values of `value_len` bytes.
    pub fn with(
        shards: StoredShards,
        name: &'static str,
        reliable: bool,
        maxraftstate: Option<u64>,
        value_len: usize,
    ) -> Self {
        let StoredShards { servers, clients } = shards;
        let cluster =
            ShardCluster::new(servers, KvSetup { name, servers: 1, reliable, maxraftstate });
        let keys = by_time(3, 6) * SHARDS;
        let lab = Self {
            clients,
            values: (0..keys).map(|_| cluster.root.random.text(value_len)).collect(),
            version: AtomicU64::new(0),
            groups_started: AtomicU64::new(0),
            seen: RawMutex::default(),
            history: RawMutex::default(),
            cluster,
        };
        let first = lab.toggled(&Config::default(), lab.new_group());
        lab.call("Init".to_owned(), || lab.controller().init(first));
        lab.put_all();
        lab
    }

    /// Ends the test. It passes if the history of the clients' calls is linearizable.
    #[track_caller]
    pub fn end(&self) {
        let verdict = self.history.lock().check();
        if let Err(reason) = verdict {
            self.fail(&format!("the history is not linearizable: {reason}"));
        }
        self.cluster.end();
    }

    pub(crate) fn client(&self) -> Client<'_> {
        let party = self.new_client();
        Client { lab: self, party, clerk: self.clients.clerk(party) }
    }

    /// A new controller.
    pub fn controller(&self) -> Box<dyn ShardController> {
        self.clients.controller(self.new_client())
    }

    /// The numbers of the fixture's keys.
    pub(super) fn keys(&self) -> Range<usize> {
        0..self.values.len()
    }

    /// Puts each key's value again, which raises its version.
    pub fn put_all(&self) {
        let version = self.version.fetch_add(1, SeqCst);
        self.each_key(|client, key| {
            client.put_uncontended(&name_of(key), &self.values[key], version);
        });
    }

    /// Checks the value and the version of each key.
    pub fn check_all(&self) {
        self.each_key(Client::check);
    }

    /// Like [`check_all`](Self::check_all), but each get must return within `limit`.
    pub(super) fn check_all_within(&self, limit: Duration) {
        self.each_key(|client, key| {
            let began = Instant::now();
            client.check(key);
            let took = began.elapsed();
            if took > limit {
                let call = describe("Get", &name_of(key));
                self.fail(&format!("{call} took {took:?}, more than {limit:?}"));
            }
        });
    }

    /// Calls `act` with each key, from one client for each shard.
    fn each_key<'a>(&'a self, act: impl Fn(&mut Client<'a>, usize) + Sync) {
        let act = &act;
        rt::scope(|scope| {
            for first in 0..SHARDS {
                scope.spawn(move || {
                    let mut client = self.client();
                    self.keys().skip(first).step_by(SHARDS).for_each(|key| act(&mut client, key));
                });
            }
        });
    }

    /// Checks that exactly the keys of `group` are not served while it is down, and that all keys
    /// are served afterwards.
    #[track_caller]
    pub(super) fn check_shutdown(&self, group: GroupId) {
        let config = self.query();
        let others: Vec<_> = self.keys().filter(|&key| owner_of(&config, key) != group).collect();
        assert!(others.len() < self.keys().len(), "group {group} owns no key");
        let served = served_without(self, group, self.keys().len(), others.len(), |key| {
            self.client().check(key);
        });
        assert!(
            served == others,
            "the keys {served:?} were served while group {group} was down, but the other groups \
             own {others:?}"
        );
        self.check_all();
    }

    /// Asks a new controller for the current configuration, and compares it with earlier answers.
    #[track_caller]
    pub fn query(&self) -> Config {
        let newest = self.seen.lock().keys().last().copied().unwrap_or(0);
        let (config, _) = self.call("Query".to_owned(), || self.controller().query());
        let num = config.num;
        if num < newest {
            self.fail(&format!("the current configuration went back from {newest} to {num}"));
        }
        let earlier = self.seen.lock().entry(num).or_insert_with(|| config.clone()).clone();
        if earlier != config {
            self.fail(&format!("configuration {num} was {earlier:?}, and is now {config:?}"));
        }
        config
    }

    /// Checks that `expected` is the current configuration, as it must be after `what`.
    #[track_caller]
    pub fn check_current(&self, expected: &Config, what: &str) {
        let found = self.query();
        if found != *expected {
            let [found, expected] =
                [&found, expected].map(|it| format!("{} with the owners {:?}", it.num, it.owners));
            self.fail(&format!("after {what}, the configuration is {found}, not {expected}"));
        }
    }

    /// The configuration after `config` in which `group` has joined, or has left if it was a member.
    ///
    /// Unless the service assigns the shards itself, shard `s` goes to the highest group id that
    /// divides `s + 1`, or else to the lowest group. With this rule a change moves few shards, and
    /// each of up to ten groups owns at least one. The shards are not balanced, because that is the
    /// task of 4A.
    pub fn toggled(&self, config: &Config, group: GroupId) -> Config {
        let mut groups = config.groups.clone();
        if groups.remove(&group).is_none() {
            groups.extend(self.named(&[group]));
        }
        if let Some(next) = self.clients.next_config(config, &groups) {
            return next;
        }

        let lowest = *groups.keys().next().expect("no test lets the last group leave");
        let claimant = |shard| groups.keys().rfind(|&&id| (shard as u64 + 1).is_multiple_of(id));
        let owners = std::array::from_fn(|shard| claimant(shard).copied().unwrap_or(lowest));
        Config { num: config.num + 1, owners, groups }
    }

    /// Starts a new group, which has not joined yet.
    pub fn new_group(&self) -> GroupId {
        let group = self.groups_started.fetch_add(1, SeqCst) + 1;
        self.start_group(group);
        group
    }

    /// Makes `group` join the configuration, or leave it if it is a member. A new controller makes
    /// the change, and no other controller competes with it.
    #[track_caller]
    pub fn toggle(&self, group: GroupId) {
        self.toggle_as(self.new_client(), group);
    }

    /// Like [`toggle`](Self::toggle), with a controller that has the number `party` in the network.
    #[track_caller]
    pub(crate) fn toggle_as(&self, party: usize, group: GroupId) {
        let next = self.toggled(&self.query(), group);
        let what = describe_change(&next, group);
        trace!("TEST", "{what}");
        let change = || self.clients.controller(party).change_to(next.clone());
        let (result, _) = self.call(what.clone(), change);
        check_result(result, ChangeResult::Made, &what);
        self.check_current(&next, &what);
    }

    /// Starts `count` groups, and lets them join one after the other.
    pub(super) fn join_new(&self, count: usize) -> Vec<GroupId> {
        let groups: Vec<GroupId> = (0..count).map(|_| self.new_group()).collect();
        for &group in &groups {
            self.toggle(group);
            sleep(PAUSE_AFTER_CHANGE);
        }
        groups
    }

    /// Lets one of `groups` after the other leave, and shuts it down.
    pub(super) fn retire(&self, groups: &[GroupId]) {
        for &group in groups {
            self.toggle(group);
            self.crash_group(group);
            sleep(PAUSE_AFTER_CHANGE);
        }
    }

    /// Runs `meanwhile` while `clients` clients compete to put the next version of the same key. At
    /// regular intervals, all clients switch to a key in the next shard. In real time the race
    /// lasts at least `time`, which is its duration in the course's test. Afterwards all keys are
    /// checked.
    pub(super) fn race_during(&self, clients: usize, time: Duration, meanwhile: impl FnOnce()) {
        let done = &AtomicBool::new(false);
        let certain = &AtomicU64::new(0);
        let doubtful = &AtomicU64::new(0);
        let race = |number: usize| {
            let mut client = self.client();
            while !done.load(SeqCst) {
                let beat = if rt::is_virtual() { await_beat(clients) } else { await_burst() };
                let key = format!("{}race", beat % SHARDS);
                let (_, version) = client.get(&key).unwrap_or_default();
                match client.put(&key, &format!("client {number} at {version}"), version) {
                    Ok(()) => _ = certain.fetch_add(1, SeqCst),
                    Err(PutError::Maybe) => _ = doubtful.fetch_add(1, SeqCst),
                    Err(PutError::Version) => {}
                    Err(PutError::NoKey) => self.fail(&format!(
                        "{} at version {version} returned NoKey, though a get has found that \
                         version",
                        describe("Put", &key)
                    )),
                }
            }
        };
        let began = Instant::now();
        rt::scope(|scope| {
            let _stop = StopOnDrop(done);
            for number in 0..clients {
                scope.spawn(move || race(number));
            }
            meanwhile();
            if !rt::is_virtual() {
                sleep(time.saturating_sub(began.elapsed()));
            }
        });

        // These gets also enter the history, so that the linearizability check covers the last
        // puts, which no get has observed yet.
        let mut client = self.client();
        let version_in = |shard| client.get(&format!("{shard}race")).unwrap_or_default().1;
        let versions: u64 = (0..SHARDS).map(version_in).sum();
        let certain = certain.load(SeqCst);
        let doubtful = doubtful.load(SeqCst);
        if !(certain..=certain + doubtful).contains(&versions) {
            self.fail(&format!(
                "the versions add up to {versions}, but {certain} puts took effect and {doubtful} \
                 more may have"
            ));
        }
        self.check_all();
    }
}

/// Waits for the next burst unless one is under way, and returns the burst's number.
fn await_burst() -> usize {
    let now_ms = rt::now().since_start().as_millis();
    let burst = (now_ms / BURST_EVERY_MS) as usize;
    let into_ms = now_ms % BURST_EVERY_MS;
    if into_ms < BURST_MS {
        return burst;
    }
    sleep(Duration::from_millis((BURST_EVERY_MS - into_ms) as u64));
    burst + 1
}

/// Checks that the configuration change `what` had the `expected` result. The check is skipped for
/// a controller that does not report results.
#[track_caller]
pub(super) fn check_result(result: ChangeResult, expected: ChangeResult, what: &str) {
    assert!(
        result == expected || result == ChangeResult::Unreported,
        "{what} returned {result:?}, not {expected:?}"
    );
}

pub(super) fn owner_of(config: &Config, key: usize) -> GroupId {
    config.owners[shard_of(&name_of(key))]
}

pub(super) fn describe_change(next: &Config, group: GroupId) -> String {
    let verb = if next.groups.contains_key(&group) { "joins" } else { "leaves" };
    format!("ChangeTo({}: group {group} {verb})", next.num)
}

/// A clerk of the groups, whose calls are recorded.
pub(crate) struct Client<'a> {
    lab: &'a Lab,
    /// The clerk's number in the network.
    pub(crate) party: usize,
    clerk: Box<dyn VersionedClerk>,
}

impl Client<'_> {
    /// Checks the value and the version of one of the fixture's keys.
    pub(crate) fn check(&mut self, key: usize) {
        let lab = self.lab;
        self.check_key(&name_of(key), &lab.values[key], lab.version.load(SeqCst));
    }

    /// Checks the value and the version of any key.
    pub(crate) fn check_key(&mut self, key: &str, value: &str, version: u64) {
        let what = match self.get(key) {
            None => "no key".to_owned(),
            Some((_, found)) if found != version => format!("version {found}"),
            Some((found, _)) if found != value => format!("the value {found:?}"),
            Some(_) => return,
        };
        let call = describe("Get", key);
        self.lab.fail(&format!("{call} found {what}, not what was put as version {version}"));
    }

    /// Puts `key`, whose current version is `version`. No other client writes the key, so the put
    /// must take effect.
    pub(crate) fn put_uncontended(&mut self, key: &str, value: &str, version: u64) {
        if let Err(error @ (PutError::Version | PutError::NoKey)) = self.put(key, value, version) {
            self.lab.fail(&format!("Put({key:?}) at the key's version {version}: {error:?}"));
        }
    }

    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        let (found, times) = self.lab.call(describe("Get", key), || self.clerk.get(key));
        let (value, version) = found.clone().unwrap_or_default();
        self.record(key, CallKind::Get, value, version, times);
        found
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let (result, times) =
            self.lab.call(describe("Put", key), || self.clerk.put(key, value, version));
        let kind = match result {
            Ok(()) => CallKind::Put,
            Err(PutError::Version | PutError::NoKey) => CallKind::RefusedPut,
            Err(PutError::Maybe) => CallKind::MaybePut,
        };
        self.record(key, kind, value.to_owned(), version, times);
        result
    }

    fn record(&self, key: &str, kind: CallKind, value: String, version: u64, at: Range<Duration>) {
        let call = VersionedCall { kind, value, version, called: at.start, returned: at.end };
        self.lab.history.lock().push(key, call);
    }
}

fn describe(call: &str, key: &str) -> String {
    format!("{call}({key:?}) of shard {}", shard_of(key))
}
