//! A full store still accepts the writes that queue workers need in order to drain it. It recognises them by their key
//! names.
//!
//! The lists here put each accepted write next to similar writes that are refused. So the test fails if the store
//! starts to accept more writes or fewer.

use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{Answer, Op};

use self::Accepted::{Always, FromReserve, Never};
use super::scene::{Scene, Sent, command, show};

/// When a full store accepts a write.
#[derive(Clone, Copy, PartialEq)]
enum Accepted {
    Always,
    FromReserve,
    Never,
}

const ANY_CLIENT_WRITES: &[(Accepted, &str)] = &[
    (Never, "SET key 1"),
    (Never, "RPUSH jobs 1"),
    (Never, "HSETEX hash EX 60 FIELDS 1 field 1"),
    (Never, "GEOADD places 13 38 place"),
    (Never, "XADD stream * job 1"),
    (Never, "MSET rq:job:1 1 key 1"),
    (Never, "EVAL `#!lua\nreturn 1` 0"),
    (Never, "EVAL `return redis.call('set', 'key', 1)` 0"),
    (Never, "FCALL adds 0"),
    (Always, "FCALL frees 0"),
    (Always, "EVAL `#!lua flags=allow-oom\nreturn redis.call('set', 'key', 1)` 0"),
    (Always, "EVAL `redis.call('del', 'key') return redis.call('set', 'key', 1)` 0"),
    (Always, "LMOVE jobs active LEFT RIGHT"),
    (Always, "BRPOPLPUSH jobs <256> 0"),
    (Never, "RPOPLPUSH jobs <257>"),
    (Always, "LPOP jobs"),
    (Always, "EXPIRE jobs 9000"),
    // Later levels may know further libraries.
    (Never, "HSET huey.results.tasks id 1"),
    (Never, "ZADD huey.schedule.tasks 1 task"),
    (Never, "HSET dramatiq:default.msgs id 1"),
    (Never, "SET arq:result:1 1"),
    (Never, "SET resque:worker:host:1:default 1"),
    (Never, "ZADD asynq:{default}:lease 1 task"),
];

