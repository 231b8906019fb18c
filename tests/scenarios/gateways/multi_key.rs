//! A gateway splits multi-key commands whose keys are in several hash slots.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::Duration;

use oarlock_processes::Route;
use redis::{Commands as _, Value};

use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, nodes_behind_proxies};
use crate::support::processes::{Nodes, run};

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
fn split_writes_lets_mset_span_slots_but_no_script_and_no_transaction_of_a_queue() {
    let (nodes, _) = cluster_of(3);
    let gateway = Gateway::to(&nodes, "--split-writes");
    let mut redis = gateway.redis();
    execute(&mut redis, "DBSIZE");

    assert_eq!(query(&mut redis, "MSET a 1 b 2 c 3 {a}2 4 a 5"), Ok(Value::Okay));
    let error = query::<()>(&mut redis, "MSET a 6 b 7 c").unwrap_err();
    assert_eq!(error.detail(), Some("wrong number of arguments for 'mset' command"));
    execute(&mut redis, "MULTI");
    assert_eq!(query::<()>(&mut redis, "MSET a 6 b 7 c"), Err(error));
    assert_eq!(query::<()>(&mut redis, "EXEC").unwrap_err().code(), Some("EXECABORT"));

    let msetnx = query::<()>(&mut redis, "MSETNX d 1 e 2");
    let script = query::<()>(&mut redis, "EVAL return(1) 2 a b");
    execute(&mut redis, "MULTI");
    execute(&mut redis, "MSET a 8 b 9");
    execute(&mut redis, "LPUSH jobs 1");
    let with_push = query::<()>(&mut redis, "EXEC");
    for line in ["WATCH a", "MULTI", "MSET a 8 b 9"] {
        execute(&mut redis, line);
    }
    for refused in [msetnx, script, with_push, query::<()>(&mut redis, "EXEC")] {
        let error = refused.unwrap_err();
        assert!(
            error.code() == Some("CROSSSLOT") && error.to_string().contains("{tag}"),
            "{error}"
        );
    }
    assert_eq!(query(&mut redis, "MGET a b c {a}2"), Ok(vec![5_u64, 2, 3, 4]));
}

#[virtual_time::test]
fn a_split_transaction_replies_like_a_standalone_server_and_keeps_its_place_in_a_pipeline() {
    let (nodes, _) = cluster_of(3);
    let gateway = Gateway::to(&nodes, "--split-writes");
    let mut redis = gateway.redis();
    execute(&mut redis, "DBSIZE");

    let lines = "SET a 0\r\nMULTI\r\nGET a\r\nGET b\r\nMSET a 1 b 2 c 3\r\nEXPIRE b 100\r\nMGET c a\r\n\
                 DEL a c d\r\nEXEC\r\nMULTI\r\nINCR b\r\nEXEC\r\nEXISTS a b c\r\n";
    redis.send_packed_command(lines.as_bytes()).unwrap();

    let text = |it: &str| Value::BulkString(it.into());
    let queued = || Value::SimpleString("QUEUED".into());
    let values = Value::Array(vec![text("3"), text("1")]);
    let results = vec![text("0"), Value::Nil, Value::Okay, Value::Int(1), values, Value::Int(2)];
    let mut expected = vec![Value::Okay, Value::Okay];
    expected.extend(vec![queued(); results.len()]);
    expected.extend([Value::Array(results), Value::Okay, queued()]);
    expected.extend([Value::Array(vec![Value::Int(3)]), Value::Int(1)]);
    for reply in expected {
        assert_eq!(redis.recv_response(), Ok(reply));
    }
}

#[virtual_time::test]
fn only_a_transaction_across_slots_is_split_and_it_fails_as_a_whole() {
    let (nodes, _) = cluster_of(2);
    let gateway = Gateway::to(&nodes, "--split-writes");
    let mut redis = gateway.redis();
    execute(&mut redis, "LPUSH list 1");
    let mut exec_with = |key: &str| {
        for line in ["MULTI", &format!("SET {key} 1"), "GET list"] {
            execute(&mut redis, line);
        }
        redis.send_packed_command(b"EXEC\r\n").unwrap();
        redis.recv_response()
    };

    let in_one_slot = exec_with("{list}a");
    assert_matches!(&in_one_slot, Ok(Value::Array(it)) if it.len() == 2);

    let error = exec_with("a").and_then(Value::extract_error).unwrap_err();
    assert_eq!(error.code(), Some("UNKNOWNRESULT"));
    assert!(error.to_string().contains("WRONGTYPE"), "{error}");
}

#[virtual_time::test]
fn a_split_transaction_that_a_full_store_refuses_does_not_prolong_the_old_values() {
    let (nodes, _) = cluster_of(2);
    let gateway = Gateway::to(&nodes, "--split-writes");
    let mut redis = gateway.redis();
    for line in ["SET a old EX 100", "SET b old EX 100", "CONFIG SET maxmemory 1"] {
        execute(&mut redis, line);
    }

    for line in ["MULTI", "MSET a longer-value b longer-value", "EXPIRE a 3600", "EXPIRE b 3600"] {
        execute(&mut redis, line);
    }
    let error = query::<()>(&mut redis, "EXEC").unwrap_err();
    assert!(error.code() == Some("EXECABORT") && error.to_string().contains("OOM"), "{error}");
    for key in ["a", "b"] {
        assert!(redis.ttl::<_, i64>(key).unwrap() <= 100);
    }
}

