//! The fixture of 5A to 5C: a store for the controllers, groups that join and leave, and thirty keys
//! with known values.

use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use super::blocked::served_without;
use crate::harness::{CallKind, VersionedCall, VersionedHistory};
use crate::net::{Directory, End};
use crate::plain::Plain;
use crate::rt::{self, sleep};
use crate::shards::{Config, GroupId, SHARDS, shard_of};
use crate::simulated::{Sharded, StoredShards};
use crate::stored::{LabGroupClerk, LabStoredController};
use crate::suites::common::{StopOnDrop, await_beat};
use crate::trace;
use crate::versioned::PutError;

/// The group that is there from the start.
pub(super) const FIRST: GroupId = 1;
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const KEYS: usize = 3 * SHARDS;
pub(super) const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(200);

/// The name of a key. Ten keys in a row are in ten shards.
fn name_of(key: usize) -> String {
    format!("{}k{key}", key % SHARDS)
}

/// The service of one test. Ends with [`Lab::end`].
pub(super) struct Lab {
    make_controller: fn(End, Directory) -> Box<dyn LabStoredController>,
    make_clerk: fn(End, Directory) -> Box<dyn LabGroupClerk>,
    /// The value of each key.
    values: Vec<String>,
    /// The version of every key.
    version: AtomicU64,
    groups_started: AtomicU64,
    /// The configurations that a query has returned, by number.
    seen: Plain<BTreeMap<u64, Config>>,
    history: Plain<VersionedHistory>,
    cluster: Sharded,
}

impl Deref for Lab {
    type Target = Sharded;

    fn deref(&self) -> &Sharded {
        &self.cluster
    }
}

impl Lab {
    /// Starts the store and the first group, and writes the keys.
    pub(super) fn new(shards: StoredShards, name: &str, reliable: bool) -> Self {
        Self::with(shards, name, reliable, None, 20)
    }

    /// Like [`new`](Self::new), with snapshots and with values of `value_len` bytes.
    pub(super) fn with(
        shards: StoredShards,
        name: &str,
        reliable: bool,
        maxraftstate: Option<u64>,
        value_len: usize,
    ) -> Self {
        let StoredShards { programs, make_controller, make_clerk } = shards;
        let cluster = Sharded::new(programs, name, reliable, maxraftstate);
        let lab = Self {
            make_controller,
            make_clerk,
            values: (0..KEYS).map(|_| cluster.root.random.text(value_len)).collect(),
            version: AtomicU64::new(0),
            groups_started: AtomicU64::new(0),
            seen: Plain::default(),
            history: Plain::default(),
            cluster,
        };
        let first = lab.toggled(&Config::default(), lab.new_group());
        lab.call("Init".to_owned(), || lab.controller().0.init(first));
        lab.put_all();
        lab
    }

    /// Ends the test. It passes if the history of the clients' calls is linearizable.
    #[track_caller]
    pub(super) fn end(&self) {
        let verdict = self.history.lock().check();
        if let Err(reason) = verdict {
            self.fail(&format!("the history is not linearizable: {reason}"));
        }
        self.cluster.end();
    }

