//! The command line, and the rounds and directories of a run.

use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The duration of one round of appends, for the engine and the baseline together. A round spans
/// many log segments, so that no single segment rotation decides the result.
const ROUND: Duration = Duration::from_secs(3);

/// The settings of one run.
pub(crate) struct Plan {
    /// Run everything once and briefly, to see that it works.
    pub(crate) is_test: bool,
    /// The length of the log that `open` opens.
    pub(crate) log_mib: u64,
    /// Whether the tables are written into the document.
    pub(crate) writes: bool,
    /// The parts to run; all of them if this is empty.
    parts: Vec<String>,
}

/// The seconds that the engine and the baseline each took for the same batches, in one round.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) batches: u64,
    pub(crate) baseline: f64,
    pub(crate) ours: f64,
}

impl Plan {
    pub(crate) fn from_args() -> Self {
        let mut plan = Self { is_test: false, log_mib: 1024, writes: false, parts: Vec::new() };
        let mut args = std::env::args().skip(1);
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--test" => plan.is_test = true,
                "--write" => plan.writes = true,
                "--mib" => {
                    let number = args.next().and_then(|number| number.parse().ok());
                    plan.log_mib = number.expect("--mib takes a number");
                }
                part if !part.starts_with('-') => plan.parts.push(arg),
                // Cargo also passes its own flags, and those meant for other benches.
                _ => {}
            }
        }

        if plan.is_test {
            plan.log_mib = plan.log_mib.min(4);
        }
        plan
    }

    pub(crate) fn wants(&self, part: &str) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|wanted| wanted == part)
    }

    pub(crate) fn rounds(&self) -> usize {
        if self.is_test { 1 } else { 5 }
    }

    /// Runs the rounds of the append benchmark. Each call of `turns` must measure the engine and
    /// the baseline once, and add both times to the round.
    pub(crate) fn run_rounds(&self, mut turns: impl FnMut(&mut Round)) -> Vec<Round> {
        let rounds = (0..self.rounds()).map(|_| {
            let mut round = Round::default();
            let began = Instant::now();
            while round.batches == 0 || (began.elapsed() < ROUND && !self.is_test) {
                turns(&mut round);
            }
            round
        });
        rounds.collect()
    }
}

/// A new directory on the disk that is measured.
pub(crate) fn directory() -> tempfile::TempDir {
    let chosen = std::env::var_os("OARLOCK_BENCH_DIR").map(PathBuf::from);
    let target = option_env!("CARGO_TARGET_TMPDIR").map(PathBuf::from);
    let parent = chosen.or(target).unwrap_or_else(std::env::temp_dir);
    tempfile::tempdir_in(parent).expect("the data directory can be created")
}

/// The seconds that `work` takes.
pub(crate) fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}
