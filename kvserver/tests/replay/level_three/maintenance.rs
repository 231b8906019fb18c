//! Replay tests of the entries that a leader appends on its own initiative: pieces of large requests, pauses of key
//! expiry, clock ticks and evictions.

use std::sync::atomic::Ordering;
use std::time::Duration;

use oarlock_keyspace::eviction::Choice;
use oarlock_kvserver::sharding::{Key, Maintenance};
use oarlock_kvserver::{KvMachine, Refused, Request};
use oarlock_rpc::codec;

use super::scene::{Scene, Sent, command, show};

const PIECES: usize = 3;

/// The entries of the upload with this `number`.
pub(super) fn pieces_of(request: &Request, number: u64) -> Vec<Maintenance> {
    let bytes = codec::encode(request).unwrap();
    let piece = |(nth, bytes): (usize, &[u8])| Maintenance::Piece {
        upload: number,
        nth: nth as u32,
        is_last: nth == PIECES - 1,
        bytes: bytes.into(),
    };
    bytes.chunks(bytes.len().div_ceil(PIECES)).enumerate().map(piece).collect()
}

/// Builds the content of an eviction entry for these `keys`, in their current versions. The test names the keys itself,
/// because the leader's algorithm for choosing them is not fixed by the feature level.
pub(super) fn choice_of(
    machine: &KvMachine,
    keys: impl IntoIterator<Item: AsRef<str>>,
    is_exhaustive: bool,
) -> Choice {
    let victim = |name: &str| {
        let key = Key::new(0, name.as_bytes(), None);
        let changed = machine.keyspace().get(&key).map_or(0, |value| value.changed);
        (key, changed)
    };
    Choice::new(
        keys.into_iter().map(|name| victim(name.as_ref())).collect(),
        10_000,
        is_exhaustive,
        false,
    )
}

#[test]
fn requests_in_pieces_replay_as_released() {
    let mut scene = Scene::new();
    let mut request = scene.clients.request(vec![command("APPEND text <3000>")]);
    request.timestamp(scene.clients.timestamp());
    let [first, second, third] = [7, 8, 9].map(|number| pieces_of(&request, number));

    scene.maintenance(&first[0]);
    assert_eq!(scene.store.apply_maintenance(&first[2]), Err(Refused::TooEarly));
    assert_eq!(scene.store.apply_maintenance(&second[1]), Err(Refused::TooEarly));
    scene.maintenance(&Maintenance::DropPieces);
    assert_eq!(scene.store.apply_maintenance(&first[1]), Err(Refused::TooEarly));

    // The second upload of the request is a duplicate.
    scene.maintenance(&first[0]);
    for pieces in [second, third] {
        for piece in &pieces[..PIECES - 1] {
            scene.maintenance(piece);
            scene.store.restart();
        }
        assert_eq!(
            show(&scene.store.apply_maintenance(&pieces[PIECES - 1]).unwrap()[0]),
            ":3000\r\n"
        );
    }

    // Pieces do not count for the disk limit.
    scene.maintenance(&Maintenance::DiskLimit(Some(3500)));
    scene.maintenance(&first[0]);
    scene.check("SET between 1", "+OK");
    assert_eq!(scene.digest(), 0x601c_8abb);
}

#[test]
fn pauses_of_expiry_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("SET renewed 1 EX 30", "+OK");
    scene.check("SET abandoned 1 EX 30", "+OK");
    scene.check("HSETEX hash EX 30 FIELDS 2 renewed 1 abandoned 1", ":1");
    scene.check("RPUSH jobs first second", ":2");
    scene.check("BLPOP jobs 0", "Delivered");

    for seconds in [2, 56] {
        scene.clients.wait(Duration::from_secs(seconds));
        let timestamp = scene.clients.timestamp();
        scene.maintenance(&Maintenance::Stall(timestamp));
        scene.store.restart();
    }
    scene.check("LLEN jobs", ":1");
    scene.check("PTTL abandoned", ":");
    scene.check("EXPIRE renewed 30", ":1");
    scene.check("HEXPIRE hash 30 FIELDS 1 renewed", ":1");

    scene.maintenance(&Maintenance::Resume);
    scene.check("EXISTS renewed abandoned", ":1");
    scene.check("HLEN hash", ":1");
    scene.clients.wait(Duration::from_secs(10));
    scene.check("LLEN jobs", ":2");
    assert_eq!(scene.digest(), 0x746a_e647);
}

#[test]
fn sweeps_that_need_several_entries_replay_as_released() {
    let mut scene = Scene::new();
    let expiring = "for n = 1, 1200 do redis.call('set', n, n, 'px', 500) \
        redis.call('hsetex', 'large', 'px', 500, 'fields', 1, n, n) \
        redis.call('hsetex', 'small' .. n % 400, 'px', 500, 'fields', 1, n, n) end \
        return redis.call('hset', 'large', 'lasting', 1)";
    scene.check(&format!("EVAL `{expiring}` 0"), ":1");
    scene.clients.wait(Duration::from_secs(1));

    let mut ticks = 0;
    while ticks == 0 || scene.store.machine().keyspace().has_unswept_keys() {
        scene.tick();
        ticks += 1;
        let keyspace = scene.store.machine().keyspace();
        let is_done = !keyspace.has_unswept_keys();
        scene.store.restart();
        assert!(ticks > 2 || !is_done, "{ticks} ticks have swept all keys");
    }
    scene.check("DBSIZE", ":1\r");
    assert_eq!(scene.digest(), 0x7776_8a33);
}

