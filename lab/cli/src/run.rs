//! `oarlock lab run`: builds the lab suites, runs the selected tests, and reports the results.

use std::fs;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use crossbeam_channel::Receiver;
use oarlock_cli::output;
use oarlock_cli::progress::{ProgressReporter, Stream};
use oarlock_cli::signals::stop_requests;

use super::choose::{Test, choose};
use super::job::{Case, Persister, RunSettings};
use super::page::{Provenance, page, write_part};
use super::pool::{Ended, run_all};
use super::report::{self, Points, Report, check_folder_of, points_table};
use super::schedule::Schedule;
use super::seeds::{Seeds, one_seed};
use super::student::files::current_crate;
use super::summary::{Repetition, failure_message, show_progress, summary};
use super::tally::Tally;
use super::{binary, course};

/// The estimated duration of a test for which the course has no figure.
const EXPECTED_SECONDS: f64 = 10.0;

/// Run tests of the lab suites, repeatedly and in parallel.
///
/// Run this in a crate that `oarlock lab new` wrote, or in a checkout of Oarlock.
///
/// Each run of a test is a process of its own. Only the logs of failed runs are kept. Every test
/// runs once before any runs twice. Ctrl-C stops the runs and prints the results so far.
///
/// The table shows the shortest, median and longest time of each test; in a student's crate that is
/// virtual time. `on` is the storage, and `undecided` counts the runs whose linearizability check
/// ran out of time. The other columns are medians; `-` means not measured.
///
/// Environment variables that no option sets are passed on to the tests.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  oarlock lab run 2A                             each test of part 2A once
  oarlock lab run 2C --times 100 --jobs 4        part 2C a hundred times, four tests at a time
  oarlock lab run 2B --seeds 1..100              each test of 2B with each of these seeds
  oarlock lab run all --points points.txt        everything, and the points that it earns
  oarlock lab run figure_8 --trace VOTE,LEAD     tests whose names contain figure_8, with a trace
  oarlock lab run all --persister both           everything, on disk and in memory
  oarlock lab run all --table results.md         everything, compared with the course's figures
  oarlock lab run 2B --mistake NAME --times 5    check whether 2B detects a planted bug")]
pub(crate) struct Args {
    /// The tests to run: parts such as 2A or 3b, `all`, or substrings of test names (ours, or those
    /// of the course's Go tests).
    #[arg(required = true, value_name = "PART|TEST")]
    patterns: Vec<String>,
    /// How often to run each test.
    #[arg(long, default_value = "1", value_name = "N")]
    times: NonZeroU32,
    /// How many tests run at the same time [default: the number of processor cores].
    #[arg(long, value_name = "J")]
    jobs: Option<NonZeroUsize>,
    /// The storage for the servers' durable state [default: disk; a student's crate has only memory].
    #[arg(long, value_enum)]
    persister: Option<Persisters>,
    /// The seed of every run's random choices [default: a fresh one for each run].
    #[arg(long, value_name = "S", value_parser = one_seed)]
    seed: Option<u64>,
    /// Run each test with each of these seeds; the range is inclusive.
    #[arg(long, value_name = "FIRST..LAST", conflicts_with_all = ["seed", "times"])]
    seeds: Option<Seeds>,
    /// Topics to trace into the logs: `VOTE,LEAD`, or `all`.
    #[arg(long, value_name = "TOPICS")]
    trace: Option<String>,
    /// The Raft implementation for the tests of 2A to 2D: `oarlock` or `toy`. Only in a checkout.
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
    /// Award points according to this file, which has a line such as `2A 10` for each part.
    #[arg(long, value_name = "FILE")]
    points: Option<PathBuf>,
    #[command(flatten)]
    files: report::Files,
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
    /// Checks the arguments as far as possible without a build, so that a wrong one fails now and
    /// not after hours of runs.
    fn check(&self, is_student: bool) -> anyhow::Result<()> {
        let on_disk = matches!(self.persister, Some(Persisters::Disk | Persisters::Both));
        let checkout_only = [
            ("--raft", self.raft.is_some()),
            ("--mistake", self.mistake.is_some()),
            ("--persister", on_disk),
        ];
        for (flag, is_given) in checkout_only {
            ensure!(
                !(is_student && is_given),
                "this crate's tests run on your own code, in memory; leave out {flag}"
            );
        }

        self.table.iter().try_for_each(|table| check_folder_of(table, "page"))?;
        self.files.check()
    }

    /// If `--raft` selects another implementation, fails for a selected test that ignores the flag.
    /// Such a test would run on Oarlock's Raft, and its success would be misleading.
    fn check_raft_is_used(&self, tests: &[Test]) -> anyhow::Result<()> {
        let raft = self.raft.clone().or_else(|| std::env::var("OARLOCK_RAFT").ok());
        let Some(raft) = raft.filter(|raft| raft != "oarlock") else { return Ok(()) };
        let Some(test) = tests.iter().find(|test| !test.is_raft()) else { return Ok(()) };
        bail!(
            "{} does not use the Raft {raft:?}; only 2A to 2D do. To test a service on your own \
             Raft, use a crate that `oarlock lab new` writes",
            test.short()
        )
    }

