//! Checks that logs of feature level 4 replay exactly as in release 0.4.0.
//!
//! The hand-written logs cover what is new in level 4. A full store accepts or refuses a write depending on how much it
//! grows the data. Keys with an absolute expiry time expire correctly across an outage. Scripts can use Valkey's names.

use std::time::Duration;

use oarlock_kvserver::Level;

use crate::level_three::scene::Scene;
use crate::reserve::{CONSUMER, PRODUCER, fill, full_store, is_refusal, send};

fn replay_writes_to_full_store(are_disks_full: bool) -> u32 {
    let mut scene = full_store(Level::FOUR, are_disks_full);
    for (is_taken, transaction) in [
        (false, "SET new 1"),
        (false, "APPEND note d"),
        (false, "DEL note; SET other <20000>"),
        (false, "EVAL `redis.call('del', 'note') redis.pcall('set', 'a', ARGV[1])` 0 <20000>"),
        (false, "SET arq:result:1 1"),
        (true, "SET note xyz"),
        (true, "SET note <20000> NX"),
        (true, "ZADD window 3 a"),
        (true, "DEL note; SET n 1"),
        (true, "SET celery-task-meta-1 {}"),
        (true, "HSET rq:job:1 status started"),
        (true, "LMOVE queue active LEFT LEFT"),
        (true, "CONFIG SET reserve-keys arq:result:*"),
        (true, "SET arq:result:1 1"),
        (false, "SET celery-task-meta-2 {}"),
    ] {
        let shown = send(&mut scene, PRODUCER, transaction);
        assert_eq!(!is_refusal(&shown), is_taken, "{transaction:.80} gave {shown}");
    }
    assert!(send(&mut scene, PRODUCER, "ZREM window a").starts_with("Taken"));
    scene.digest()
}

#[test]
fn writes_above_maxmemory_replay_as_released() {
    assert_eq!(replay_writes_to_full_store(false), 0x981f_a662);
}

#[test]
fn writes_above_the_disk_limit_replay_as_released() {
    assert_eq!(replay_writes_to_full_store(true), 0x97d2_d9b4);
}

fn replay_ends_of_reserve(are_disks_full: bool) -> u32 {
    let mut scene = full_store(Level::FOUR, are_disks_full);
    fill(&mut scene, PRODUCER, "SET celery-task-meta-#n <3000>");
    scene.check("EVAL `return redis.call('del', unpack(redis.call('keys', 'celery*')))` 0", ":");
    fill(&mut scene, CONSUMER, "RPUSH queue <3000>");
    fill(
        &mut scene,
        PRODUCER,
        "EVAL `redis.call('lpop', 'queue') redis.call('rpush', 'done', ARGV[1])` 0 <21000>",
    );

    scene.check("FLUSHALL", "+OK");
    for leap in [
        "SETRANGE leap 2700000 x",
        "EVAL `for i = 1, 135 do redis.call('set', i, ARGV[1]) end` 0 <20000>",
    ] {
        let shown = send(&mut scene, PRODUCER, leap);
        assert!(is_refusal(&shown), "{leap:.80} gave {shown}");
    }
    scene.digest()
}

#[test]
fn the_ends_of_the_reserve_above_maxmemory_replay_as_released() {
    assert_eq!(replay_ends_of_reserve(false), 0x5b15_7dc1);
}

#[test]
fn the_ends_of_the_reserve_above_the_disk_limit_replay_as_released() {
    assert_eq!(replay_ends_of_reserve(true), 0x4242_3a59);
}

#[test]
fn unix_times_across_an_outage_replay_as_released() {
    let mut scene = Scene::at(Level::FOUR);
    scene.check("SET relative 1 EX 30", "+OK");
    scene.check("SET absolute 1 EXAT 2000000030", "+OK");
    scene.check("SET later 1 PXAT 2000000900000", "+OK");
    scene.check("HSETEX hash EXAT 2000000030 FIELDS 1 absolute 1", ":1");
    scene.check("HSETEX hash EX 30 FIELDS 1 relative 1", ":1");

    // After the outage, relative TTLs continue from the last leader's timestamp, so the outage does not count. Absolute
    // expiry times follow the wall clock.
    scene.clients.outage(Duration::from_secs(60));
    scene.tick();
    scene.store.restart();
    scene.check("EXISTS relative", ":1");
    scene.check("EXISTS absolute", ":0");
    scene.check("PEXPIRETIME later", ":2000000900000");
    scene.check("HKEYS hash", "*1\r\n$8\r\nrelative");
    assert_eq!(scene.digest(), 0x47ef_7d56);
}

#[test]
fn scripts_with_the_names_of_valkey_replay_as_released() {
    let mut scene = Scene::at(Level::FOUR);
    scene.check(
        "EVAL `return {server.call('incr', 'n'), server.SERVER_NAME, server.VALKEY_VERSION}` 0",
        "*3",
    );
    let library = "#!lua name=shop\nserver.register_function('one', function() return server.call('get', 'n') end)";
    scene.check(&format!("FUNCTION LOAD `{library}`"), "shop");
    scene.check("FCALL one 0", "1");
    assert_eq!(scene.digest(), 0x5f23_aa8a);
}