/// Lowers `maxmemory` below the data, and evicts by `policy`.
fn evict_by(scene: &mut Scene, policy: &str) {
    let evicted = |scene: &Scene| scene.store.machine().key_counts().evicted;
    let names: Vec<_> = (0..60).map(|number| format!("key{number}")).collect();
    let add = |(number, name)| match number % 3 {
        0 => format!("SET {name} <{}>", 10 * number + 1),
        1 => format!("SET {name} <{}> EX 900", 10 * number),
        _ => format!("HSET {name} a <3000> b <3000>"),
    };
    scene.check("CONFIG SET maxmemory 0", "+OK");
    scene.check("FLUSHALL", "+OK");
    scene.send(
        Sent::InSlowSlot,
        names.iter().enumerate().map(add).map(|line| command(&line)).collect(),
    );
    scene.check("EXPIRE key2 900", ":1");

    // If the data is only slightly above the limit, a key that was written after the leader chose it is not evicted.
    let data_bytes = scene.store.machine().gauges().data_bytes.load(Ordering::Relaxed);
    let choice = choice_of(scene.store.machine(), &names, false);
    scene.check("APPEND key1 x", ":11");
    scene.check(
        &format!("CONFIG SET maxmemory {} maxmemory-policy {policy}", data_bytes - 7000),
        "+OK",
    );
    let before = evicted(scene);
    scene.maintenance(&Maintenance::Evict(choice.clone()));
    assert_eq!(evicted(scene) > before, policy != "noeviction", "{policy}");
    scene.check("EXISTS key1", ":1");
    scene.store.restart();

    // If the data is far above the limit, such a key is evicted anyway.
    scene.check("CONFIG SET maxmemory 10", "+OK");
    scene.check("SET more 1 EX 900", if policy == "noeviction" { "OutOfMemory" } else { "+OK" });
    scene.maintenance(&Maintenance::Evict(choice));
    scene.check("EXISTS key1", if policy == "noeviction" { ":1" } else { ":0" });

    // The store counts as full once an eviction entry has listed all keys that may be evicted.
    scene.maintenance(&Maintenance::Evict(choice_of(scene.store.machine(), &names, true)));
    scene.check("SET last 1", if policy.starts_with("allkeys") { "+OK" } else { "OutOfMemory" });
    scene.store.restart();
}

#[test]
fn evictions_by_each_policy_replay_as_released() {
    let mut scene = Scene::new();
    for policy in [
        "noeviction",
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
    ] {
        evict_by(&mut scene, policy);
    }
    assert_eq!(scene.digest(), 0xf158_9358);
}

#[test]
fn evictions_that_end_at_their_margin_or_their_tolerance_replay_as_released() {
    let mut scene = Scene::new();
    let names: Vec<_> = (0..1500).map(|number| number.to_string()).collect();
    let fill = "EVAL `for n = 0, 1499 do redis.call('set', n, 'value') end return 'filled'` 0";
    scene.check(fill, "filled");
    scene.check("CONFIG SET maxmemory 10000 maxmemory-policy allkeys-lru", "+OK");

    let choice = choice_of(scene.store.machine(), &names, false);
    scene.maintenance(&Maintenance::Evict(choice.clone()));
    scene.check("EXISTS 0 1499", ":1");
    scene.store.restart();

    scene.check(fill, "filled");
    scene.maintenance(&Maintenance::Evict(choice));
    scene.check("EXISTS 0 1499", ":1");
    assert_eq!(scene.digest(), 0x1170_96d8);
}

#[test]
fn the_eviction_of_a_large_collection_replays_as_released() {
    let mut scene = Scene::new();
    let fill = "for n = 1, 1300 do redis.call('rpush', 'large', string.rep('x', 2500)) end return 'filled'";
    scene.check(&format!("EVAL `{fill}` 0"), "filled");
    scene.check("SET small 1", "+OK");
    scene.check("CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru", "+OK");

    // One entry cannot free all chunks of the large key, and no additional key is evicted to make up for them.
    scene.maintenance(&Maintenance::Evict(choice_of(
        scene.store.machine(),
        ["large", "small"],
        false,
    )));
    assert!(scene.store.machine().keyspace().has_garbage());
    scene.store.restart();
    scene.check("EXISTS large small", ":1");
    assert_eq!(scene.digest(), 0xe837_004d);
}

#[test]
fn writes_that_outrun_eviction_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("CONFIG SET maxmemory 1mb maxmemory-policy allkeys-random", "+OK");

    // Writes are refused above twice the limit and 64 MiB.
    for number in 0..21 {
        scene.check(&format!("SETRANGE {number} 3145727 x"), ":3145728");
    }
    for (len, expected) in [(3_145_000, "+OK"), (3_145_728, "OutOfMemory")] {
        scene.check(&format!("SETRANGE last {} x", len - 1), &format!(":{len}"));
        scene.maintenance(&Maintenance::Evict(Choice::new(Vec::new(), 0, false, true)));
        scene.check("SET more 1", expected);
    }
    scene.check("FLUSHALL", "+OK");
    scene.check("SET more 1", "+OK");
    assert_eq!(scene.digest(), 0x4b21_902a);
}
