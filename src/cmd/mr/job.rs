//! The course of a job: input, coordinator, workers, output.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use crossbeam_channel::Receiver;
use oarlock_mapreduce::engine::input::{self, InputFile, Packing, Split};
use oarlock_mapreduce::job::rules::{Job, Task};
use oarlock_mapreduce::job::{
    JobError, JobLog, JobOptions, Output, Program, Recipe, RunningJob, bars,
};
use oarlock_mapreduce::timeline;

use super::peers;
use super::workspace::Workspace;
use crate::cmd::shared::member::check_address;
use crate::cmd::shared::process::{open_files, output, signals};
use crate::cmd::shared::progress::{ProgressReporter, Stream, clock};
use crate::cmd::shared::secret::read_secret;

/// The text of one map task, unless there are fewer of these than [`TASKS_MIN`].
const TASK_BYTES: RangeInclusive<u64> = 1 << 20..=16 << 20;
const TASKS_MIN: u64 = 32;
/// Each map task has a file for each reduce task.
const TASKS_MAX: u64 = 10_000;
/// How often the time is shown, and requests to stop are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What all jobs have in common.
#[derive(clap::Args)]
pub(super) struct JobArgs {
    /// What to read. A folder stands for its files, `-` for standard input. Files packed by gzip or zstd are unpacked.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write the output into this folder, which appears when all of it is there. The same command goes on where an earlier one was
    /// stopped. By default the output goes to standard output.
    #[arg(long, short, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Replace the output of an earlier job.
    #[arg(long, requires = "output")]
    force: bool,
    /// How much text a map task gets, in whole lines; packed files are not cut. A command that takes long for each line wants small
    /// tasks, perhaps of 1 byte, which is a line each; there are at most 10,000 [default: 1 to 16 MiB].
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    task_bytes: Option<u64>,
    /// How many tasks run at the same time on this machine [default: the number of processor cores].
    #[arg(long, value_name = "N")]
    workers: Option<usize>,
    /// Once a task has run for so many seconds, and twice as long as the others, a worker with nothing else to do begins it, too.
    #[arg(long, value_name = "S", default_value_t = 10)]
    deadline: u32,
    /// Write a picture of which worker did what when: a page for a browser.
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
    /// Let workers on other machines help, which reach this one by this address: `oarlock mr worker --join HOST:PORT`.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    listen: Option<String>,
    /// Another machine where the same command runs with its own --listen. Give two: the job goes on when any of the three is lost. The
    /// one that leads in the end has the output.
    #[arg(long = "peer", value_name = "HOST:PORT", value_parser = check_address, requires_all = ["listen", "output"])]
    peers: Vec<String>,
    /// A file whose first line is a secret: 64 hexadecimal digits, as `openssl rand -hex 32` writes them. Workers need the same, and
    /// all that is sent is encrypted.
    #[arg(long, value_name = "FILE", requires = "listen")]
    secret_file: Option<PathBuf>,
}

impl JobArgs {
    /// Whether workers on other machines may come.
    pub(super) fn has_helpers(&self) -> bool {
        self.listen.is_some()
    }
}

/// What a job does with its input.
pub(super) struct Work {
    pub(super) recipe: Recipe,
    pub(super) program: Arc<dyn Program>,
    pub(super) reduces: u32,
}

pub(super) fn run(args: &JobArgs, work: Work) -> anyhow::Result<()> {
    let requests = signals::stop_requests().context("cannot listen for signals")?;
    open_files::make_room_for(256);
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let workspace = Workspace::new(args.output.as_deref(), args.force)?;
    let files = input::expand(&args.files)?;
    ensure!(!files.is_empty(), "there are no files in {}", args.files[0].display());
    let id = identity(&files, &work, args.task_bytes);
    let mut options = JobOptions::new(workspace.folder());
    options.reduces = work.reduces;
    options.deadline = Duration::from_secs(args.deadline.into());
    options.secret.clone_from(&secret);
    options.workers = args.workers.unwrap_or(options.workers);
    ensure!(
        options.workers > 0 || args.has_helpers(),
        "without workers here, others must help: add --listen HOST:PORT"
    );
    let log = workspace.log(id)?;
    let splits = splits(files, workspace.folder(), args.task_bytes)?;
    let (log, others) = match &args.listen {
        Some(listen) if !args.peers.is_empty() => {
            let log = log.context("several coordinators need --output")?;
            let (log, listener) = peers::open(listen, &args.peers, &log, secret)?;
            (log, Some(listener))
        }
        _ => (JobLog::alone(log.as_deref())?, None),
    };
    let mut job = RunningJob::start(log, splits, work.recipe, work.program, &options)?;
    if let Some(address) = &args.listen {
        let address = match others {
            Some(listener) => listener.serve(&mut job)?,
            None => job.listen(address).with_context(|| format!("cannot listen on {address}"))?,
        };
        output::remark(format!("workers can join: oarlock mr worker --join {address}"));
    }
    finish(args, workspace, job, &requests)
}

