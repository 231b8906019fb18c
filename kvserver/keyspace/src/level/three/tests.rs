//! Tests of which writes a full store at feature level 3 accepts and which it refuses.

use crate::collection::tests::TestStore;
use crate::{Answer, Level, Op, OpError, Protocol, execute};

/// A `~` stands for a space within a word.
fn is_refused(store: &mut TestStore, transaction: &str) -> bool {
    let op_of = |line: &str| {
        let words =
            line.split_whitespace().map(|word| word.replace('~', " ").as_str().into()).collect();
        Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
    };
    let ops: Vec<Op> = transaction.split(';').map(op_of).collect();
    execute(store.data(), &ops)[0] == Answer::Error(OpError::OutOfMemory)
}

#[test]
fn a_full_store_accepts_bookkeeping_writes_of_workers_until_its_reserve_is_used_up() {
    for is_disk_limit in [false, true] {
        let mut store = TestStore::at(Level::THREE);
        if is_disk_limit {
            store.keyspace.set_disk_limit(Some(1000));
        } else {
            store.check("CONFIG SET maxmemory 1000");
        }
        store.check("SETRANGE far-too-much 400000 x");

        for producer_command in [
            "SET a 1",
            "HSET user:1:meta a 1",
            "INCR rate:42:202601151230",
            "SADD processes 7",
            r#"SADD queues q; LPUSH queue:q {"created_at":1800000000000,"enqueued_at":1800000000002}"#,
            r#"LPUSH celery {"parent_id":~null,"delivery_tag":~"1"}"#,
            "HSET rq:job:1 a 1; RPUSH rq:queue:q 1",
        ] {
            assert!(is_refused(&mut store, producer_command), "{producer_command}");
        }
        for worker_command in [
            "HSET rq:worker:1 a 1; SADD rq:workers 1",
            "ZREM rq:wip:q 1; RPUSH rq:queue:q 1",
            "SADD processes a:7:0123456789ab; HSET a:7:0123456789ab info 1",
            "HSET a:7:0123456789ab:work 1 2; HSET a:7:0123456789ab:workers 1 2",
            r#"SADD queues q; LPUSH queue:q {"created_at":1800000000.5,"enqueued_at":1800000005.1}"#,
            r#"RPUSH queue:q {"created_at":1800000000.5,"enqueued_at":1800000000.5}"#,
            r#"LPUSH celery {"parent_id":~"7","delivery_tag":~"1"}"#,
            "HMSET bull:q:meta opts.maxLenEvents 10000 version bullmq:5",
            "SET bull:q:1:lock token PX 30000",
            "SETRANGE celery-task-meta-1 3100000 x",
        ] {
            assert!(!is_refused(&mut store, worker_command), "{worker_command}");
        }

        store.restart();
        assert!(is_refused(&mut store, "HSET rq:worker:1 a 1"));
        let child = r#"LPUSH celery {"retries":~0,"parent_id":~"7","delivery_tag":~"1"}"#;
        assert!(is_refused(&mut store, child));
        for taken_job_command in [
            "ZADD unacked_index 1 tag; HSET unacked tag job",
            r#"LPUSH celery {"retries":~1,"parent_id":~"7","delivery_tag":~"1"}"#,
            r#"ZADD retry 7 {"created_at":1,"enqueued_at":1}"#,
            "SADD _kombu.binding.celery q; SET unacked_mutex token NX PX 1000",
            "SADD queues q",
        ] {
            assert!(!is_refused(&mut store, taken_job_command), "{taken_job_command}");
        }
        store.check("DEL far-too-much celery-task-meta-1 celery queue:q retry unacked; SET a 1");
    }
}

#[test]
fn a_full_store_accepts_writes_as_soon_as_a_large_collection_is_deleted() {
    let mut store = TestStore::at(Level::THREE);
    let job = "j".repeat(3000);
    store.call(["RPUSH", "queue"].into_iter().chain(std::iter::repeat_n(&*job, 2000)));
    store.check("CONFIG SET maxmemory 100kb");
    assert!(is_refused(&mut store, "SET a 1"));

    store.send("DEL queue");
    assert!(!is_refused(&mut store, "SET a 1"));
    assert!(store.keyspace.has_garbage());
}
