//! A gateway splits multi-key reads and deletes whose keys are in several hash slots.

use std::thread::sleep;
use std::time::Duration;

use redis::{Commands as _, Value};

use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::Gateway;
use crate::support::processes::Nodes;

/// Three nodes with this many groups, and a gateway.
fn cluster_of(groups: usize) -> (Nodes, Gateway) {
    let nodes = Nodes::start();
    for _ in 1..groups {
        run_at(&nodes, 1, "group add");
    }
    let gateway = Gateway::to(&nodes, "");
    execute(&mut gateway.redis(), "DBSIZE");
    (nodes, gateway)
}

#[virtual_time::test]
fn reads_and_deletes_across_slots_reply_like_a_standalone_server() {
    let (nodes, gateway) = cluster_of(4);
    let mut redis = gateway.redis();
    let keys: Vec<_> = (0..100).map(|nth| format!("key{nth}")).collect();
    for key in keys.iter().step_by(2) {
        execute(&mut redis, &format!("SET {key} {key}"));
    }
    let values: Vec<_> =
        keys.iter().enumerate().map(|(nth, key)| (nth % 2 == 0).then(|| key.clone())).collect();

    let all = keys.join(" ");
    assert_eq!(query(&mut redis, &format!("MGET {all}")), Ok(values));
    assert_eq!(query(&mut redis, &format!("EXISTS {all} key0")), Ok(51));
    assert_eq!(query(&mut redis, &format!("TOUCH {all}")), Ok(50));
    assert_eq!(query(&mut redis, "UNLINK key0 key1 key2 key0"), Ok(2));
    assert_eq!(query(&mut redis, &format!("DEL {all}")), Ok(48));
    assert_eq!(query(&mut redis, "DBSIZE"), Ok(0));

    let at_node = query::<()>(&mut nodes.redis(1), "DEL a b");
    let mset = query::<()>(&mut redis, "MSET a 1 b 2");
    execute(&mut redis, "MULTI");
    execute(&mut redis, "DEL a b");
    for refused in [at_node, mset, query::<()>(&mut redis, "EXEC")] {
        assert_eq!(refused.unwrap_err().code(), Some("CROSSSLOT"));
    }
}

#[virtual_time::test]
fn a_split_command_keeps_its_place_in_a_pipeline_that_is_postponed() {
    let (_nodes, gateway) = cluster_of(2);
    let [mut admin, mut redis] = [gateway.redis(), gateway.redis()];

    // The nodes return the operations unexecuted during the pause, so the gateway must send them again.
    execute(&mut admin, "CLIENT PAUSE 600000 WRITE");
    redis
        .send_packed_command(
            b"SET a 1\r\nSET b 1\r\nDEL a b c\r\nSET a 2\r\nMGET b a\r\nINCR a\r\n",
        )
        .unwrap();
    sleep(Duration::from_secs(3));
    execute(&mut admin, "CLIENT UNPAUSE");

    let values = Value::Array(vec![Value::Nil, Value::BulkString(b"2".to_vec())]);
    for expected in [Value::Okay, Value::Okay, Value::Int(2), Value::Okay, values, Value::Int(3)] {
        assert_eq!(redis.recv_response(), Ok(expected));
    }
    assert_eq!(redis.get("a"), Ok(3));
}

#[virtual_time::test]
fn a_delete_with_more_parts_than_one_batch_executes_counts_each_key_once() {
    const KEYS: usize = 20_000;
    let (_nodes, gateway) = cluster_of(2);
    let mut redis = gateway.redis();
    let keys: Vec<_> = (0..KEYS).map(|nth| format!("key{nth}")).collect();
    let mut writes = redis::pipe();
    for key in &keys {
        writes.cmd("SET").arg(key).arg(key).ignore();
    }
    writes.query::<()>(&mut redis).unwrap();

    let all = keys.join(" ");
    assert_eq!(query(&mut redis, &format!("MGET {all}")), Ok(keys));
    assert_eq!(query(&mut redis, &format!("DEL {all}")), Ok(KEYS));
}
