//! Tests large and slow commands from several clients. The store may postpone such a command to a
//! later log entry. However often that happens, each command must take effect once, and in the
//! order in which its client sent it.

use std::thread;

use redis::{Commands as _, Connection, Pipeline};

use crate::groups::wait_for_keys_per_group;
use crate::support::processes::{Nodes, info_number, run_ok, wait_for};

/// A script that increments its key, and then loops. The store first tries each command with a
/// small work budget. This script exceeds that budget, so the store postpones it.
const LONG_SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) for i = 1, 300000 do end return n";

const ROUNDS: usize = 2;

fn add_long_script(pipeline: &mut Pipeline, counter: &str) {
    pipeline.cmd("EVAL").arg(LONG_SCRIPT).arg(1).arg(counter);
}

/// Adds six commands that each create a value of 4 MB. The commands of one log entry have a memory
/// budget of 16 MiB, so the store postpones the last of them to another entry.
fn add_large_commands(pipeline: &mut Pipeline, large: &str) {
    for _ in 0..6 {
        pipeline.del(large).ignore().setrange(large, 4_000_000, "x").ignore();
    }
}

/// A transaction that increments `counter` twice. It exceeds the work budget of the store's first
/// attempt, so the store postpones it.
fn long_transaction(counter: &str) -> Pipeline {
    let mut transaction = redis::pipe();
    add_long_script(transaction.atomic().incr(counter, 1), counter);
    transaction
}

/// Checks that the store postpones each kind of command that this test uses, even when there is
/// only one client.
///
/// The check counts log entries. A pipeline that is executed at once takes one entry, and a
/// postponed command takes an additional one. The store measures work in abstract steps and in
/// bytes, and not in time, so the result does not depend on the machine.
fn assert_that_the_commands_are_postponed(nodes: &Nodes) {
    // `INFO` shows the log of the first group, which has this key.
    let key = "{b} alone";
    let mut script = redis::pipe();
    add_long_script(&mut script, key);
    let mut large = redis::pipe();
    add_large_commands(&mut large, key);

    let last_index = || {
        wait_for("the leader's log", || {
            info_number(&mut nodes.redis(nodes.leader()), "raft_last_index")
        })
    };
    let mut redis = nodes.redis(1);
    // Make one write before counting entries. It waits for the entries that bootstrap the cluster
    // and open a session, so those are not counted.
    let () = redis.del(key).unwrap();
    for (kind, pipeline) in
        [("script", script), ("transaction", long_transaction(key)), ("large", large)]
    {
        let before = last_index();
        pipeline.exec(&mut redis).unwrap();
        let entries = last_index() - before;
        assert!(entries > 1, "{kind}: not postponed, because it took {entries} entry");
    }
    let () = redis.del(key).unwrap();
}

/// Sends one pipeline of slow scripts, transactions and plain commands, all of which increment
/// `counter`. Large writes to the key `large` are mixed in between them.
fn count_in_one_pipeline(redis: &mut Connection, counter: &str, large: &str) {
    let mut pipeline = redis::pipe();
    for _ in 0..ROUNDS {
        add_long_script(&mut pipeline, counter);
        add_large_commands(&mut pipeline, large);
        pipeline.incr(counter, 1);
    }
    let counts: Vec<usize> = pipeline.query(redis).unwrap();
    assert_eq!(counts, (1..=2 * ROUNDS).collect::<Vec<_>>(), "{counter}");

    redis::cmd("WATCH").arg(counter).exec(redis).unwrap();
    let counts: Option<[usize; 2]> = long_transaction(counter).query(redis).unwrap();
    assert_eq!(counts, Some([2 * ROUNDS + 1, 2 * ROUNDS + 2]), "{counter}");
}

#[virtual_time::test]
fn long_commands_of_clients_at_every_node_are_executed_once_and_in_order() {
    let nodes = Nodes::start();
    for groups in [1, 2] {
        if groups == 2 {
            let () = nodes.redis(1).flushall().unwrap();
            run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
        }
        assert_that_the_commands_are_postponed(&nodes);

        // With two groups, the tags `{a}` and `{b}` are in different ones.
        thread::scope(|scope| {
            for (id, counter, large) in [(1, "a", "b"), (2, "b", "a"), (3, "a", "a")] {
                let mut redis = nodes.redis(id);
                let counter = format!("{{{counter}}} counter {id}");
                let large = format!("{{{large}}} large {id}");
                scope.spawn(move || count_in_one_pipeline(&mut redis, &counter, &large));
            }
        });
    }
    wait_for_keys_per_group(&nodes, &["2", "4"]);
}
