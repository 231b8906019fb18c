//! Large and long commands of several clients: each takes effect once and in its client's order,
//! however often the store postpones it.

use std::thread;

use redis::{Commands as _, Connection};

use crate::processes::{Nodes, run_ok};

/// Increments its key, and takes longer than the trial of a command.
const LONG_SCRIPT: &str = "local n = redis.call('incr', KEYS[1]) for i = 1, 300000 do end return n";

const ROUNDS: usize = 2;

/// Sends one pipeline of long scripts, transactions and plain commands that all count on `counter`,
/// with large commands on `large` in between.
fn count_in_one_pipeline(redis: &mut Connection, counter: &str, large: &str) {
    let mut pipeline = redis::pipe();
    for _ in 0..ROUNDS {
        pipeline.cmd("EVAL").arg(LONG_SCRIPT).arg(1).arg(counter);
        for _ in 0..5 {
            pipeline.del(large).ignore().setrange(large, 4_000_000, "x").ignore();
        }
        pipeline.incr(counter, 1);
    }
    let counts: Vec<usize> = pipeline.query(redis).unwrap();
    assert_eq!(counts, (1..=2 * ROUNDS).collect::<Vec<_>>(), "{counter}");

    redis::cmd("WATCH").arg(counter).exec(redis).unwrap();
    let mut transaction = redis::pipe();
    transaction.atomic().incr(counter, 1).cmd("EVAL").arg(LONG_SCRIPT).arg(1).arg(counter);
    let counts: Option<[usize; 2]> = transaction.query(redis).unwrap();
    assert_eq!(counts, Some([2 * ROUNDS + 1, 2 * ROUNDS + 2]), "{counter}");
}

#[test]
fn long_commands_of_clients_at_every_node_are_executed_once_and_in_order() {
    let nodes = Nodes::start();
    for groups in [1, 2] {
        if groups == 2 {
            let () = nodes.redis(1).flushall().unwrap();
            run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
        }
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
}