const SIDEKIQ_WRITES: &[(Accepted, &str)] = &[
    (FromReserve, "INCRBY stat:processed 1"),
    (FromReserve, "INCRBY app:stat:failed:2033-05-18 1"),
    (Never, "INCRBY stat:other 1"),
    (Always, "SADD queues <256>"),
    (Never, "SADD queues <257>"),
    (Never, "SADD queues default mail"),
    (FromReserve, "SADD processes host:7:0123456789ab"),
    (Never, "SADD processes host:7:0123456789a"),
    (Never, "SADD processes host:7:0123456789ag"),
    (FromReserve, "HSET host:7:0123456789ab info {}"),
    (FromReserve, "HMSET host:7:0123456789ab info {}"),
    (Never, "HSET host:7:0123456789ab busy 1"),
    (FromReserve, "HSET host:7:0123456789ab:work thread {}"),
    (FromReserve, "HSET host:7:0123456789ab:workers thread {}"),
    (Always, r#"LPUSH queue:default {"created_at":2000000000.0,"enqueued_at":2000000000.26}"#),
    (Never, r#"LPUSH queue:default {"created_at":2000000000.0,"enqueued_at":2000000000.25}"#),
    (Always, r#"LPUSH queue:default {"created_at":2000000000000,"enqueued_at":2000000000260}"#),
    (Never, r#"LPUSH queue:default {"created_at":2000000000000,"enqueued_at":2000000000240}"#),
    (Never, r#"LPUSH queue:default first {"created_at":1,"enqueued_at":9}"#),
    (Never, r#"LPUSH other:default {"created_at":1,"enqueued_at":9}"#),
    (Always, r#"RPUSH queue:default {"created_at":1,"enqueued_at":1}"#),
    (Never, "RPUSH queue:default {}"),
    (Always, r#"ZADD retry 1 {"created_at":1,"enqueued_at":1}"#),
    (Always, r#"ZADD dead 1 {"created_at":1,"enqueued_at":1}"#),
    (Never, r#"ZADD schedule 1 {"created_at":1,"enqueued_at":1}"#),
    (Never, "ZADD retry 1 {}"),
];

const CELERY_WRITES: &[(Accepted, &str)] = &[
    (Always, "SADD _kombu.binding.celery route"),
    (Always, "SET app:unacked_mutex token"),
    (FromReserve, "SET _kombu.other 1"),
    (FromReserve, "SET celery-task-meta-1 {}"),
    (FromReserve, "SET celery-taskset-meta-1 {}"),
    (Never, "SET celery-task-1 {}"),
    (FromReserve, "LPUSH 1.reply.celery.pidbox {}"),
    (FromReserve, "HSET unacked tag {}"),
    (Never, "HSET unacked:1 tag {}"),
    (Always, "ZADD unacked_index 1 <256>"),
    (Never, "ZADD unacked_index 1 <257>"),
    (Never, "ZADD unacked_index 1 tag 2 other"),
    (Always, "ZREM unacked_index tag; LPUSH celery {}"),
    (Always, r#"LPUSH celery `{"parent_id": "1", "retries": 1, "delivery_tag": "2"}`"#),
    (FromReserve, r#"LPUSH celery `{"parent_id": "1", "retries": 0, "delivery_tag": "2"}`"#),
    (Never, r#"LPUSH celery `{"parent_id": null, "retries": 1, "delivery_tag": "2"}`"#),
    (Never, r#"LPUSH celery `{"parent_id": "1", "retries": 1}`"#),
];

const RQ_WRITES: &[(Accepted, &str)] = &[
    (FromReserve, "HSET rq:job:1 status started"),
    (FromReserve, "SADD rq:workers worker"),
    (FromReserve, "SET rq:queue:default:intermediate:first_seen:1 1"),
    (FromReserve, "EVAL `return redis.call('hset', 'rq:job:2', 'status', 'failed')` 0"),
    (Never, "HSET app:rq:job:1 status started"),
    (Never, "RPUSH rq:queue:default 1"),
    (Never, "ZADD rq:deferred:default 1 1"),
    (Never, "ZADD rq:scheduled:default 1 1"),
    (Never, "ZADD rq:rl:default 1 1"),
    (Always, "ZREM rq:wip:default 1; RPUSH rq:queue:default 1"),
    (Always, "ZREM rq:scheduled:default 1; RPUSH rq:queue:default 1"),
    (Always, "ZREM rq:ready:default 1; RPUSH rq:queue:default 1"),
    (Never, "ZREM rq:failed:default 1; RPUSH rq:queue:default 1"),
];

const BULLMQ_WRITES: &[(Accepted, &str)] = &[
    (FromReserve, "SET bull:mail:stalled-check 1"),
    (FromReserve, "SET bull:mail:1:lock <256> PX 30000"),
    (Never, "SET bull:mail:1:lock <257> PX 30000"),
    (Never, "SET bull:mail:1:lock token EX 30"),
    (Never, "SET bull:mail:1:lock token"),
    (FromReserve, "HSET bull:mail:meta opts.maxLenEvents 10000"),
    (Never, "HSET bull:mail:meta paused 1"),
    (Never, "HSET bull:mail:1 data {}"),
];

const LIBRARY: &str = "#!lua name=jobs\nredis.register_function('adds', function() return 1 end) \
    redis.register_function{function_name = 'frees', flags = {'allow-oom'}, callback = function() return 1 end}";

fn is_refusal(answer: &Answer) -> bool {
    let shown = show(answer);
    ["OutOfMemory", "DisksAreFull", "-OOM", "-MISCONF"].iter().any(|error| shown.contains(error))
}

/// A store with about 400 KB that is above `maxmemory`, or above its disk limit.
fn full_store(are_disks_full: bool) -> Scene {
    let mut scene = Scene::new();
    scene.check(&format!("FUNCTION LOAD `{LIBRARY}`"), "jobs");
    scene.check("RPUSH jobs 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16", ":16");
    scene.check("SETRANGE data 399999 x", ":400000");
    if are_disks_full {
        scene.maintenance(&Maintenance::DiskLimit(Some(100_000)));
    } else {
        scene.check("CONFIG SET maxmemory 100000", "+OK");
    }
    scene.check("SET key 1", if are_disks_full { "DisksAreFull" } else { "OutOfMemory" });
    scene
}

/// Sends the `writes` to a full store twice. The first time, the store still has its reserve (the extra space for queue
/// workers), and the second time the reserve is used up. Commands that are separated by `;` form a transaction.
fn replay(writes: &[(Accepted, &str)]) -> u32 {
    let mut scene = full_store(true);
    for has_reserve in [true, false] {
        for (taken, line) in writes {
            let is_taken = *taken == Always || (*taken == FromReserve && has_reserve);
            for sent in [Sent::AsTransaction, Sent::Alone] {
                let answers = scene.send(sent, line.split("; ").map(command).collect());
                assert_eq!(
                    !is_refusal(&answers[0]),
                    is_taken,
                    "{line} gave {answers:?}; reserve: {has_reserve}"
                );
            }
        }
        if has_reserve {
            scene.check("SETRANGE rq:results 1048576 x", ":1048577");
        }
    }
    scene.check("DEL data rq:results", ":2");
    scene.check("SET key 1", "+OK");
    scene.digest()
}

#[test]
fn writes_of_any_client_to_a_full_store_replay_as_released() {
    assert_eq!(replay(ANY_CLIENT_WRITES), 0xcd8b_8b6f);
}

#[test]
fn writes_of_sidekiq_to_a_full_store_replay_as_released() {
    assert_eq!(replay(SIDEKIQ_WRITES), 0x12b0_bacc);
}

#[test]
fn writes_of_celery_to_a_full_store_replay_as_released() {
    assert_eq!(replay(CELERY_WRITES), 0x16e6_173d);
}

#[test]
fn writes_of_rq_to_a_full_store_replay_as_released() {
    assert_eq!(replay(RQ_WRITES), 0x3223_cbf5);
}

#[test]
fn writes_of_bullmq_to_a_full_store_replay_as_released() {
    assert_eq!(replay(BULLMQ_WRITES), 0xb913_97c2);
}

/// Writes to RQ's job keys until the reserve is used up.
fn spend_reserve(scene: &mut Scene) {
    let puts = (0..40).map(|number| Op::Put {
        key: format!("rq:{number}").as_str().into(),
        value: vec![7; 1000].into(),
    });
    scene.send(Sent::InBatch, puts.collect());

    let writes = (0..400).map(|number| command(&format!("SETRANGE rq:job:{number} 9999 x")));
    let answers = scene.send(Sent::InSlowSlot, writes.collect());
    assert!(!is_refusal(&answers[50]) && is_refusal(&answers[399]), "{answers:?}");
}

#[test]
fn the_reserves_of_a_full_store_replay_as_released() {
    let mut scene = full_store(false);
    for (len, expected) in [(1024, "+OK"), (1025, "OutOfMemory")] {
        scene.check(&format!("SET rq:{} 1", "x".repeat(len - "rq:".len())), expected);
    }
    spend_reserve(&mut scene);

    // The disks' reserve is half of this data.
    scene.check("CONFIG SET maxmemory 0", "+OK");
    scene.check("EVAL `return redis.call('del', unpack(redis.call('keys', 'rq:*')))` 0", ":");
    scene.check("SETRANGE data 2999999 x", ":3000000");
    scene.maintenance(&Maintenance::DiskLimit(Some(100_000)));
    spend_reserve(&mut scene);

    // A small store gets the minimum reserve.
    scene.check("FLUSHALL", "+OK");
    scene.check("SETRANGE data 109999 x", ":110000");
    spend_reserve(&mut scene);
    scene.check("FLUSHALL", "+OK");
    assert_eq!(scene.digest(), 0x947b_ee1f);
}

#[test]
fn a_full_store_with_garbage_replays_as_released() {
    let mut scene = Scene::new();
    let fill =
        "for n = 1, 1500 do redis.call('rpush', 'jobs', string.rep('x', 2500)) end return 'filled'";
    scene.check(&format!("EVAL `{fill}` 0"), "filled");
    scene.check("CONFIG SET maxmemory 100000", "+OK");
    scene.check("SET key 1", "OutOfMemory");

    let answers = scene.send(Sent::InBatch, ["UNLINK jobs", "SET key 1"].map(command).into());
    assert_eq!(show(&answers[1]), "+OK\r\n");
    assert!(scene.store.machine().keyspace().has_garbage());
    assert_eq!(scene.digest(), 0x6fa7_5fc4);
}
