//! Writes keys with an expiry, and for some seconds sets a far lower `maxmemory` with a `volatile-`
//! policy.
//!
//! The policy may also evict other workloads' keys that have an expiry, so their checks consult
//! [`World::eviction`].

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;

use super::maxmemory::Limit;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS};
use crate::nodes::world::{HEALING_MAX, World, name_of};

const POLICIES: [&str; 4] = ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];
const LIMIT_BYTES: usize = 512 << 10;
const VALUE_BYTES: usize = 12 << 10;

#[derive(Default)]
struct Keys {
    /// The acknowledged keys without an expiry.
    lasting: Vec<String>,
    /// The keys with a TTL whose write was acknowledged. The TTL ends after the run, so such a key can disappear only
    /// through eviction.
    volatile: Vec<String>,
    /// The volatile keys that a read has found missing.
    evicted: BTreeSet<String>,
}

pub(super) fn run(world: &'static World) {
    let policy = world.pick(&POLICIES);
    let mut keys = Keys::default();
    thread::scope(|scope| {
        scope.spawn(|| {
            world.pause(Duration::ZERO..secs(15));
            let limit = Limit::set(world, policy, LIMIT_BYTES);
            world.pause_during_faults(secs(5)..secs(15));
            limit.lift();
        });

        let mut clients = Clients::new(world);
        for number in (0..).take_while(|_| world.has_faults()) {
            keys.write(world, clients.any(), number);
            if !keys.volatile.is_empty() {
                let key = keys.volatile[world.below(keys.volatile.len() as u64) as usize].clone();
                keys.read(world, clients.any(), &key);
            }
            world.pause(millis(10)..millis(150));
        }
    });

    world.wait_until_healed();
    let limit = Limit::set(world, policy, LIMIT_BYTES);
    keys.check_in_the_end(world, &mut Clients::new(world));
    limit.lift();
}

impl Keys {
    fn write(&mut self, world: &World, client: &mut Client, number: u64) {
        let key = format!("{}evictable.{number}", world.pick(&TAGS));
        if world.permille(200) {
            self.lasting.extend(client.ask(&format!("SET {key} v")).is_done().then_some(key));
        } else {
            let command = format!("SET {key} {} EX 3600", "e".repeat(VALUE_BYTES));
            self.volatile.extend(client.ask(&command).is_done().then_some(key));
        }
    }

    /// Returns whether the volatile `key` may exist.
    fn read(&mut self, world: &World, client: &mut Client, key: &str) -> bool {
        let Outcome::Done(reply) = client.ask(&format!("STRLEN {key}")) else { return true };
        let exists = reply != Reply::Integer(0);
        let is_back = exists && self.evicted.contains(key);
        world.require(Invariant::EvictionKeepsToItsPolicy, !is_back, || {
            format!("{key} is back at {} after its eviction", name_of(client.node))
        });

        if !exists && self.evicted.insert(key.to_owned()) {
            world.count(Counter::KeysEvicted);
        }
        exists
    }

    fn check_in_the_end(&mut self, world: &World, clients: &mut Clients) {
        for key in &self.lasting {
            let outcome = clients.any().ask(&format!("EXISTS {key}"));
            let is_gone = outcome == Outcome::Done(Reply::Integer(0));
            world.require(Invariant::EvictionKeepsToItsPolicy, !is_gone, || {
                format!("{key} has no expiry, and is gone")
            });
        }

        let volatile = std::mem::take(&mut self.volatile);
        world.eventually(Invariant::EvictionKeepsToItsPolicy, HEALING_MAX, || {
            let left = volatile.iter().filter(|key| self.read(world, clients.any(), key)).count();
            match left * VALUE_BYTES {
                0..=LIMIT_BYTES => Ok(()),
                bytes => Err(format!("{bytes} bytes are left under a limit of {LIMIT_BYTES}")),
            }
        });
    }
}