    pub(super) fn client(&self) -> Client<'_> {
        let (_, mut store, directory) = self.connect_client();
        Client { lab: self, clerk: (self.make_clerk)(store.remove(0), directory) }
    }

    /// A new controller, and the directory with which a test can cut it off.
    pub(super) fn controller(&self) -> (Box<dyn LabStoredController>, Directory) {
        let (_, mut store, directory) = self.connect_client();
        ((self.make_controller)(store.remove(0), directory.clone()), directory)
    }

    /// Puts each key's value again, which raises its version.
    pub(super) fn put_all(&self) {
        let version = self.version.fetch_add(1, SeqCst);
        self.each_key(|client, key| {
            let name = name_of(key);
            if let Err(error @ (PutError::Version | PutError::NoKey)) =
                client.put(&name, &self.values[key], version)
            {
                self.fail(&format!("Put({name:?}) at the key's version {version}: {error:?}"));
            }
        });
    }

    pub(super) fn check_all(&self) {
        self.each_key(Client::check);
    }

    /// Calls `act` with each key, from one client for each shard.
    fn each_key<'a>(&'a self, act: impl Fn(&mut Client<'a>, usize) + Sync) {
        let act = &act;
        rt::scope(|scope| {
            for first in 0..SHARDS {
                scope.spawn(move || {
                    let mut client = self.client();
                    (first..KEYS).step_by(SHARDS).for_each(|key| act(&mut client, key));
                });
            }
        });
    }

    /// Checks that exactly the keys of `group` are not served while it is down.
    #[track_caller]
    pub(super) fn check_shutdown(&self, group: GroupId) {
        let config = self.query();
        let others: Vec<_> = (0..KEYS).filter(|&key| owner_of(&config, key) != group).collect();
        let served = served_without(self, group, KEYS, |key| self.client().check(key));
        assert!(
            served == others,
            "the keys {served:?} were served while group {group} was down, but the other groups \
             own {others:?}"
        );
    }

    /// Asks a new controller for the current configuration, and compares it with earlier answers.
    #[track_caller]
    pub(super) fn query(&self) -> Config {
        let newest = self.seen.lock().keys().last().copied().unwrap_or(0);
        let (config, _) = self.call("Query".to_owned(), || self.controller().0.query());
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
    pub(super) fn check_current(&self, expected: &Config, what: &str) {
        let found = self.query();
        if found != *expected {
            let [found, expected] =
                [&found, expected].map(|it| format!("{} with the owners {:?}", it.num, it.owners));
            self.fail(&format!("after {what}, the configuration is {found}, not {expected}"));
        }
    }

    /// The configuration after `config` in which `group` has joined, or has left if it was a member.
    ///
    /// Group `g` claims every `g`th shard, and the highest claim wins. So few shards move, and each of
    /// up to ten groups owns one. The shards are not balanced, because that is the task of 4A.
    pub(super) fn toggled(&self, config: &Config, group: GroupId) -> Config {
        let mut groups = config.groups.clone();
        if groups.remove(&group).is_none() {
            groups.extend(self.named(&[group]));
        }
        let lowest = *groups.keys().next().expect("no test lets the last group leave");
        let claimant = |shard| groups.keys().rfind(|&&id| (shard as u64 + 1).is_multiple_of(id));
        let owners = std::array::from_fn(|shard| claimant(shard).copied().unwrap_or(lowest));
        Config { num: config.num + 1, owners, groups }
    }

    /// Starts a new group, which has not joined yet.
    pub(super) fn new_group(&self) -> GroupId {
        let group = self.groups_started.fetch_add(1, SeqCst) + 1;
        self.start_group(group);
        group
    }

    /// Lets `group` join, or leave if it is a member, through a new controller that has no rival.
    #[track_caller]
    pub(super) fn toggle(&self, group: GroupId) {
        let next = self.toggled(&self.query(), group);
        let what = describe_change(&next, group);
        trace!("TEST", "{what}");
        self.call(what.clone(), || self.controller().0.change_to(next.clone()));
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

    /// Runs `meanwhile` while `clients` clients race for the next version of a key. On each beat they
    /// turn to a key of the next shard. Then checks all keys.
    pub(super) fn race_during(&self, clients: usize, meanwhile: impl FnOnce()) {
        let done = &AtomicBool::new(false);
        let race = |number: usize| {
            let mut client = self.client();
            while !done.load(SeqCst) {
                let key = format!("{}race", await_beat(clients) % SHARDS);
                let (_, version) = client.get(&key).unwrap_or_default();
                _ = client.put(&key, &format!("client {number} at {version}"), version);
            }
        };
        rt::scope(|scope| {
            let _stop = StopOnDrop(done);
            for number in 0..clients {
                scope.spawn(move || race(number));
            }
            meanwhile();
        });

        // A put that no get has seen yet gets its witness.
        let mut client = self.client();
        (0..SHARDS).for_each(|digit| drop(client.get(&format!("{digit}race"))));
        self.check_all();
    }
}

pub(super) fn owner_of(config: &Config, key: usize) -> GroupId {
    config.owners[shard_of(&name_of(key))]
}

pub(super) fn describe_change(next: &Config, group: GroupId) -> String {
    let verb = if next.groups.contains_key(&group) { "joins" } else { "leaves" };
    format!("ChangeTo({}: group {group} {verb})", next.num)
}

/// A clerk of the groups, whose calls are recorded.
pub(super) struct Client<'a> {
    lab: &'a Lab,
    clerk: Box<dyn LabGroupClerk>,
}

impl Client<'_> {
    /// Checks the value and the version of one of the fixture's keys.
    pub(super) fn check(&mut self, key: usize) {
        let name = name_of(key);
        let version = self.lab.version.load(SeqCst);
        let what = match self.get(&name) {
            None => "no key".to_owned(),
            Some((_, found)) if found != version => format!("version {found}"),
            Some((found, _)) if found != self.lab.values[key] => format!("the value {found:?}"),
            Some(_) => return,
        };
        let call = describe("Get", &name);
        self.lab.fail(&format!("{call} found {what}, not what was put as version {version}"));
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
