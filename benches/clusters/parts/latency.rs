//! Write latency over time at a steady rate: three nodes, and a Redis primary with two replicas.

use std::fmt::Write as _;
use std::num::NonZeroU64;
use std::thread;
use std::time::Instant;

use redis::Connection;

use super::queues::turns;
use crate::chart;
use crate::document::grouped;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::harness::writers::{VALUE_BYTES, connect, fill};
use crate::plan::Plan;
use crate::timeline::{self, PERCENTILES, Sample};

const WRITES_PER_SECOND: u32 = 1000;
const CLIENTS: u32 = 16;
const VALUE: &[u8] = &[b'v'; VALUE_BYTES];

/// Where the chart goes with `--write`, and without it.
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/latency.svg");
const DRAFT_CHART: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/latency.svg");

/// The size of one run.
struct Size {
    keys: usize,
    warm_up_seconds: u32,
    seconds: u32,
}

const FULL: Size = Size { keys: 500_000, warm_up_seconds: 5, seconds: 60 };
const TEST: Size = Size { keys: 1000, warm_up_seconds: 0, seconds: 2 };

/// Writes the chart, and returns the table. Both show each system's run with the median p99.
pub(crate) fn over_time(plan: &Plan) -> String {
    let Some(other) = System::Redis.version() else {
        return "Not measured: install `valkey-server` or `redis-server`.\n".to_owned();
    };
    let ours = System::Oarlock.version().unwrap_or_default();
    let names = [format!("{ours}, three nodes"), format!("{other} with two replicas")];

    let mut runs = [Vec::new(), Vec::new()];
    for _ in 0..turns::rounds(plan) {
        runs[0].push(measure(plan, System::Oarlock));
        runs[1].push(measure(plan, System::Redis));
    }

    let rate = grouped(f64::from(WRITES_PER_SECOND));
    let heads = PERCENTILES.map(|(name, _)| format!("{name}, ms")).join(" | ");
    let mut table = format!("| {rate} writes per second | {heads} |\n|---|---|---|---|\n");
    let mut panels = Vec::new();
    for (name, samples) in names.into_iter().zip(runs.map(median_run)) {
        let cells = timeline::percentiles(&samples).map(|it| format!("{:.2}", chart::millis(it)));
        _ = writeln!(table, "| {name} | {} |", cells.join(" | "));
        panels.push((name, timeline::by_second(&samples)));
    }

    let title = format!("Latency of SET in ms, for each second at {rate} writes per second");
    let path = if plan.writes { CHART } else { DRAFT_CHART };
    std::fs::write(path, chart::draw_timelines(&title, &panels)).expect("the chart can be written");
    eprintln!("The chart is in {path}");
    if plan.writes {
        _ = writeln!(table, "\n![{title}](latency.svg)");
    }
    table
}

/// The run whose 99th percentile is the median of all `runs`.
fn median_run(mut runs: Vec<Vec<Sample>>) -> Vec<Sample> {
    runs.sort_by_cached_key(|samples| {
        let [_, p99, _] = timeline::percentiles(samples);
        p99
    });
    runs.swap_remove(runs.len() / 2)
}

/// Starts and fills a cluster, and returns the samples of one run. Only one cluster exists at a
/// time, so that the background work of one system cannot delay the writes of the other.
fn measure(plan: &Plan, system: System) -> Vec<Sample> {
    let Size { keys, warm_up_seconds, seconds } = if plan.is_test { TEST } else { FULL };
    let nodes = Nodes::start(system, 3, &plan.dir);
    fill(&nodes, keys, VALUE);

    let addr = nodes.leader_addr();
    let connections: Vec<Connection> = (0..CLIENTS).map(|_| connect(&addr)).collect();
    let start = Instant::now();
    let write = move |client: u32, mut connection: Connection| {
        // By default the kernel may oversleep by 50 µs, which would count as latency.
        _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1000));

        let schedule =
            timeline::schedule(client, CLIENTS, WRITES_PER_SECOND, warm_up_seconds + seconds);
        timeline::run(start, &schedule, || {
            let mut set = redis::cmd("SET");
            set.arg(fastrand::usize(..keys)).arg(VALUE);
            set.exec(&mut connection).expect("the write succeeds");
        })
    };

    let clients: Vec<_> = (0..CLIENTS)
        .zip(connections)
        .map(|(client, connection)| thread::spawn(move || write(client, connection)))
        .collect();
    let samples = clients.into_iter().flat_map(|client| client.join().expect("no write fails"));
    samples.filter(|sample| sample.due.as_secs() >= u64::from(warm_up_seconds)).collect()
}
