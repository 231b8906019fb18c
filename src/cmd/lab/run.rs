//! `oarlock lab run`: builds the lab suites, runs the selected tests, and reports the results.

use std::fs;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::choose::{Test, choose};
use super::job::{Case, Persister, RunSettings};
use super::page::{Provenance, page, write_part};
use super::pool::{Ended, run_all};
use super::schedule::Schedule;
use super::summary::{failure_message, show_progress, summary};
use super::tally::Tally;
use super::{binary, course};
use crate::cmd::shared::process::output;
use crate::cmd::shared::process::signals::stop_requests;
use crate::cmd::shared::progress::{ProgressReporter, Stream};

/// The estimated duration of a test for which the course has no figure.
const EXPECTED_SECONDS: f64 = 10.0;

/// Run tests of the lab suites, repeatedly and in parallel.
///
/// Each run of a test is a process of its own. Only the logs of failed runs are kept. Every test
/// runs once before any runs twice. Ctrl-C stops the runs and prints the results so far.
///
/// Environment variables that no option sets are passed on to the tests.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  oarlock lab run 2A                             each test of part 2A once
  oarlock lab run 2C --times 100 --jobs 4        part 2C a hundred times, four tests at a time
  oarlock lab run figure_8 --trace VOTE,LEAD     tests by a piece of their name, with a trace
  oarlock lab run all --persister both           everything, on disk and in memory
  oarlock lab run all --table results.md         … and a page of it, beside the course's figures
  oarlock lab run 2B --mistake NAME --times 5    whether a mistake on purpose is found")]
pub(crate) struct Args {
    /// The tests to run: parts such as 2A or 3b, `all`, or pieces of test names (ours, or those of
    /// the course's Go tests).
    #[arg(required = true, value_name = "PART|TEST")]
    patterns: Vec<String>,
    /// How often to run each test.
    #[arg(long, default_value = "1", value_name = "N")]
    times: NonZeroU32,
    /// How many tests run at the same time [default: the number of processor cores].
    #[arg(long, value_name = "J")]
    jobs: Option<NonZeroUsize>,
    /// The storage for the servers' durable state.
    #[arg(long, value_enum, default_value = "disk")]
    persister: Persisters,
    /// The seed of every run's random choices [default: a fresh one for each run].
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Topics to trace into the logs: `VOTE,LEAD`, or `all`.
    #[arg(long, value_name = "TOPICS")]
    trace: Option<String>,
    /// The Raft implementation for the tests of 2A to 2D: `oarlock`, `toy`, or the name of your
    /// own.
    #[arg(long, value_name = "NAME")]
    raft: Option<String>,
    /// Plant this bug in Raft, to see whether the suites find it.
    #[arg(long, value_name = "NAME")]
    mistake: Option<String>,
    /// How long a check for linearizability may take, in seconds.
    #[arg(long, value_name = "S", value_parser = check_seconds)]
    check_seconds: Option<String>,
    /// Fail a test if its check for linearizability runs out of time.
    #[arg(long)]
    strict: bool,
    /// Kill a run after this many seconds, and count it as failed.
    #[arg(long, default_value = "180", value_name = "S")]
    limit: NonZeroU32,
    /// Start no more runs after the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// The folder for the logs of runs that fail.
    #[arg(long, default_value = "lab-logs", value_name = "DIR")]
    logs: PathBuf,
    /// Write the results and the course's figures into this Markdown file.
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// A test binary to run, instead of building the one of the current directory.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Persisters {
    Disk,
    Memory,
    Both,
}

impl Persisters {
    fn each(self) -> &'static [Persister] {
        match self {
            Self::Disk => &[Persister::Disk],
            Self::Memory => &[Persister::Memory],
            Self::Both => &[Persister::Disk, Persister::Memory],
        }
    }
}

