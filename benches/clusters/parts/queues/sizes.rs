//! Commands on a collection of ten million elements beside one of ten thousand, and the size of its
//! snapshot beside the memory that Redis takes for it.
//!
//! Each collection is in a cluster of one node. Followers would add the same time to both sizes, and
//! so hide a part of the difference.

use std::fmt::Write as _;

use redis::{Cmd, Connection, InfoDict};
use siphasher::sip::SipHasher13;

use super::connect;
use super::redis_benchmark::{Load, NOT_INSTALLED, compare, is_installed};
use crate::document::grouped;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// The numbers of elements of the small and of the large collection.
const LENS: [u32; 2] = [10_000, 10_000_000];
const TEST_LENS: [u32; 2] = [1000, 2000];

/// One command of the filling adds this many elements.
const ELEMENTS_AT_ONCE: usize = 500;

/// A type of collection.
struct Type {
    name: &'static str,
    /// The command that adds elements, and its arguments for an element of some rank and name.
    adds: &'static str,
    element: fn(&mut Cmd, usize, &str),
    /// A write and a read, which leave the number of elements as it is. `MIDDLE` stands for half of
    /// that number.
    commands: [&'static str; 2],
}

const TYPES: [Type; 3] = [
    Type {
        name: "list",
        adds: "RPUSH",
        element: |command, _, name| _ = command.arg(name),
        commands: ["LMOVE key key LEFT RIGHT", "LINDEX key MIDDLE"],
    },
    Type {
        name: "hash",
        adds: "HSET",
        element: |command, _, name| _ = command.arg(name).arg(name),
        commands: ["HSET key job:__rand_int__ job:__rand_int__", "HGET key job:__rand_int__"],
    },
    Type {
        name: "sorted set",
        adds: "ZADD",
        element: |command, rank, name| _ = command.arg(rank).arg(name),
        commands: ["ZADD key __rand_int__ job:__rand_int__", "ZRANK key job:__rand_int__"],
    },
];

/// Returns two tables: the rates of 64 clients, and the sizes.
pub(crate) fn small_and_large(plan: &Plan) -> String {
    if !is_installed() {
        return NOT_INSTALLED.to_owned();
    }
    let lens = if plan.is_test { TEST_LENS } else { LENS };
    let [small, large] = lens.map(|len| grouped(len.into()));
    let lens = lens.map(|len| len as usize);
    let mut rates = format!(
        "| type | command | {small} elements, per second | {large} elements, per second | \
         times as long |\n|---|---|---|---|---|\n"
    );
    let other = System::Redis.version().unwrap_or_default();
    let mut sizes = format!(
        "| {large} elements | snapshot, MiB | memory of {other}, MiB | snapshot ÷ memory |\n\
         |---|---|---|---|\n"
    );

    let orders = lens.map(filling_order);
    for kind in &TYPES {
        let nodes = orders.each_ref().map(|numbers| filled_node(kind, numbers, plan));
        let addrs = nodes.each_ref().map(|node| node.addr(0));
        for command in kind.commands {
            let with_middle = |len: usize| command.replace("MIDDLE", &(len / 2).to_string());
            let loads = lens.map(|len| Load::of_64_clients(&with_middle(len), len));
            let cells = compare(plan, [(&loads[0], &addrs[0]), (&loads[1], &addrs[1])]);
            let name = command.split(' ').next().unwrap_or_default();
            _ = writeln!(rates, "| {} | `{name}` | {cells} |", kind.name);
        }

        // The writes of the measurement have pushed the last elements from the log into a snapshot.
        if !plan.is_test {
            nodes[1].wait_until_idle();
        }
        let snapshot = mebibytes(nodes[1].snapshot_bytes(0));
        let memory = mebibytes(redis_memory_bytes(kind, &orders[1], plan));
        let ratio = snapshot / memory;
        _ = writeln!(sizes, "| {} | {snapshot:.0} | {memory:.0} | {ratio:.2} |", kind.name);
    }
    format!("{rates}\n{sizes}")
}

/// An element as `redis-benchmark` writes `job:__rand_int__`.
fn name_of(number: usize) -> String {
    format!("job:{number:012}")
}

/// The numbers below `len`, in the order in which a hash keeps their names. In any other order each
/// element changes another leaf, and the filling takes many minutes.
fn filling_order(len: usize) -> Vec<usize> {
    let mut numbers: Vec<usize> = (0..len).collect();
    numbers.sort_by_cached_key(|number| SipHasher13::new().hash(name_of(*number).as_bytes()));
    numbers
}

fn filled_node(kind: &Type, numbers: &[usize], plan: &Plan) -> Nodes {
    let node = Nodes::start(System::Oarlock, 1, &plan.dir);
    fill(&mut connect(&node.addr(0)), kind, numbers);
    if !plan.is_test {
        node.wait_until_idle();
    }
    node
}

fn fill(connection: &mut Connection, kind: &Type, numbers: &[usize]) {
    for first in (0..numbers.len()).step_by(ELEMENTS_AT_ONCE) {
        let mut command = redis::cmd(kind.adds);
        command.arg("key");
        for (rank, number) in (first..).zip(&numbers[first..first + ELEMENTS_AT_ONCE]) {
            (kind.element)(&mut command, rank, &name_of(*number));
        }
        command.exec(connection).expect("the writes succeed");
    }
}

/// By how much the memory of a Redis grows when it gets the elements with these `numbers`.
fn redis_memory_bytes(kind: &Type, numbers: &[usize], plan: &Plan) -> u64 {
    let redis = Nodes::start(System::Redis, 1, &plan.dir);
    let connection = &mut connect(&redis.addr(0));
    let without_log = redis::cmd("CONFIG").arg(&["SET", "appendonly", "no"]).exec(connection);
    without_log.expect("Redis has this setting");

    let before = used_memory(connection);
    fill(connection, kind, numbers);
    used_memory(connection).saturating_sub(before)
}

fn used_memory(connection: &mut Connection) -> u64 {
    let info: InfoDict = redis::cmd("INFO").arg("memory").query(connection).expect("Redis answers");
    info.get("used_memory").expect("Redis tells its memory")
}

#[expect(clippy::cast_precision_loss, reason = "a size needs few digits")]
fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
