//! The fixtures of 4A and 4B: a controller, three groups, and keys with expected values.

use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use oarlock_linearizability::{Action, History, Operation};

use super::blocked::SILENCE;
use crate::harness::{
    CONTROLLERS, KvClerk, KvSetup, ShardAdmin, ShardClients, ShardCluster, Shards, linearizable,
};
use crate::raw_mutex::RawMutex;
use crate::record::FIRST_CLERK;
use crate::rt::current::say;
use crate::rt::{self, sleep};
use crate::shards::{Config, GroupId, SHARDS, shard_of};
use crate::suites::common::StopOnDrop;
use crate::suites::kv_scenario::check_sizes;
use crate::trace;

/// The course's group 0.
pub const A: GroupId = 1;
/// The course's group 1.
pub const B: GroupId = 2;
/// The course's group 2.
pub const C: GroupId = 3;
/// All three groups.
pub const ALL: [GroupId; 3] = [A, B, C];

/// A failure message shows at most this many characters of a value, taken from its end.
const SHOWN_MAX: usize = 40;

/// The service of one test. Ends with [`Lab::end`].
pub struct Lab {
    name: &'static str,
    clients: Box<dyn ShardClients>,
    history: RawMutex<History>,
    cluster: ShardCluster,
}

impl Deref for Lab {
    type Target = ShardCluster;

    fn deref(&self) -> &ShardCluster {
        &self.cluster
    }
}

impl Lab {
    /// Starts a controller without groups.
    pub(crate) fn controller(shards: Shards, name: &'static str, reliable: bool) -> Self {
        Self::with_groups(shards, name, reliable, None, &[])
    }

    /// Starts a controller, and three groups that have not joined it yet.
    pub fn new(
        shards: Shards,
        name: &'static str,
        reliable: bool,
        maxraftstate: Option<u64>,
    ) -> Self {
        Self::with_groups(shards, name, reliable, maxraftstate, &ALL)
    }

    fn with_groups(
        shards: Shards,
        name: &'static str,
        reliable: bool,
        maxraftstate: Option<u64>,
        groups: &[GroupId],
    ) -> Self {
        let Shards { servers, clients } = shards;
        let setup = KvSetup { name, servers: CONTROLLERS, reliable, maxraftstate };
        let cluster = ShardCluster::new(servers, setup);
        for &group in groups {
            cluster.start_group(group);
        }
        Self { name, clients, history: RawMutex::default(), cluster }
    }

    /// Ends the test. It passes if the history of the clients' calls is linearizable.
    #[track_caller]
    pub fn end(&self) {
        let platform = &self.root.platform;
        let history = std::mem::take(&mut *self.history.lock());
        let undecided =
            linearizable::check(&history, self.name, platform.seed(), &platform.picture_folder());
        self.cluster.end();
        if let Some(line) = undecided {
            say(&line);
        }
    }

    /// Checks that the logs and snapshots of all groups are within the test's limit.
    pub(super) fn check_logs(&self) {
        for group in ALL {
            check_sizes(&self.group(group), self.maxraftstate);
        }
    }

    /// A new clerk of the controller.
    pub fn admin(&self) -> Admin<'_> {
        let party = self.new_client();
        Admin { lab: self, party, clerk: self.clients.admin(party, 0..CONTROLLERS) }
    }

    pub(crate) fn client(&self) -> Client<'_> {
        let party = self.new_client();
        let clerk = self.clients.clerk(party, 0..CONTROLLERS);
        Client { lab: self, party, clerk }
    }
}

/// A clerk of the controller. Changes can be chained.
pub struct Admin<'a> {
    pub(super) lab: &'a Lab,
    /// The clerk's number in the network.
    pub(crate) party: usize,
    clerk: Box<dyn ShardAdmin>,
}

