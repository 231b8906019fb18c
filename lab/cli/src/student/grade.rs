//! `oarlock lab grade`: runs the `src` of a submission against the suites of this program.

use std::fs;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use oarlock_cli::output;
use oarlock_cli::signals::stop_requests;

use super::{build_crate, files};
use crate::binary::{self, Built};
use crate::choose::Test;
use crate::job::{Case, RunSettings};
use crate::pool::Ended;
use crate::report::{self, Points, Report, points_table};
use crate::run::{jobs_or_cores, run_cases};
use crate::seeds::Seeds;

/// The folder for logs, unless the user names another.
const LOGS: &str = "lab-logs";

/// The wall-clock limit of a graded run is this multiple of its processor time limit. Only a run
/// that is blocked outside the virtual-time scheduler reaches the wall-clock limit.
const REAL_TIME_FACTOR: u32 = 10;

/// Grade a submission: a crate that `oarlock lab new` wrote.
///
/// Only the folder `src` is taken from it. The suites, the manifest and the points are fresh
/// copies. A test earns its share of its part's points if it passes with every seed. The machine's
/// load does not change the grade, except for lab 1, which runs in real time.
///
/// The exit code is 0 whenever a grade was given, even if the submission does not compile. The
/// submission's code runs with your permissions, so grade in a container or under a spare account.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  oarlock lab grade alice                                       all parts
  oarlock lab grade alice --points week3.txt --json alice.json  the parts of that file")]
pub(crate) struct Args {
    /// The folder of the submission.
    dir: PathBuf,
    /// The parts to grade, with a line such as `2A 10` for each [default: those of a new crate].
    #[arg(long, value_name = "FILE")]
    points: Option<PathBuf>,
    /// Run each test with each of these seeds; the range is inclusive.
    #[arg(long, default_value = "1..3", value_name = "FIRST..LAST")]
    seeds: Seeds,
    /// How many tests run at the same time [default: the number of processor cores].
    #[arg(long, value_name = "J")]
    jobs: Option<NonZeroUsize>,
    /// Fail a run after this many seconds of processor time, or ten times as many of real time.
    /// Time in which the run waits for a processor does not count.
    #[arg(long, default_value = "60", value_name = "S")]
    limit: NonZeroU32,
    /// The folder for the logs and the pages of runs that fail [default: lab-logs/NAME-OF-DIR].
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    #[command(flatten)]
    files: report::Files,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let stop_requests = stop_requests()?;
    let points = match &args.points {
        Some(file) => Points::read(file)?,
        None => Points::parse(files::points())?,
    };
    args.files.check()?;

    let scratch = tempfile::tempdir().context("cannot create a temporary folder")?;
    let binary = match build(args, scratch.path())? {
        Built::Binary(binary) => binary,
        Built::CompileErrors(messages) => {
            output::say(format_args!("{messages}{} does not compile", args.dir.display()))?;
            return publish(&Report::does_not_compile(messages, &points), &args.files);
        }
    };
    let all = binary::tests(&binary)?;
    points.check(&all)?;

    let is_graded = |test: &&Test| points.parts().any(|(part, _)| test.part() == Some(part));
    let cases: Vec<_> = all.iter().filter(is_graded).cloned().map(Case::in_memory).collect();
    let cpu_limit = Duration::from_secs(args.limit.get().into());
    let mut settings = RunSettings::for_student(binary, logs(args)?, cpu_limit * REAL_TIME_FACTOR);
    settings.first_seed = Some(args.seeds.first);
    settings.graded_cpu_limit = Some(cpu_limit);

    let rounds = args.seeds.count.get();
    let runs = run_cases(&settings, cases, rounds, jobs_or_cores(args.jobs)?, &stop_requests)?;
    ensure!(runs.ended == Ended::Done, "interrupted, so there is no grade");
    if let Some(warning) = &runs.tally.warning {
        output::remark(warning);
    }
    publish(&Report::new(&runs.tally, rounds, runs.ended, &all, &points), &args.files)
}

fn publish(report: &Report, files: &report::Files) -> anyhow::Result<()> {
    files.write(report)?;
    Ok(output::write(points_table(report).as_bytes())?)
}

/// The folder for this submission's logs. Each submission needs its own folder, because the HTML
/// page of a run is named only after the test and the seed.
fn logs(args: &Args) -> anyhow::Result<PathBuf> {
    if let Some(logs) = &args.logs {
        return Ok(logs.clone());
    }
    Ok(Path::new(LOGS).join(args.dir.canonicalize()?.file_name().unwrap_or_default()))
}

/// Builds the `src` of the submission, and puts the test binary into `scratch`.
fn build(args: &Args, scratch: &Path) -> anyhow::Result<Built> {
    let shown = args.dir.display();
    ensure!(args.dir.is_dir(), "there is no folder {shown}; name the folder of a submission");

    let sources = args.dir.join("src");
    let is_plain = |path: &Path| path.exists() && !path.is_symlink();
    if !is_plain(&sources) || !is_plain(&sources.join("lib.rs")) {
        ensure!(
            !args.dir.join("lib.rs").exists(),
            "{shown} is a folder `src`; name the one above it"
        );
        return Ok(Built::CompileErrors(
            "error: the submission has no file src/lib.rs\n".to_owned(),
        ));
    }
    output::remark(format_args!("building {shown}"));
    build_crate::build(args.logs.as_deref().unwrap_or(Path::new(LOGS)), scratch, |folder| {
        copy(&sources, folder).with_context(|| format!("the sources in {shown} cannot be copied"))
    })
}

/// Copies a file, or a folder with all that it holds. Links and special files are left out.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    let kind = match from.symlink_metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata?.file_type(),
    };
    if kind.is_file() {
        fs::write(to, fs::read(from)?)?;
    } else if kind.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy(&entry.path(), &to.join(entry.file_name()))?;
        }
    } else {
        output::remark(format_args!("{} is left out: it is not a regular file", from.display()));
    }
    Ok(())
}
