//! Sets keys that expire, by a time to live or at an absolute time, and watches them go.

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
use crate::nodes::world::{HEALING_MAX, Phase, World, name_of};

const EVENTS: &str = "__keyevent@0__:expired";

/// The cluster's Unix time may be ahead by this much, and by a round trip, which is short here.
const UNIX_AHEAD_MAX: Duration = millis(100);

/// Keys that are set together. They expire one after the other, so that some do in every step of a move.
const KEYS_PER_PIPELINE: u64 = 12;

struct Key {
    name: String,
    /// It must not be gone before this true time.
    lives_until: Duration,
    is_absolute: bool,
}

pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for &node in &world.plan.nodes {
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
        let prefix = format!("{}expires.{}.{round}", world.pick(&TAGS), node.number());
        keys.extend(set_keys(world, &mut setter, &prefix));
        world.pause(millis(20)..millis(300));

        // The key that is due next shows an early expiry best, and the newest one a wrong clock.
        let mut living = keys.iter().filter(|key| key.lives_until > elapsed());
        for key in [living.clone().min_by_key(|key| key.lives_until), living.next_back()]
            .into_iter()
            .flatten()
        {
            read(world, readers.any(), key);
        }
    }

    // While the clocks leave a doubt, an absolute time may become a far longer time to live.
    world.wait_until_healed();
    let Some(last) = keys.iter().rfind(|key| !key.is_absolute) else { return };
    world.eventually(Invariant::KeysExpireOnceAndNeverEarly, HEALING_MAX, || {
        match readers.any().ask(&format!("EXISTS {}", last.name)) {
            Outcome::Done(Reply::Integer(0)) => Ok(()),
            outcome => Err(format!("{} has not expired: {outcome:?}", last.name)),
        }
    });
}

/// Returns the keys whose `SET` was acknowledged.
fn set_keys(world: &World, client: &mut Client, prefix: &str) -> Vec<Key> {
    let mut commands = Vec::new();
    let mut keys = Vec::new();
    for number in 0..KEYS_PER_PIPELINE {
        let name = format!("{prefix}.{number}");
        let time_to_live = millis(200 + world.below(4000));
        let is_absolute = world.permille(500);
        let mut lives_until = elapsed() + time_to_live;

        commands.push(Command::of_text(&if is_absolute {
            lives_until = lives_until.saturating_sub(UNIX_AHEAD_MAX);
            let end = (true_wall_time() + time_to_live).duration_since(SystemTime::UNIX_EPOCH);
            format!("SET {name} v PXAT {}", end.expect("the year is after 1970").as_millis())
        } else {
            format!("SET {name} v PX {}", time_to_live.as_millis())
        }));
        keys.push(Key { name, lives_until, is_absolute });
    }

    let is_sent = client.send(&commands).is_ok();
    keys.retain(|_| is_sent && client.receive().is_done());
    keys
}

fn read(world: &World, client: &mut Client, key: &Key) {
    let Outcome::Done(reply) = client.ask(&format!("GET {}", key.name)) else { return };
    let now = elapsed();
    let is_early = reply == Reply::Null && now < key.lives_until;
    world.require(Invariant::KeysExpireOnceAndNeverEarly, !is_early, || {
        let Key { name, lives_until, is_absolute } = key;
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
