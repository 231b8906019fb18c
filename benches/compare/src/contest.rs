//! Runs the same appends on several logs in turn, and scores them.

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use crate::document::median;
use crate::log::Log;

/// A log is compacted after this many bytes of entries, if the workload compacts at all.
const COMPACTED_BYTES: u64 = 64 << 20;

/// With one writer and one entry a batch, every log does little more than a write and a sync. To
/// resolve the small differences, this workload has this many times as many rounds.
const SINGLE_ENTRY_ROUNDS_FACTOR: usize = 4;
/// Its turns are one batch long, so that all logs see the disk in the same state. A round has this many.
const SINGLE_ENTRY_TURNS: usize = 1500;

/// The number and length of rounds and turns.
#[derive(Clone, Copy)]
pub struct Plan {
    pub rounds: usize,
    /// The turns of each log in a round.
    pub turns: usize,
    pub turn: Duration,
}

impl Plan {
    pub fn full() -> Self {
        Self { rounds: 5, turns: 8, turn: Duration::from_millis(50) }
    }

    /// One short turn, to see that the bench works.
    pub fn small() -> Self {
        Self { rounds: 1, turns: 1, turn: Duration::from_millis(5) }
    }
}

/// A workload.
#[derive(Clone, Copy)]
pub struct Work {
    pub writers: usize,
    /// Entries a batch.
    pub entries: u64,
    pub value_bytes: usize,
    /// Whether the log is compacted from time to time.
    pub compacts: bool,
}

/// Creates a log in a directory, for values of the given length.
pub type Open = fn(&Path, usize) -> Box<dyn Log>;

/// The result of one log.
pub struct Score {
    /// Entries a second, the median of the rounds.
    pub rate: f64,
    /// The rate divided by the first log's rate in the same round: the median of the rounds.
    pub ratio: f64,
    /// The median time of a batch, in seconds.
    pub p50: f64,
    /// The number of rounds in which this log's median batch was slower than the reference log's.
    pub behind: usize,
    pub rounds: usize,
}

/// Scores each of `sides`. The first is the baseline, and `compared` is the index of the reference log.
pub fn run(plan: &Plan, parent: &Path, work: Work, sides: &[Open], compared: usize) -> Vec<Score> {
    let is_single_entry = work.writers == 1 && work.entries == 1 && plan.turns > 1;
    let plan = if is_single_entry {
        let rounds = plan.rounds * SINGLE_ENTRY_ROUNDS_FACTOR;
        Plan { rounds, turns: SINGLE_ENTRY_TURNS, turn: Duration::ZERO }
    } else {
        *plan
    };
    let rounds = plan.rounds;

    let dir = tempfile::tempdir_in(parent).expect("a directory for the bench");
    let barrier = Arc::new(Barrier::new(work.writers));
    let writers: Vec<_> = (0..work.writers)
        .map(|nth| {
            let own = dir.path().join(nth.to_string());
            std::fs::create_dir(&own).expect("a directory for a writer");
            let logs: Vec<Box<dyn Log>> =
                sides.iter().map(|open| open(&own, work.value_bytes)).collect();
            let barrier = Arc::clone(&barrier);
            thread::spawn(move || write(work, logs, &barrier, plan))
        })
        .collect();
    let writers: Vec<Vec<Vec<Appends>>> =
        writers.into_iter().map(|writer| writer.join().expect("a writer that ends")).collect();

    let rate = |side: usize, round: usize| -> f64 {
        writers.iter().map(|rounds| rounds[round][side].rate()).sum()
    };
    let p50_in = |side: usize, rounds: Range<usize>| {
        let done = writers.iter().flat_map(|writer| &writer[rounds.clone()]);
        median(done.flat_map(|round| &round[side].batches).copied().collect())
    };
    let p50 = |side: usize, round: usize| p50_in(side, round..round + 1);
    (0..sides.len())
        .map(|side| Score {
            rate: median((0..rounds).map(|round| rate(side, round)).collect()),
            ratio: median((0..rounds).map(|round| rate(side, round) / rate(0, round)).collect()),
            p50: p50_in(side, 0..rounds),
            behind: (0..rounds).filter(|nth| p50(side, *nth) > p50(compared, *nth)).count(),
            rounds,
        })
        .collect()
}

/// The appends of one writer to one log in one round.
#[derive(Clone, Default)]
struct Appends {
    entries: u64,
    /// The time that each batch took, in seconds.
    batches: Vec<f64>,
}

impl Appends {
    fn rate(&self) -> f64 {
        self.entries as f64 / self.batches.iter().sum::<f64>()
    }
}

/// The thread of one writer. Returns its appends by round, and within a round by log.
fn write(
    work: Work,
    mut logs: Vec<Box<dyn Log>>,
    barrier: &Barrier,
    Plan { rounds, turns, turn }: Plan,
) -> Vec<Vec<Appends>> {
    let mut kept_bytes = vec![0; logs.len()];
    let mut all = Vec::new();
    for round in 0..=rounds {
        let mut done = vec![Appends::default(); logs.len()];
        // A log may leave the disk busy after its turn. The order rotates, to spread that over all logs.
        let sides = logs.len();
        for nth in (0..turns).flat_map(|first| (0..sides).map(move |step| first + step)) {
            let side = nth % sides;
            let log = &mut logs[side];
            barrier.wait();
            let began = Instant::now();
            let mut entries = 0;
            let mut until_now = Duration::ZERO;
            while entries == 0 || until_now < turn {
                log.append(work.entries);
                entries += work.entries;
                let before = std::mem::replace(&mut until_now, began.elapsed());
                done[side].batches.push(until_now.saturating_sub(before).as_secs_f64());
            }

            done[side].entries += entries;
            kept_bytes[side] += entries * work.value_bytes as u64;
            if work.compacts && kept_bytes[side] >= COMPACTED_BYTES {
                log.compact();
                kept_bytes[side] = 0;
            }
        }
        // The first round warms up.
        if round > 0 {
            all.push(done);
        }
    }
    all
}