impl Admin<'_> {
    /// Lets `groups` join in one change.
    pub fn join(&mut self, groups: &[GroupId]) -> &mut Self {
        let named = self.lab.named(groups);
        self.change(format!("Join({groups:?})"), |clerk| clerk.join(named))
    }

    /// Lets `groups` leave in one change.
    pub fn leave(&mut self, groups: &[GroupId]) -> &mut Self {
        self.change(format!("Leave({groups:?})"), |clerk| clerk.leave(groups))
    }

    pub(super) fn move_shard(&mut self, shard: usize, to: GroupId) -> &mut Self {
        self.change(format!("Move({shard}, {to})"), |clerk| clerk.move_shard(shard, to))
    }

    /// See [`ShardAdmin::await_moves`].
    pub fn await_moves(&mut self) -> &mut Self {
        self.clerk.await_moves();
        self
    }

    /// The configuration `num`, or the newest.
    pub fn query(&mut self, num: Option<u64>) -> Config {
        self.lab.call(format!("Query({num:?})"), || self.clerk.query(num)).0
    }

    fn change(&mut self, what: String, make: impl FnOnce(&mut dyn ShardAdmin)) -> &mut Self {
        trace!("TEST", "{what}");
        self.lab.call(what, || make(&mut *self.clerk));
        self
    }
}

/// A clerk of the groups, whose calls are recorded.
pub(crate) struct Client<'a> {
    lab: &'a Lab,
    /// The clerk's number in the network.
    pub(crate) party: usize,
    clerk: Box<dyn KvClerk>,
}

impl Client<'_> {
    pub(super) fn get(&mut self, key: &str) -> String {
        let (found, times) = self.lab.call(describe("Get", key), || self.clerk.get(key));
        self.record(key, Action::Get { found: found.clone() }, times);
        found
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        let ((), times) = self.lab.call(describe("Put", key), || self.clerk.put(key, value));
        self.record(key, Action::Put(value.to_owned()), times);
    }

    pub(crate) fn append(&mut self, key: &str, value: &str) {
        let ((), times) = self.lab.call(describe("Append", key), || self.clerk.append(key, value));
        self.record(key, Action::Append(value.to_owned()), times);
    }

    /// Checks the value of `key`, which no other client writes at the moment.
    #[track_caller]
    pub(crate) fn check(&mut self, key: &str, expected: &str) {
        let found = self.get(key);
        if found == expected {
            return;
        }
        let difference = difference(&found, expected);
        let call = describe("Get", key);
        let found = shown(&found);
        let expected = shown(expected);
        self.lab.fail(&format!("{call} returned {found}, not {expected}{difference}"));
    }

    fn record(&self, key: &str, action: Action, times: Range<Duration>) {
        let client = self.party - FIRST_CLERK;
        let key = key.to_owned();
        let called = times.start;
        let returned = Some(times.end);
        self.lab.history.lock().push(Operation { client, key, action, called, returned });
    }
}

/// Those of the first ten keys that `group` owns in `config`.
pub(crate) fn keys_of(config: &Config, group: GroupId) -> Vec<usize> {
    (0..SHARDS).filter(|key| config.owners[shard_of(&key.to_string())] == group).collect()
}

fn describe(call: &str, key: &str) -> String {
    format!("{call}({key:?}) of shard {}", shard_of(key))
}

/// If `found` differs from `expected` only by one missing or extra substring, returns a text that
/// names that substring. The text gives no reason, because a lost write and a stale read both
/// result in a missing substring.
fn difference(found: &str, expected: &str) -> String {
    let extra_piece = |long: &str, short: &str| {
        let same = long.bytes().zip(short.bytes()).take_while(|(a, b)| a == b).count();
        long.get(same..)?.strip_suffix(short.get(same..)?).map(shown)
    };
    if let Some(piece) = extra_piece(expected, found) {
        format!(": it lacks {piece}")
    } else if let Some(piece) = extra_piece(found, expected) {
        format!(": it has {piece} too much")
    } else {
        String::new()
    }
}

fn shown(value: &str) -> String {
    match value.char_indices().nth_back(SHOWN_MAX) {
        Some((from, _)) => format!("{} bytes that end with {:?}", value.len(), &value[from..]),
        None => format!("{value:?}"),
    }
}