impl Args {
    fn variables(&self) -> Vec<(&'static str, String)> {
        let strict = self.strict.then(|| "1".to_owned());
        [
            ("OARLOCK_SEED", self.seed.map(|seed| seed.to_string())),
            ("OARLOCK_TRACE", self.trace.clone()),
            ("OARLOCK_RAFT", self.raft.clone()),
            ("OARLOCK_MISTAKE", self.mistake.clone()),
            ("OARLOCK_CHECK_SECONDS", self.check_seconds.clone()),
            ("OARLOCK_CHECK_STRICT", strict),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
    }

    /// The flags needed to repeat a failed run, besides its persister and its seed.
    fn repeated_options(&self) -> String {
        let named = [
            ("raft", self.raft.as_ref()),
            ("mistake", self.mistake.as_ref()),
            ("check-seconds", self.check_seconds.as_ref()),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let options = named.map(|(name, value)| format!(" --{name} {value}"));
        options.chain(self.strict.then(|| " --strict".to_owned())).collect()
    }

    fn cases(&self, tests: &[Test]) -> Vec<Case> {
        let on_each = |test: &Test| {
            let test = test.clone();
            self.persister.each().iter().map(move |&persister| Case {
                test: test.clone(),
                persister,
                mistake: None,
            })
        };
        tests.iter().flat_map(on_each).collect()
    }
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let stop_requests = stop_requests()?;
    let binary = match &args.binary {
        Some(binary) => binary.clone(),
        None => binary::build(args.mistake.is_some())?,
    };
    if let Some(folder) = args.table.as_deref().and_then(Path::parent) {
        // Fail now, and not after hours of runs.
        let is_there = folder.as_os_str().is_empty() || folder.is_dir();
        ensure!(is_there, "there is no folder {} for the page", folder.display());
    }

    let cases = args.cases(&choose(&binary::tests(&binary)?, &args.patterns)?);
    let jobs = match args.jobs {
        Some(jobs) => jobs,
        None => thread::available_parallelism()?,
    };

    let logs = &args.logs;
    fs::create_dir_all(logs).with_context(|| format!("{} cannot be made", logs.display()))?;
    let limit = Duration::from_secs(args.limit.get().into());
    let settings = RunSettings {
        binary,
        variables: args.variables(),
        logs: logs.clone(),
        limit,
        fail_fast: args.fail_fast,
    };
    let schedule = Schedule::new(cases.iter().map(expected).collect(), args.times.get());

    let total = args.times.get().saturating_mul(cases.len() as u32);
    let progress = ProgressReporter::new(Stream::Stdout);
    let mut tally = Tally::new(cases.clone());
    let ended = run_all(&settings, &cases, &schedule, jobs, &stop_requests, |next, run| {
        tally.add(next, run);
        if let Some(message) = failure_message(&cases[next.case], next.round, run) {
            progress.print(&message);
        }
        show_progress(&progress, &tally, total);
    })?;
    progress.erase();

    let summary = summary(&tally, progress.elapsed(), &args.repeated_options());
    output::write(summary.as_bytes())?;
    if let Some(table) = args.table.as_ref().filter(|_| ended == Ended::Done) {
        let cores = thread::available_parallelism()?.get();
        let command = command_line();
        let elapsed = progress.elapsed();
        let page = page(&tally, &Provenance { command, jobs: jobs.get(), cores, elapsed });
        write_part(table, "lab run", &page)?;
    }

    // This removes the folder only if it is empty.
    drop(fs::remove_dir(logs));
    let done = tally.passed() + tally.failed();
    match (ended, tally.failed()) {
        (Ended::Interrupted, _) => bail!("interrupted after {done} of {total} runs"),
        (Ended::Done, 0) => Ok(()),
        (Ended::Done, failed) => bail!("{failed} of {done} runs failed"),
    }
}

/// Checks that `text` is a number of seconds, with or without a fraction.
fn check_seconds(text: &str) -> Result<String, String> {
    match text.parse().map(Duration::try_from_secs_f64) {
        Ok(Ok(_)) => Ok(text.to_owned()),
        _ => Err("expected a number of seconds, such as 10 or 0.5".to_owned()),
    }
}

/// This process's command line, with `oarlock` in place of the program's path.
pub(super) fn command_line() -> String {
    let args = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    std::iter::once("oarlock".to_owned()).chain(args).collect::<Vec<_>>().join(" ")
}

/// A first estimate of a case's duration, from the course's figures.
pub(super) fn expected(case: &Case) -> Duration {
    let seconds = course::test(case.test.short()).map(|test| test.sample.seconds());
    Duration::from_secs_f64(seconds.unwrap_or(EXPECTED_SECONDS))
}
