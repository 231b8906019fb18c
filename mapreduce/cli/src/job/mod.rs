//! Runs a job of `mr run` or `mr index`, from listing its input to publishing its output.
//!
//! - `args`: the options; `input`: the files, and their division into tasks.
//! - `workspace`: the job's folder; `identity`: whether a stopped job may resume.
//! - `start`: starts the coordinator; `peers`: a job with several coordinators.
//! - `report`: progress and counters.
//!
//! The main thread only waits, so that Ctrl-C always stops the job. Every step that may block, on
//! standard input or standard output for example, runs on another thread.

mod args;
mod identity;
mod input;
mod peers;
mod report;
mod start;
mod workspace;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use crossbeam_channel::{Receiver, bounded, select};
use oarlock_mapreduce::job::{JobError, JobState, Output, RunningJob, bars};
use oarlock_mapreduce::timeline;
use oarlock_sync::threads::Thread;

use super::inputs;
pub(super) use args::JobArgs;
pub(super) use identity::{Identity, Phase, StoppedJob, hash_splits};
pub(super) use input::JobInput;
use oarlock_cli::progress::{ProgressReporter, Stream};
use oarlock_cli::secret::read_secret;
use oarlock_cli::{open_files, output, signals};
pub(super) use start::PlannedJob;
use workspace::Workspace;

/// The number of open files to allow for in a job's process. A reduce task merges up to this many files at a time.
pub(super) const OPEN_FILES: usize = 256;

/// The interval for updating the progress line and checking for a stop request.
const TICK: Duration = Duration::from_millis(100);

/// Runs a job to completion. The callback `plan` decides which tasks to run. It receives the input, and the stopped job
/// that an earlier run may have left in the workspace.
pub(super) fn run(
    args: &JobArgs,
    plan: impl FnOnce(&JobInput, &StoppedJob) -> anyhow::Result<PlannedJob> + Send + 'static,
) -> anyhow::Result<()> {
    ensure!(
        args.has_local_workers() || args.accepts_remote_workers(),
        "with --workers 0, workers on other machines must run the tasks: add --listen HOST:PORT"
    );
    if let Some(path) = &args.timeline {
        inputs::check_timeline(path)?;
    }
    open_files::make_room_for(OPEN_FILES);

    let stop_requests = signals::stop_requests().context("cannot install the signal handlers")?;
    let workspace = Arc::new(Workspace::new(args.output.as_deref(), args.force)?);
    let runner = JobRunner { args, workspace, stop_requests };

    let result = runner.run(plan);
    if !runner.workspace.is_resumable() {
        runner.workspace.remove();
    }
    result
}

struct JobRunner<'a> {
    args: &'a JobArgs,
    workspace: Arc<Workspace>,
    stop_requests: Receiver<()>,
}

impl JobRunner<'_> {
    fn run(
        &self,
        plan: impl FnOnce(&JobInput, &StoppedJob) -> anyhow::Result<PlannedJob> + Send + 'static,
    ) -> anyhow::Result<()> {
        let secret = self.args.secret_file.as_deref().map(read_secret).transpose()?;

        let args = self.args.clone();
        let planned = self.until_stopped(move |workspace| {
            let outputs =
                [args.output.as_deref(), args.timeline.as_deref(), Some(workspace.folder())];
            let outputs: Vec<_> = outputs.into_iter().flatten().collect();
            let files = inputs::list(&args.files, &outputs)?;
            ensure!(!files.is_empty(), inputs::no_files_in(&args.files));

            let input = JobInput::new(files, &workspace.copies(), args.task_bytes)?;
            plan(&input, &workspace.stopped_job())
        })??;

        let job = start::start(self.args, &self.workspace, &planned, secret)?;
        let state = job.progress().clone();
        let job = self.show_progress(job)?;
        let end = self.until_stopped(move |_| job.wait())?;

        // If the timeline cannot be written, publish the output first, and return the error
        // afterwards.

        let drawn = self
            .args
            .timeline
            .iter()
            .try_for_each(|path| self.write_timeline(path, &state, &planned));

        match end {
            Ok(Output::Here(files)) => {
                self.until_stopped(move |workspace| workspace.publish(&files))??;
            }
            Ok(Output::At(address)) => {
                self.workspace.remove();
                output::remark(format!("the coordinator at {address} has the output"));
            }
            Err(error) => return Err(self.after_failure(error, &state, &planned)),
        }
        report::print_counters(&state.counters());
        drawn
    }

    /// Runs `step` on another thread, and waits until it returns or the user stops the job.
    fn until_stopped<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Workspace) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let workspace = Arc::clone(&self.workspace);
        let (sender, result) = bounded(1);
        let body = move || {
            let value = step(&workspace);
            // Release the workspace before sending the result, so that the main thread holds the last reference. A
            // temporary workspace is then removed on the main thread, before the program exits.
            drop(workspace);
            let _ = sender.send(value);
        };
        let thread = Thread::optional("job-step");
        thread.spawn_detached(body).context("cannot start a thread")?;

        select! {
            recv(result) -> value => value.context("the job panicked; see the message above"),
            recv(self.stop_requests) -> _ => Err(self.stopped()),
        }
    }

    /// Shows the job's progress until it has ended. Abandons it if the user stops it.
    fn show_progress(&self, job: RunningJob) -> anyhow::Result<RunningJob> {
        let state = job.progress().clone();
        let progress = ProgressReporter::new(Stream::Stderr);
        loop {
            let end = state.wait_for(Some(Instant::now() + TICK), |job| job.end().map(drop));
            if end.is_some() || state.stopped().is_some() {
                progress.erase();
                return Ok(job);
            }
            if self.stop_requests.try_recv().is_ok() {
                progress.erase();
                job.abandon();
                return Err(self.stopped());
            }
            state.look(|job| {
                job.map(|job| progress.update(|| report::progress_line(job, &progress)))
            });
        }
    }

    fn stopped(&self) -> anyhow::Error {
        if self.workspace.is_resumable() {
            anyhow!("stopped; run the same command again to resume the job")
        } else {
            anyhow!("stopped")
        }
    }

    fn write_timeline(
        &self,
        path: &Path,
        state: &JobState,
        planned: &PlannedJob,
    ) -> anyhow::Result<()> {
        let title = format!("oarlock mr, {}", self.args.files[0].display());
        let page = timeline::page(&title, &bars(state, &planned.splits));
        fs::write(path, page).with_context(|| path.display().to_string())
    }

    /// Cleans up after a job has failed, and returns the error to report. If the finished map tasks can be reused by
    /// another run, the workspace is kept, and the error says so.
    fn after_failure(
        &self,
        error: JobError,
        state: &JobState,
        planned: &PlannedJob,
    ) -> anyhow::Error {
        if !matches!(error, JobError::Failed { .. }) {
            return error.into();
        }
        let maps_done = state.look(|job| job.map_or(0, |job| report::count_done(job.maps())));
        if maps_done == 0 || (planned.is_map_faulty)() || self.args.has_peers() {
            self.workspace.remove();
            return error.into();
        }
        if !self.workspace.is_resumable() {
            return anyhow!("{error}\nwith --output, the finished map tasks would have been kept");
        }

        anyhow!(
            "{error}\nthe finished map tasks ({maps_done} of {}) are kept in {}: the job resumes when \
             it is run again, also with another reduce command",
            planned.splits.len(),
            self.workspace.folder().display()
        )
    }
}
