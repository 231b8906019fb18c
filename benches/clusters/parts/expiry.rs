//! How long commands wait while a million keys expire in the same second, or are flushed.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use redis::{Commands as _, Connection};

use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// Returns the table: how long the removal takes, and the longest wait of one client meanwhile.
pub(crate) fn waits(plan: &Plan) -> String {
    let nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let client = redis::Client::open(format!("redis://{}/", nodes.addr(nodes.leader())));
    let redis = &mut client.and_then(|client| client.get_connection()).expect("the leader listens");
    let keys = if plan.is_test { 2000 } else { 1_000_000 };

    let mut table = format!("| {keys} keys | removed after s | longest wait ms |\n|---|---|---|\n");
    let mut row = |name, (took, longest): (Duration, Duration)| {
        let took = took.as_secs_f64();
        let longest = longest.as_secs_f64() * 1e3;
        _ = writeln!(table, "| {name} | {took:.1} | {longest:.1} |");
    };

    let began = Instant::now();
    fill(redis, keys, began + Duration::from_secs(3600));
    let filling = began.elapsed();
    row("`FLUSHALL`", until_empty(redis, "FLUSHALL"));

    let due = Instant::now() + 2 * filling + Duration::from_secs(1);
    fill(redis, keys, due);
    std::thread::sleep(due.saturating_duration_since(Instant::now()));
    row("expire in one second", until_empty(redis, "PING"));
    table
}

/// Sets keys that expire within one second after `due`.
fn fill(redis: &mut Connection, keys: u64, due: Instant) {
    for batch in 0..keys / 1000 {
        let millis = due.saturating_duration_since(Instant::now()).as_millis() as u64;
        let mut pipeline = redis::pipe();
        for n in 1..=1000 {
            pipeline.pset_ex(format!("session:{batch}:{n}"), "0123456789abcdef", millis + n);
        }
        pipeline.exec(redis).expect("the writes succeed");
    }
}

/// Sends the command `first`, then writes and reads until a second after the keys are gone.
/// Returns the time until they were gone, and the longest wait for an answer.
fn until_empty(redis: &mut Connection, first: &str) -> (Duration, Duration) {
    let began = Instant::now();
    redis::cmd(first).exec(redis).expect("the command succeeds");
    let mut took = began.elapsed();
    let mut longest = took;

    // The one key that remains is the probe.
    let mut keys = u64::MAX;
    while keys > 1 || began.elapsed() < took + Duration::from_secs(1) {
        let asked = Instant::now();
        let () = redis.set("probe", "v").expect("the writes succeed");
        let between = Instant::now();
        keys = redis::cmd("DBSIZE").query(redis).expect("the command succeeds");
        longest = longest.max(between - asked).max(between.elapsed());
        if keys > 1 {
            took = began.elapsed();
        }
    }
    (took, longest)
}
