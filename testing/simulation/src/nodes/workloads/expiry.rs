//! Sets keys and hash fields that expire, with a TTL or at an absolute time, and checks when they
//! disappear.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, SystemTime};

use oarlock_cli::resp::{Command, Reply};
use oarlock_kernel::{Host, elapsed, true_wall_time};

use super::subscriber::{Heard, listen, subscribe};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::world::{HEALING_MAX, Phase, World, name_of};

/// The name of every key of this workload contains this text.
const NAME: &str = "expires";
const EVENTS: &str = "__keyevent@0__:expired";

/// The cluster's replicated Unix time may be ahead of the true time by this much, plus one network round trip. The
/// round trip is short unless links are slow.
const UNIX_AHEAD_MAX: Duration = millis(100);

/// The number of keys that are set in one pipeline. They expire at different times, so that some
/// expire during every step of a slot migration.
const KEYS_PER_PIPELINE: u64 = 12;

/// The number of hash fields that are set in the same pipeline.
const FIELDS_PER_PIPELINE: u64 = 3;

/// A key, or a field of a hash.
struct Key {
    /// The key. For a field, this is the hash's key and the field's name, separated by a space.
    name: String,
    is_field: bool,
    /// It must not be gone before this true time.
    lives_until: Duration,
    is_absolute: bool,
}

impl Key {
    fn read_command(&self) -> String {
        format!("{} {}", if self.is_field { "HGET" } else { "GET" }, self.name)
    }

    fn invariant(&self) -> Invariant {
        if self.is_field {
            Invariant::FieldsExpireAndNeverEarly
        } else {
            Invariant::KeysExpireOnceAndNeverEarly
        }
    }
}

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &node in &world.plan.fronts {
            scope.spawn(move || set_and_read(world, node));
        }
        scope.spawn(|| count_events(world));
    });
}

fn set_and_read(world: &'static World, node: Host) {
    let mut setter = Client::new(world, node);
    let mut readers = Clients::new(world);
    let mut keys = Vec::new();
    for round in (0..).take_while(|_| world.has_faults()) {
        let prefix = format!("{}{NAME}.{}", world.pick(&TAGS), node.number());
        keys.extend(set_keys(world, &mut setter, &prefix, round));
        world.pause(millis(20)..millis(300));

        // The key that expires next is the most likely to reveal an early expiry, and the newest
        // key is the most likely to reveal a wrong clock.
        let mut living = keys.iter().filter(|key| key.lives_until > elapsed());
        let next_due = |is_field| {
            living.clone().filter(|key| key.is_field == is_field).min_by_key(|key| key.lives_until)
        };
        for key in [next_due(false), next_due(true), living.next_back()].into_iter().flatten() {
            read(world, readers.any(), key);
        }
    }

    // Check that the last key and the last field do expire. Consider only those with a relative TTL: while the nodes'
    // clocks disagree, the store may convert an absolute expiry time to a much longer TTL.
    world.wait_until_healed();
    let last_of = |is_field| keys.iter().rfind(|key| !key.is_absolute && key.is_field == is_field);
    for last in [false, true].into_iter().filter_map(last_of) {
        world.eventually(last.invariant(), HEALING_MAX, || {
            match readers.any().ask(&last.read_command()) {
                Outcome::Done(Reply::Null) => Ok(()),
                outcome => Err(format!("{} has not expired: {outcome:?}", last.name)),
            }
        });
    }
}

/// Returns the keys and fields whose write was acknowledged. The hash of the fields is named `prefix`.
fn set_keys(world: &World, client: &mut Client, prefix: &str, round: u64) -> Vec<Key> {
    let mut commands = Vec::new();
    let mut keys = Vec::new();
    for number in 0..FIELDS_PER_PIPELINE + KEYS_PER_PIPELINE {
        let time_to_live = millis(200 + world.below(4000));
        let is_absolute = world.permille(500);
        let mut lives_until = elapsed() + time_to_live;
        let expiry = if is_absolute {
            lives_until = lives_until.saturating_sub(UNIX_AHEAD_MAX);
            let end = (true_wall_time() + time_to_live).duration_since(SystemTime::UNIX_EPOCH);
            format!("PXAT {}", end.expect("the year is after 1970").as_millis())
        } else {
            format!("PX {}", time_to_live.as_millis())
        };

        let is_field = number < FIELDS_PER_PIPELINE;
        let suffix = format!("{round}.{number}");
        let (name, command) = if is_field {
            (format!("{prefix} {suffix}"), format!("HSETEX {prefix} {expiry} FIELDS 1 {suffix} v"))
        } else {
            (format!("{prefix}.{suffix}"), format!("SET {prefix}.{suffix} v {expiry}"))
        };
        commands.push(Command::from_text(&command));
        keys.push(Key { name, is_field, lives_until, is_absolute });
    }

    let is_sent = client.send(&commands).is_ok();
    keys.retain(|_| is_sent && client.receive().is_done());
    keys
}

fn read(world: &World, client: &mut Client, key: &Key) {
    let Outcome::Done(reply) = client.ask(&key.read_command()) else { return };
    let now = elapsed();
    let is_early = reply == Reply::Null && now < key.lives_until;
    // Eviction cannot explain a missing hash field. A `volatile-` policy evicts only keys with a TTL, and here only the
    // fields have one, not the hash's key.
    let eviction = world.eviction().filter(|_| !key.is_field);
    let long_round_trip =
        (key.is_absolute && world.plan.may_congest_links()).then_some(Excuse::SlowNetwork);
    world.require_unless(eviction.or(long_round_trip), key.invariant(), !is_early, || {
        let Key { name, lives_until, is_absolute, .. } = key;
        let kind = if *is_absolute { "PXAT" } else { "PX" };
        format!("{name} with {kind} is gone at {} before {lives_until:?}", name_of(client.node))
    });
}

/// No name is used twice, so no event may come twice.
fn count_events(world: &'static World) {
    let mut expired = BTreeMap::new();
    while world.is_before(Phase::Healed) {
        let mut client = Client::new(world, world.any_node());
        subscribe(&mut client, "SUBSCRIBE", &[EVENTS]);
        while client.is_connected() && world.is_before(Phase::Healed) {
            let Heard::Message { text, .. } = listen(&mut client, secs(1)) else { continue };
            if !text.contains(NAME) {
                continue;
            }
            world.count(Counter::KeysExpired);
            let event = format!("at {} at {:?}", name_of(client.node), elapsed());
            let earlier = expired.insert(text.clone(), event.clone());
            world.require(Invariant::KeysExpireOnceAndNeverEarly, earlier.is_none(), || {
                format!("{text} has expired {event}, and before that {earlier:?}")
            });
        }
        world.pause(millis(100)..millis(300));
    }
}
