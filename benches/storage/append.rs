//! Appends of several sizes, by one writer and by four writers that share syncs.
//!
//! The baseline is a plain file. When it reaches the end of that file, it wraps around and
//! overwrites blocks that are already allocated. The log is compacted at the same interval, outside
//! the measured time, so that it reuses its segments as it does in a node.

use std::time::{Duration, Instant};

use oarlock_storage::DiskOptions;

use crate::baseline::DiskBaseline;
use crate::document::{grouped, median};
use crate::group_commit;
use crate::log::{KEPT_BYTES, Log};
use crate::plan::{Plan, Round, directory, seconds};

const ENTRIES_A_BATCH: [u64; 3] = [1, 16, 256];
const VALUE_BYTES: [usize; 2] = [256, 4096];
/// The baseline and the log are measured alternately. This is the duration of one such pair of
/// measurements.
const TURN: Duration = Duration::from_millis(20);

pub(crate) fn run(plan: &Plan) -> String {
    let mut table = "\
        | writers | entries a batch | value | baseline | Oarlock | ratio | ratio of median batches |\n\
        |---|---|---|---|---|---|---|\n"
        .to_owned();
    for writers in [1, 4] {
        for value in VALUE_BYTES {
            for entries in ENTRIES_A_BATCH {
                let rounds = if writers == 1 {
                    one_writer(plan, entries, value)
                } else {
                    (group_commit::run(plan, writers, entries, value), None)
                };
                table += &line(writers, entries, value, rounds);
            }
        }
    }

    let amplification = amplification(plan);
    format!("{table}\nWrite amplification at 256 × 256 B: {amplification:.3}.\n")
}

fn line(
    writers: u64,
    entries: u64,
    value: usize,
    (rounds, p50): (Vec<Round>, Option<f64>),
) -> String {
    let rate = |seconds: fn(&Round) -> f64| {
        let rate = |round: &Round| (round.batches * entries) as f64 / seconds(round);
        grouped(median(rounds.iter().map(rate).collect()))
    };
    let ratio = median(rounds.iter().map(|round| round.baseline / round.ours).collect());
    let p50 = p50.map_or(String::new(), |p50| format!("{p50:.2}"));
    let baseline = rate(|round| round.baseline);
    let ours = rate(|round| round.ours);
    format!("| {writers} | {entries} | {value} B | {baseline} | {ours} | {ratio:.2} | {p50} |\n")
}

/// Measures one writer that waits until each batch is durable. Returns the rounds, and a ratio: the
/// baseline's median time for a batch, divided by the log's median time for a batch.
fn one_writer(plan: &Plan, entries: u64, value: usize) -> (Vec<Round>, Option<f64>) {
    let dir = directory();
    let mut baseline = DiskBaseline::new(dir.path(), KEPT_BYTES);
    let mut log = Log::open(&dir.path().join("log"), DiskOptions::new(1), value);
    let raw = vec![7; entries as usize * value];
    let mut batch = log.batch(entries);

    // The warm-up also finds out how many batches fit into a turn.
    let warm_up = Instant::now();
    let mut batches_a_turn = 0;
    while warm_up.elapsed() < TURN {
        baseline.append(&raw);
        log.append(&mut batch);
        batches_a_turn += 1;
    }

    let mut baseline_times = Vec::new();
    let mut our_times = Vec::new();
    let rounds = plan.run_rounds(|round| {
        round.baseline += timed(batches_a_turn, &mut baseline_times, || baseline.append(&raw));
        round.ours += timed(batches_a_turn, &mut our_times, || log.append(&mut batch));
        log.compact_if_due();
        round.batches += batches_a_turn;
    });
    (rounds, Some(median(baseline_times) / median(our_times)))
}

/// Runs `work` `count` times. Pushes the seconds of each run to `times`, and returns their sum.
fn timed(count: u64, times: &mut Vec<f64>, mut work: impl FnMut()) -> f64 {
    let mut sum = 0.0;
    for _ in 0..count {
        let took = seconds(&mut work);
        times.push(took);
        sum += took;
    }
    sum
}

/// The write amplification: the bytes in the log for each byte of payload. Headers and seals are
/// counted. The zeros with which segments are preallocated are not.
fn amplification(plan: &Plan) -> f64 {
    let entries = 256;
    let value = 256;
    let dir = directory();
    let mut log = Log::open(dir.path(), DiskOptions::new(1), value);
    let mut batch = log.batch(entries);
    let batches = if plan.is_test { 8 } else { 1024 };
    for _ in 0..batches {
        log.append(&mut batch);
    }
    drop(log);

    let payload = batches * entries * value as u64;
    let mut used = 0;
    for item in std::fs::read_dir(dir.path()).expect("the log's directory") {
        let path = item.expect("an entry").path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let bytes = std::fs::read(path).expect("a segment");
            used += bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        }
    }
    used as f64 / payload as f64
}
