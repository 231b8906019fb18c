//! Where the time of one put goes, stage by stage, beside the machine's baseline for the same steps.
//!
//! Needs the feature `stages`, with which each node records when a write passes each stage.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use rustix::process::Signal;

use crate::document::median;
use crate::harness::baseline::{Baseline, Probe};
use crate::harness::load::measure;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// The stages of a write in their order: the row's title, the name in the nodes' records, and the
/// node that records it.
const STAGES: [(&str, &str, Role); 8] = [
    ("batched and submitted", "Submitted", Role::Leader),
    ("sent to the follower", "Sent", Role::Leader),
    ("received by the follower", "Received", Role::Follower),
    ("synced by the follower", "Synced", Role::Follower),
    ("acknowledged to the leader", "Replied", Role::Leader),
    ("committed", "Committed", Role::Leader),
    ("applied", "Applied", Role::Leader),
    ("answered to the client", "Answered", Role::Leader),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// The records of one node: for each stage, pairs of a log index and a time in nanoseconds.
type Marks = BTreeMap<String, Vec<(u64, u64)>>;

/// A median and a 99th percentile, in microseconds.
type Spread = [f64; 2];

/// The times of the puts of one load.
struct Breakdown {
    /// One for each stage, and a last one for all stages together.
    stages: Vec<Spread>,
    /// The wait for the leader's own log writer, and its write.
    own_disk: [Spread; 2],
    /// The median latency at the client, in microseconds.
    seen_us: f64,
    baseline: Baseline,
}

/// Computes a cell of the baseline table.
type Cell = fn(&Breakdown) -> f64;

/// Returns the tables of stages and of the baseline, for one client and for 64.
pub(crate) fn tables(plan: &Plan) -> String {
    let mut probe = Probe::new(&plan.dir);
    let [one, many] = [1, 64].map(|clients| run(plan, &mut probe, clients));

    let mut text = "### Where the time of a put goes\n\nThree nodes, clients at the leader, \
                    256-byte values. Each row is the time since the row above, in µs: the median and \
                    the 99th percentile. The follower is the one that syncs first.\n\n\
                    | until the put is | 1 client | p99 | 64 clients | p99 |\n|---|---|---|---|---|\n"
        .to_owned();
    let names = STAGES.iter().map(|(name, _, _)| *name).chain([
        "**all stages**",
        "in parallel: taken by the leader's log writer",
        "in parallel: synced by the leader",
    ]);
    let column = |times: &Breakdown| [&times.stages[..], &times.own_disk[..]].concat();
    for ((name, one), many) in names.zip(column(&one)).zip(column(&many)) {
        let [[median, slow], [median_64, slow_64]] = [one, many];
        _ = writeln!(text, "| {name} | {median:.0} | {slow:.0} | {median_64:.0} | {slow_64:.0} |");
    }

    _ = writeln!(
        text,
        "| **as the client sees it** | {:.0} | | {:.0} | |\n\nThe baseline is measured after each load, \
         with batches of one put a client. Medians in µs:\n\n\
         | | 1 client | 64 clients |\n|---|---|---|",
        one.seen_us, many.seen_us
    );
    let lines: [(&str, Cell); 5] = [
        ("write and sync a batch", |times| times.baseline.sync),
        ("the same, by three threads at once", |times| times.baseline.shared_sync),
        ("round trip over the loopback device", |times| times.baseline.round_trip),
        ("wake another thread", |times| times.baseline.wake_up),
        ("**baseline**: a shared sync, two round trips, three wake-ups", |times| {
            times.baseline.of_a_put()
        }),
    ];
    for (name, cell) in lines {
        _ = writeln!(text, "| {name} | {:.0} | {:.0} |", cell(&one), cell(&many));
    }
    let ratio = |times: &Breakdown| times.seen_us / times.baseline.of_a_put();
    _ = writeln!(text, "| **a put ÷ baseline** | {:.1} | {:.1} |", ratio(&one), ratio(&many));
    text
}

/// Runs `clients` clients that put at the leader, and evaluates the nodes' records.
fn run(plan: &Plan, probe: &mut Probe, clients: usize) -> Breakdown {
    let mut nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let leader = nodes.leader();
    let addr = nodes.addr(leader);
    let figures = measure(plan, &nodes, &["--addr", &addr, "--clients", &clients.to_string()]);

    // The followers stop first, so that the leader cannot transfer its leadership.
    let order = (0..3).filter(|&node| node != leader).chain([leader]);
    order.for_each(|node| nodes.end(node, Signal::TERM));

    let marks: Vec<Marks> = (0..3).map(|node| read(nodes.stages_of(node))).collect();
    let writes = writes(&marks, leader);
    Breakdown {
        stages: (0..=STAGES.len()).map(|stage| spread(&writes, stage)).collect(),
        own_disk: own_disk(&marks[leader]),
        seen_us: figures.latency("set", "p50_ms") * 1e3,
        baseline: probe.measure(clients, plan.is_test),
    }
}

/// Reads a node's records: lines of a stage, a log index and a time.
fn read(path: PathBuf) -> Marks {
    let text = std::fs::read_to_string(&path).expect("a build with the feature `stages`");
    let mut marks = Marks::new();
    for line in text.lines() {
        let mut words = line.split(' ');
        let (Some(stage), Some(index), Some(nanos)) = (words.next(), words.next(), words.next())
        else {
            continue;
        };
        let number = |word: &str| word.parse().expect("a number");
        marks.entry(stage.to_owned()).or_default().push((number(index), number(nanos)));
    }
    for marks in marks.values_mut() {
        // A record for an index also covers all earlier indexes.
        marks.sort_unstable();
        let mut earliest = u64::MAX;
        for (_, nanos) in marks.iter_mut().rev() {
            earliest = earliest.min(*nanos);
            *nanos = earliest;
        }
    }
    marks
}

/// The time when the entry at `index` passed `stage`.
fn passed(marks: &Marks, stage: &str, index: u64) -> Option<u64> {
    let marks = marks.get(stage)?;
    let at = marks.partition_point(|(noted, _)| *noted < index);
    marks.get(at).map(|(_, nanos)| *nanos)
}

/// For each write that passed all stages: the time when it was read, and the time of each stage.
fn writes(marks: &[Marks], leader: usize) -> Vec<Vec<u64>> {
    let read = marks[leader].get("Read").map_or(&[][..], Vec::as_slice);
    // The first fifth of the writes is the warm-up.
    let settled = &read[read.len() / 5..];
    let moments = settled.iter().filter_map(|&(index, read_at)| {
        let first = (0..marks.len())
            .filter(|&node| node != leader)
            .min_by_key(|&node| passed(&marks[node], "Synced", index).unwrap_or(u64::MAX))?;
        let mut moments = vec![read_at];
        for (_, stage, role) in STAGES {
            let node = if role == Role::Leader { leader } else { first };
            moments.push(passed(&marks[node], stage, index)?);
        }
        Some(moments)
    });
    moments.collect()
}

/// The time of one stage, or of all stages if `stage` is `STAGES.len()`.
fn spread(writes: &[Vec<u64>], stage: usize) -> Spread {
    let took = |moments: &Vec<u64>| match moments.get(stage + 1) {
        Some(&to) => micros(moments[stage], to),
        None => micros(moments[0], moments[STAGES.len()]),
    };
    spread_of(writes.iter().map(took).collect())
}

/// The microseconds between two times. Clocks of processes differ slightly, so it can be negative.
fn micros(from: u64, to: u64) -> f64 {
    let nanos = |nanos: u64| std::time::Duration::from_nanos(nanos).as_secs_f64();
    (nanos(to.saturating_sub(from)) - nanos(from.saturating_sub(to))) * 1e6
}

fn spread_of(mut values: Vec<f64>) -> Spread {
    values.sort_by(f64::total_cmp);
    let slow = values.get(values.len() * 99 / 100).copied().unwrap_or(f64::NAN);
    [if values.is_empty() { f64::NAN } else { median(values) }, slow]
}

/// How long a write waited for the leader's log writer, and how long that took to write it.
fn own_disk(marks: &Marks) -> [Spread; 2] {
    let submitted = marks.get("Submitted").map_or(&[][..], Vec::as_slice);
    let both = submitted[submitted.len() / 5..].iter().filter_map(|&(index, at)| {
        let (taken, synced) = (passed(marks, "Taken", index)?, passed(marks, "Synced", index)?);
        Some([micros(at, taken), micros(taken, synced)])
    });
    let (waits, writes): (Vec<f64>, Vec<f64>) = both.map(|[waits, writes]| (waits, writes)).unzip();
    [spread_of(waits), spread_of(writes)]
}