#[virtual_time::test]
fn split_transactions_take_effect_once_while_slots_migrate_and_nodes_crash() {
    let (mut nodes, _) = cluster_of(2);
    let gateway = Gateway::to(&nodes, "--split-writes");
    let mut redis = gateway.redis();
    let keys: Vec<_> = (0..20).map(|nth| format!("key{nth}")).collect();
    let is_over = AtomicBool::new(false);

    // Each transaction returns the values that it replaces. If a slot's share ran twice, or not at
    // all, one of them would not be that of the previous round.
    let write_rounds = || {
        let mut previous = None;
        for round in (0_u64..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
            let mut transaction = redis::pipe();
            transaction.atomic().cmd("MGET").arg(&keys);
            for key in &keys {
                transaction.set(key, round).ignore().expire(key, 3600).ignore();
            }
            let (replaced,): (Vec<Option<u64>>,) = transaction.query(&mut redis).unwrap();
            assert_eq!(replaced, vec![previous; keys.len()]);
            previous = Some(round);
            sleep(Duration::from_millis(20));
        }
        previous
    };

    let last_round = thread::scope(|scope| {
        let writer = scope.spawn(write_rounds);
        run_at(&nodes, 1, "group add");
        for id in 1..=3 {
            nodes.kill(id);
            sleep(Duration::from_secs(2));
            nodes.start_node(id);
            sleep(Duration::from_secs(2));
        }
        is_over.store(true, Ordering::SeqCst);
        writer.join().unwrap()
    });
    assert!(last_round > Some(50), "{last_round:?}");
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

#[virtual_time::test]
fn an_mget_of_100_keys_sends_one_request_to_each_of_four_groups() {
    // What has been sent to the nodes on each connection.
    let streams = Arc::new(Mutex::new(Vec::<String>::new()));
    let recorded = Arc::clone(&streams);
    let (nodes, proxies) = nodes_behind_proxies(move |_: &_| {
        let mut all = recorded.lock().unwrap();
        let nth = all.len();
        all.push(String::new());
        let recorded = Arc::clone(&recorded);
        Ok(Route::with_request_filter(move |bytes, _| {
            recorded.lock().unwrap()[nth].push_str(&String::from_utf8_lossy(bytes));
            true
        }))
    });
    for _ in 1..4 {
        run_at(&nodes, 1, "group add");
    }
    let gateway = Gateway::behind(&proxies, "--wait 30s");
    let mut redis = gateway.redis();
    execute(&mut redis, "DBSIZE");
    // A request is repeated if a group changes its leader, as a new group may.
    sleep(Duration::from_secs(10));

    let keys: Vec<_> = (0..100).map(|nth| format!("key{nth}")).collect();
    let line = format!("MGET {}", keys.join(" "));
    assert_eq!(query(&mut redis, &line), Ok(vec![None::<String>; 100]));

    let sent = streams.lock().unwrap().concat();
    assert_eq!(sent.split("Gateway.Call").filter(|call| call.contains("MGET")).count(), 4);
}

/// Runs `group add` at node 1, and returns its warnings.
fn warnings_of_group_add(nodes: &Nodes) -> String {
    // This leaves a gateway time to report to a node.
    sleep(Duration::from_secs(2));
    let output = run(&["group", "add", "--addr", &nodes.client_addr(1)]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[virtual_time::test]
fn group_add_lists_the_cross_slot_commands_of_other_nodes_and_gateways() {
    let (nodes, gateway) = cluster_of(1);
    let [mut at_node, mut at_gateway] = [nodes.redis(2), gateway.redis()];
    for line in ["EXISTS a b", "MULTI", "SET a 1", "SET b 2", "EXEC", "DEL {a}1 {a}2"] {
        execute(&mut at_node, line);
    }
    for line in ["EVAL return(1) 2 a b", "MSET a 1 b 2", "MGET a b"] {
        execute(&mut at_gateway, line);
    }

    let warnings = warnings_of_group_add(&nodes);
    assert!(warnings.contains("slots: EVAL, transactions, EXISTS, MSET. "), "{warnings}");
    assert!(!warnings.contains("cluster-enabled"), "{warnings}");
}

#[virtual_time::test]
fn group_add_warns_if_the_cluster_appears_as_a_standalone_server() {
    let nodes = Nodes::start();
    execute(&mut nodes.redis(1), "CONFIG SET cluster-enabled no");

    let warnings = warnings_of_group_add(&nodes);
    assert!(warnings.contains("`cluster-enabled` is `no`"), "{warnings}");
    assert!(!warnings.contains("in the last hour"), "{warnings}");
}