/// The keys `0`, `1` and so on, with the values that they must have. The first ten keys are in ten
/// different shards.
pub struct Data<'a> {
    client: Client<'a>,
    pub(super) values: Vec<String>,
    /// The length of each random text that is put or appended.
    len: usize,
}

impl<'a> Data<'a> {
    /// Creates `keys` keys with random values.
    pub fn put(lab: &'a Lab, keys: usize, len: usize) -> Self {
        let mut data = Self { client: lab.client(), values: vec![String::new(); keys], len };
        (0..keys).for_each(|key| data.put_again(key));
        data
    }

    /// Gives `key` a new random value.
    pub(super) fn put_again(&mut self, key: usize) {
        self.values[key] = self.client.lab.root.random.text(self.len);
        self.client.put(&key.to_string(), &self.values[key]);
    }

    #[track_caller]
    pub(super) fn check(&mut self, key: usize) {
        self.client.check(&key.to_string(), &self.values[key]);
    }

    #[track_caller]
    pub(crate) fn check_all(&mut self) {
        for key in 0..self.values.len() {
            self.check(key);
        }
    }

    /// Checks each key, and appends random text to it.
    #[track_caller]
    pub(crate) fn check_and_append(&mut self) {
        for key in 0..self.values.len() {
            self.check(key);
            let suffix = self.client.lab.root.random.text(self.len);
            self.client.append(&key.to_string(), &suffix);
            self.values[key] += &suffix;
        }
    }

    /// Reads, overwrites and reads again each key that `group` owns in `config`.
    #[track_caller]
    pub fn use_keys_of(&mut self, config: &Config, group: GroupId) {
        for key in keys_of(config, group) {
            self.check(key);
            self.put_again(key);
            self.check(key);
        }
    }

    /// Checks that group A serves the keys that it owns in `config`, and refuses all other keys. To
    /// make clerks send every key to group A, the check starts a second controller in which only
    /// group A has joined.
    #[track_caller]
    pub fn check_rejection(&self, config: &Config) {
        let lab = self.client.lab;
        let outdated = lab.servers_of(C + 1);
        let second = lab.root.beside(outdated.start, outdated.len());
        (0..second.n).for_each(|i| lab.start_root(&second, i));
        let mut admin = lab.clients.admin(lab.new_client(), outdated.clone());
        lab.call(format!("Join([{A}])"), || admin.join(lab.named(&[A])));

        // Half of these threads never end.
        let (on_found, found) = rt::channel();
        for key in 0..SHARDS {
            let mut clerk = lab.clients.clerk(lab.new_client(), outdated.clone());
            let on_found = on_found.clone();
            rt::spawn(move || on_found.send((key, clerk.get(&key.to_string()))));
        }

        let mut served = Vec::new();
        let owned = keys_of(config, A);
        while let Ok((key, value)) = found.recv_timeout(SILENCE) {
            assert!(owned.contains(&key), "group {A} answered Get(\"{key}\"), a key of group {B}");
            assert_eq!(value, self.values[key], "Get(\"{key}\")");
            served.push(key);
        }
        assert!(
            served.len() == owned.len(),
            "group {A} served only {served:?} of its keys {owned:?}"
        );
        second.end();
    }

    /// Runs `meanwhile` while one client for each key keeps appending to it, with a `pause` after
    /// each append. Then checks all keys.
    #[track_caller]
    pub(super) fn append_during(&mut self, pause: Duration, meanwhile: impl FnOnce()) {
        let lab = self.client.lab;
        let len = self.len;
        let done = &AtomicBool::new(false);
        rt::scope(|scope| {
            let _stop = StopOnDrop(done);
            for (key, value) in self.values.iter_mut().enumerate() {
                scope.spawn(move || {
                    let mut client = lab.client();
                    while !done.load(SeqCst) {
                        let suffix = lab.root.random.text(len);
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

#[test]
fn a_wrong_value_is_described_by_the_piece_that_differs() {
    assert_eq!(difference("abef", "abcdef"), ": it lacks \"cd\"");
    assert_eq!(difference("abcdcd", "abcd"), ": it has \"cd\" too much");
    assert_eq!(difference("older", "new"), "");
}