    fn settings(&self, binary: PathBuf, is_student: bool) -> RunSettings {
        let make = if is_student { RunSettings::for_student } else { RunSettings::new };
        let limit = Duration::from_secs(self.limit.get().into());
        let mut settings = make(binary, self.logs.clone(), limit);
        settings.variables.extend(self.variables());
        settings.fail_fast = self.fail_fast;
        settings.first_seed = self.seeds.map(|seeds| seeds.first);
        settings
    }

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

    /// Collects the flags and environment variables that a user must add to reproduce a failed run.
    fn repetition(&self) -> Repetition {
        let named = [
            ("raft", self.raft.as_ref()),
            ("mistake", self.mistake.as_ref()),
            ("check-seconds", self.check_seconds.as_ref()),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let options = named.map(|(name, value)| format!(" --{name} {value}"));
        let options = options.chain(self.strict.then(|| " --strict".to_owned())).collect();

        // A seed gives another run on the other clock.
        let variables = match std::env::var("OARLOCK_TIME").as_deref() {
            Ok(time @ ("virtual" | "real")) => format!("OARLOCK_TIME={time} "),
            _ => String::new(),
        };
        Repetition { variables, options }
    }

    fn cases(&self, tests: &[Test], is_student: bool) -> Vec<Case> {
        let usual = if is_student { Persisters::Memory } else { Persisters::Disk };
        let persisters = self.persister.unwrap_or(usual).each();
        let on_each = |test: &Test| {
            let test = test.clone();
            persisters.iter().map(move |&persister| Case {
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
    let is_student = args.binary.is_none() && current_crate().is_some();
    args.check(is_student)?;
    let points = args.points.as_deref().map(Points::read).transpose()?.unwrap_or_default();

    let suites = binary::given_or_built(args.binary.as_deref(), args.mistake.is_some())?;
    let all = binary::tests(&suites.binary)?;
    points.check(&all)?;
    let tests = choose(&all, &args.patterns)?;
    args.check_raft_is_used(&tests)?;

    let jobs = jobs_or_cores(args.jobs)?;
    let rounds = args.seeds.map_or(args.times, |seeds| seeds.count).get();
    let mut settings = args.settings(suites.binary, is_student);
    settings.variables.extend(suites.variables);
    let cases = args.cases(&tests, is_student);
    let total = rounds.saturating_mul(cases.len() as u32);
    let Runs { tally, ended, elapsed } = run_cases(&settings, cases, rounds, jobs, &stop_requests)?;

    let report = Report::new(&tally, rounds, ended, &all, &points);
    args.files.write(&report)?;
    let summary = summary(&tally, elapsed, &args.repetition()) + &points_table(&report);
    output::write(summary.as_bytes())?;
    if let Some(table) = args.table.as_ref().filter(|_| ended == Ended::Done) {
        let cores = thread::available_parallelism()?.get();
        let command = command_line();
        let page = page(&tally, &Provenance { command, jobs: jobs.get(), cores, elapsed });
        write_part(table, "lab run", &page)?;
    }

    let done = tally.runs();
    match (ended, tally.failed()) {
        (Ended::Interrupted, _) => bail!("interrupted after {done} of {total} runs"),
        (Ended::Done, 0) => Ok(()),
        (Ended::Done, failed) => bail!("{failed} of {done} runs failed"),
    }
}

/// What [`run_cases`] has found.
pub(super) struct Runs {
    pub(super) tally: Tally,
    pub(super) ended: Ended,
    pub(super) elapsed: Duration,
}

/// Runs each case `rounds` times, and prints the progress and each failure.
pub(super) fn run_cases(
    settings: &RunSettings,
    cases: Vec<Case>,
    rounds: u32,
    jobs: NonZeroUsize,
    stop_requests: &Receiver<()>,
) -> anyhow::Result<Runs> {
    let logs = &settings.logs;
    fs::create_dir_all(logs).with_context(|| format!("{} cannot be created", logs.display()))?;
    let schedule = Schedule::new(cases.iter().map(expected).collect(), rounds);

    let total = rounds.saturating_mul(cases.len() as u32);
    let progress = ProgressReporter::new(Stream::Stdout);
    let mut tally = Tally::new(cases.clone());
    let ended = run_all(settings, &cases, &schedule, jobs, stop_requests, |next, run| {
        tally.add(next, run);
        if let Some(message) = failure_message(&cases[next.case], next.round, run) {
            progress.print(&message);
        }
        show_progress(&progress, &tally, total);
    })?;
    progress.erase();

    // This removes the folder only if it is empty.
    drop(fs::remove_dir(logs));
    Ok(Runs { tally, ended, elapsed: progress.elapsed() })
}

pub(super) fn jobs_or_cores(jobs: Option<NonZeroUsize>) -> std::io::Result<NonZeroUsize> {
    jobs.map_or_else(thread::available_parallelism, Ok)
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
