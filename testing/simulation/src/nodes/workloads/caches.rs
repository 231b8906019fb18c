//! Increments a few keys at random nodes, and caches them at every node with `CLIENT TRACKING`.
//!
//! A key's value only grows, so it serves as the key's version. A cached value is stale once an increment to a higher
//! value has been acknowledged. In this file, a *tracker* is a client connection with `CLIENT TRACKING` enabled,
//! together with its local cache.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS, text_of};
use crate::nodes::excuse::Excuse;
use crate::nodes::world::{Fault, Phase, World, name_of};

/// A tracker must be told of a change within this time after the write was acknowledged, even at a
/// node that is cut off.
const DELAY_MAX: Duration = secs(6);

/// If a node sends two packets at the same moment on different connections, their arrival times differ by at most this
/// much.
const SKEW_MAX: Duration = millis(1);

struct Caches {
    world: &'static World,
    /// For each key, when each of its versions was acknowledged.
    versions: Mutex<BTreeMap<String, BTreeMap<u64, Duration>>>,
}

/// One connection with its cache.
struct Tracker<'a> {
    caches: &'a Caches,
    client: Client,
    connected_at: Duration,
    is_broadcast: bool,
    cached: BTreeMap<String, u64>,
}

pub(super) fn run(world: &'static World) {
    let caches = &Caches { world, versions: Mutex::default() };
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            scope.spawn(|| caches.write());
            scope.spawn(move || caches.track_again_and_again(node));
        }
    });
}

impl Caches {
    fn any_key(&self) -> String {
        format!("cached{}", self.world.pick(&TAGS))
    }

    fn write(&self) {
        let mut clients = Clients::with_revocable_permissions(self.world);
        while self.world.has_faults() {
            self.increment(clients.any(), &self.any_key());
            self.world.pause(millis(100)..secs(1));
        }
    }

    /// Returns whether the write was acknowledged.
    fn increment(&self, client: &mut Client, key: &str) -> bool {
        let Outcome::Done(reply) = client.ask(&format!("INCR {key}")) else { return false };
        let version = reply.count().expect("INCR replies with a number");
        self.versions.lock().entry(key.to_owned()).or_default().insert(version, elapsed());
        true
    }

    fn track_again_and_again(&self, node: Host) {
        while self.world.is_before(Phase::Healed) {
            let mut tracker = Tracker {
                caches: self,
                client: Client::with_revocable_permissions(self.world, node),
                connected_at: elapsed(),
                is_broadcast: self.world.permille(200),
                cached: BTreeMap::new(),
            };
            if tracker.begin() {
                tracker.work();
            }
            self.world.pause(millis(50)..millis(300));
        }
    }

    /// Finds a version of `key` that is newer than `version` and was acknowledged before `time`.
    fn newer_version(&self, key: &str, version: u64, time: Duration) -> Option<(u64, Duration)> {
        let versions = self.versions.lock();
        let mut later = versions.get(key)?.range(version + 1..);
        later.find(|(_, at)| **at < time).map(|(&version, &at)| (version, at))
    }
}