/// How far the job is. Only a terminal shows the time, so that a file gets no line without news.
fn progress_line(job: &Job, progress: &ProgressReporter) -> String {
    let done_of_all = |tasks: &[Task]| {
        let done = tasks.iter().filter(|task| task.done().is_some()).count();
        format!("{done} of {}", tasks.len())
    };
    let maps = done_of_all(job.maps());
    let reduces = done_of_all(job.reduces());

    let processes = job.processes().values();
    let helpers = processes.filter(|process| process.address.is_some() && !process.is_gone);
    let helpers = match helpers.count() {
        0 => String::new(),
        1 => ", 1 other process helps".to_owned(),
        count => format!(", {count} other processes help"),
    };

    let line = format!("{maps} map tasks done, {reduces} reduce tasks{helpers}");
    if progress.is_terminal() { format!("{line}, {}", clock(progress.elapsed())) } else { line }
}

/// Waits for the job, and hands its output over.
fn finish(
    args: &JobArgs,
    workspace: Workspace,
    job: RunningJob,
    requests: &Receiver<()>,
) -> anyhow::Result<()> {
    let state = job.progress().clone();
    let progress = ProgressReporter::new(Stream::Stderr);
    let has_ended = || state.look(|job| job.is_some_and(|job| job.end().is_some()));
    while !has_ended() && state.stopped().is_none() {
        if requests.try_recv().is_ok() {
            progress.erase();
            job.abandon();
            if args.output.is_some() {
                bail!("stopped; the same command goes on from here");
            }
            bail!("stopped");
        }
        state.wait_for(Some(Instant::now() + LOOK_EVERY), |job| job.end().map(drop));
        state.look(|job| job.map(|job| progress.update(|| progress_line(job, &progress))));
    }
    let ended = job.wait();
    progress.erase();
    if let Some(path) = &args.timeline {
        let title = format!("oarlock mr, {}", args.files[0].display());
        let page = state.look(|job| timeline::page(&title, &job.map(bars).unwrap_or_default()));
        fs::write(path, page).with_context(|| path.display().to_string())?;
    }
    match ended {
        Ok(Output::Here(files)) => workspace.publish(&files),
        Ok(Output::At(address)) => {
            workspace.remove();
            output::remark(format!("the coordinator at {address} has the output"));
            Ok(())
        }
        Err(error) => {
            if matches!(error, JobError::Failed { .. }) {
                workspace.remove();
            }
            Err(error.into())
        }
    }
}

/// Cuts the input into the work of map tasks. What can be read only once is copied before.
fn splits(
    mut files: Vec<InputFile>,
    folder: &Path,
    task_bytes: Option<u64>,
) -> anyhow::Result<Vec<Split>> {
    for (nth, file) in files.iter_mut().enumerate().filter(|(_, file)| file.bytes.is_none()) {
        let shown = file.path.display().to_string();
        let copy = folder.join(format!("input-{nth}"));
        let mut to = File::create(&copy)?;
        let bytes = if file.path == Path::new(input::STANDARD_INPUT) {
            io::copy(&mut io::stdin().lock(), &mut to)
        } else {
            File::open(&file.path).and_then(|mut from| io::copy(&mut from, &mut to))
        };
        let bytes = bytes.context(shown)?;
        let mut start = [0; 4];
        let read = io::Read::read(&mut File::open(&copy)?, &mut start)?;
        *file = InputFile { path: copy, bytes: Some(bytes), packing: Packing::of(&start[..read]) };
    }
    let all: u64 = files.iter().filter_map(|file| file.bytes).sum();
    let usual = (all / TASKS_MIN).clamp(*TASK_BYTES.start(), *TASK_BYTES.end());
    let least = all / TASKS_MAX;
    Ok(input::plan(&files, task_bytes.unwrap_or(usual).max(least))?)
}

/// Tells a job from others: its files as they are now, and what is done with them.
fn identity(files: &[InputFile], work: &Work, task_bytes: Option<u64>) -> u64 {
    let mut hasher = DefaultHasher::new();
    env!("CARGO_PKG_VERSION").hash(&mut hasher);
    work.recipe.hash(&mut hasher);
    (work.reduces, task_bytes).hash(&mut hasher);
    for file in files {
        file.path.hash(&mut hasher);
        let changed = fs::metadata(&file.path).map(|m| (m.len(), m.mtime(), m.mtime_nsec())).ok();
        changed.hash(&mut hasher);
        if file.bytes.is_none() && changed.is_none_or(|(len, ..)| len > 0) {
            // A pipe or standard input: what comes now may be anything.
            std::time::SystemTime::now().hash(&mut hasher);
        }
    }
    hasher.finish()
}
