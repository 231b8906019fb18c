//! Benchmarks of whole clusters on this machine, under the load of `oarlock bench`.
//!
//! `cargo bench --bench clusters -- [PART …] [--rounds N] [--write] [--test]`
//!
//! [`PARTS`] lists the parts; without a name all of them run, and `placement` stands for every
//! `placement/…`.
//! `--write` rewrites the tables of `docs/reference/performance.md`. `--test` runs everything once,
//! briefly. Data goes below `target/`, or into `OARLOCK_BENCH_DIR`. `OARLOCK` names another program
//! to measure.
//!
//! The load and the servers share the machine. A virtual machine may run at half its speed for a
//! minute, so compared systems take turns of one second, and each figure is the median of 15 rounds.

mod chart;
#[path = "../document.rs"]
mod document;
mod harness;
mod parts;
mod plan;
mod timeline;

use std::path::PathBuf;

use plan::Plan;

/// The name of a part, and the function that measures it and returns its tables.
type Part = (&'static str, fn(&Plan) -> String);

const PARTS: &[Part] = &[
    ("puts", parts::versus::puts_and_gets),
    ("failover", parts::failover::pauses),
    ("redis", parts::queues::rates::beside_redis),
    ("instructions", parts::queues::instructions::beside_redis),
    ("bullmq", parts::queues::bullmq::beside_redis),
    ("latency", parts::latency::over_time),
    ("groups", parts::groups::migration::tables),
    ("groups/puts", parts::groups::puts::four_against_one),
    ("placement/machines", parts::groups::machines::busiest_node),
    ("zones", parts::zones::three_zones),
];

const DEFAULT_ROUNDS: usize = 15;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();

    let has = |wanted: &str| args.iter().any(|arg| arg == wanted);
    let is_test = has("--test");
    let rounds = args.iter().position(|arg| arg == "--rounds").map(|at| {
        let number = args.get(at + 1).and_then(|arg| arg.parse().ok());
        number.expect("--rounds takes a number")
    });

    let parent = std::env::var_os("OARLOCK_BENCH_DIR").map(PathBuf::from);
    let parent = parent.unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    let dir = tempfile::tempdir_in(parent).expect("the data directory can be created");
    let plan = Plan {
        is_test,
        writes: has("--write"),
        rounds: if is_test { 1 } else { rounds.unwrap_or(DEFAULT_ROUNDS) },
        seconds: if is_test { 0.3 } else { 1.0 },
        dir: dir.path().to_owned(),
    };

    let is_named = |name: &str| has(name) || name.split_once('/').is_some_and(|(it, _)| has(it));
    let runs_all = !PARTS.iter().any(|(name, _)| is_named(name));
    for &(name, run) in PARTS.iter().filter(|(name, _)| runs_all || is_named(name)) {
        let machine = document::machine();
        let table = format!("{machine}\n\n{}", run(&plan));
        println!("{table}");
        if plan.writes {
            let part = format!("clusters {name}");
            match name {
                "instructions" => document::write_in("docs/internals/speed.md", &part, &table),
                _ => document::write(&part, &table),
            }
        }
    }
}