impl Tracker<'_> {
    fn begin(&mut self) -> bool {
        let options = if self.is_broadcast { "ON BCAST PREFIX cached" } else { "ON" };
        self.ask("HELLO 3").is_some() && self.ask(&format!("CLIENT TRACKING {options}")).is_some()
    }

    /// Uses the cache until the connection ends, or until the cluster is healed.
    fn work(&mut self) {
        let world = self.caches.world;
        let mut writer = Client::with_revocable_permissions(world, self.client.node);
        while self.client.is_connected() && world.is_before(Phase::Healed) {
            let key = self.caches.any_key();
            match world.below(40) {
                // Sometimes send nothing for several seconds. A command would force the node to catch up with the
                // leader, and invalidations must also arrive without that.
                0 => self.listen_for(world.duration(secs(1)..secs(9))),
                1..=4 => self.ping(),
                5..=14 if world.has_faults() => self.write_on_other_connection(&mut writer, &key),
                _ => self.read(key),
            }
            self.listen_for(world.duration(millis(10)..millis(200)));
            self.check_delay();
        }

        if self.client.is_connected() {
            self.ping();
        }
    }

    fn read(&mut self, key: String) {
        if self.cached.contains_key(&key) {
            return;
        }
        if let Some(reply) = self.ask(&format!("GET {key}")) {
            self.cached.insert(key, text_of(&reply).parse().unwrap_or(0));
        }
    }

    fn ping(&mut self) {
        let sent_at = elapsed();
        if self.ask("PING").is_some() {
            self.check_cache(None, sent_at, "after the reply to PING");
        }
    }

    /// Writes `key` on another connection to the same node.
    fn write_on_other_connection(&mut self, writer: &mut Client, key: &str) {
        let world = self.caches.world;
        let sent_at = elapsed();
        if !self.cached.contains_key(key) || !self.caches.increment(writer, key) {
            return;
        }
        self.listen_for(SKEW_MAX);

        // Check that the invalidation arrived together with the write's reply, unless a fault may have delayed the
        // node. A slow disk is no such fault, because it does not delay the threads that serve connections. Runs with
        // slot migrations are skipped, because an invalidation may arrive slightly later during a migration.
        let node = self.client.node;
        let mut faults = world.faults_during(sent_at..elapsed()).into_iter();
        let is_held_up = faults.any(|it| it.delays(node) && it != Fault::SlowDisk(node));
        if !is_held_up && !self.may_have_lost_node() && !world.plan.changes_groups() {
            let is_told = !self.cached.contains_key(key);
            let excuse = world.slowdown(sent_at..elapsed());
            world.require_unless(excuse, Invariant::InvalidationsPrecedeReplies, is_told, || {
                format!(
                    "{} has answered the INCR of {sent_at:?} before it invalidated {key}",
                    name_of(node)
                )
            });
        }
    }

    fn check_delay(&self) {
        let now = elapsed();
        let due = now.saturating_sub(DELAY_MAX);
        if !self.caches.world.is_delayed(self.client.node, due..now) && !self.may_have_lost_node() {
            self.check_cache(self.caches.world.slowdown(due..now), due, "for too long");
        }
    }

    /// A node whose machine has vanished cannot close its connections.
    fn may_have_lost_node(&self) -> bool {
        let faults = self.caches.world.faults_during(self.connected_at..elapsed());
        faults.into_iter().any(|fault| {
            matches!(fault, Fault::Vanishing(it) | Fault::EmptyDirectory(it) if it == self.client.node)
        })
    }

    /// Checks that the cache holds no value that was overwritten before `time`.
    fn check_cache(&self, excuse: Option<Excuse>, time: Duration, occasion: &str) {
        for (key, &version) in &self.cached {
            let newer = self.caches.newer_version(key, version, time);
            self.caches.world.require_unless(
                excuse,
                Invariant::CachesAreInvalidated,
                newer.is_none(),
                || {
                    let node = name_of(self.client.node);
                    format!(
                        "a tracker at {node} has {version} of {key} {occasion}, despite {newer:?}"
                    )
                },
            );
        }
    }

    /// Sends a command, and processes the invalidations that arrive before its reply.
    fn ask(&mut self, text: &str) -> Option<Reply> {
        let mut outcome = self.client.ask(text);
        while self.take_invalidation(&outcome) {
            outcome = self.client.receive();
        }
        if let Outcome::Done(reply) = outcome { Some(reply) } else { None }
    }

    /// Processes the invalidations that arrive within `time`.
    fn listen_for(&mut self, time: Duration) {
        let end = elapsed() + time;
        while self.client.is_connected() && self.client.has_input_until(end) {
            let outcome = self.client.receive();
            let is_expected = self.take_invalidation(&outcome) || outcome == Outcome::Disconnected;
            assert!(is_expected, "an idle tracker has got {outcome:?}");
        }
    }

    /// Applies `outcome` to the cache if it is an invalidation, and returns whether it was. A
    /// closed connection also empties the cache.
    fn take_invalidation(&mut self, outcome: &Outcome) -> bool {
        if !self.client.is_connected() {
            self.cached.clear();
        }
        let Outcome::Done(reply) = outcome else { return false };
        let Some(keys) = reply.field("invalidate") else { return false };

        // The invalidation must name its keys, except in `BCAST` mode. A null invalidation would be legitimate only
        // after a flush of the store, or if the tracking client had run a script. Neither happens in a run.
        let world = self.caches.world;
        let has_names = *keys != Reply::Null;
        world.require(Invariant::InvalidationsHaveNames, has_names || self.is_broadcast, || {
            format!("{} has sent null in place of names", name_of(self.client.node))
        });

        world.count(Counter::Invalidations);
        let names: Vec<String> = keys.items().iter().map(text_of).collect();
        self.cached.retain(|key, _| has_names && !names.contains(key));
        true
    }
}
