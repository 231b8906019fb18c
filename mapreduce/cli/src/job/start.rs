//! Starts a job in its workspace, and resumes as much of a stopped job as is still valid.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use oarlock_cli::output;
use oarlock_mapreduce::engine::input::Split;
use oarlock_mapreduce::job::{JobLog, JobOptions, Program, Recipe, Reuse, RunningJob};
use oarlock_rpc::tcp::Secret;

use super::args::JobArgs;
use super::identity::{Identity, StoppedJob};
use super::peers;
use super::workspace::Workspace;

/// A job that is ready to start.
pub(crate) struct PlannedJob {
    /// The input of each map task.
    pub(crate) splits: Vec<Split>,
    /// The program for workers on other machines.
    pub(crate) recipe: Recipe,
    /// The same program for the workers of this process.
    pub(crate) program: Arc<dyn Program>,
    pub(crate) reduces: u32,
    /// `None` if this is the [numbered](StoppedJob::Numbered) job that the workspace holds.
    pub(crate) identity: Option<Identity>,
    /// Called after a failure. Returns whether the map command has to change, which invalidates the
    /// finished map tasks.
    pub(crate) is_map_faulty: Box<dyn Fn() -> bool + Send>,
}

/// Starts `planned`, and listens for workers if `args` say so.
pub(super) fn start(
    args: &JobArgs,
    workspace: &Workspace,
    planned: &PlannedJob,
    secret: Option<Secret>,
) -> anyhow::Result<RunningJob> {
    let mut identity = planned.identity.clone();
    let reuse = if let Some(identity) = &mut identity {
        reusable_tasks(identity, workspace)
    } else {
        announce_reuse("resuming the stopped job", workspace);
        Some(Reuse::AllTasks)
    };
    // Several coordinators would have to agree on a restart, so they resume only the same job.
    let reuse = reuse.filter(|&reuse| reuse == Reuse::AllTasks || !args.has_peers());
    let store_identity = || identity.iter().try_for_each(|it| workspace.store_identity(it));
    if reuse.is_none() {
        workspace.clear()?;
        store_identity()?;
    }

    let mut options = JobOptions::new(workspace.folder());
    options.reduces = planned.reduces;
    options.deadline = Duration::from_secs(args.deadline.into());
    options.workers = args.workers.unwrap_or(options.workers);
    options.secret.clone_from(&secret);
    let splits = planned.splits.clone();
    let recipe = planned.recipe.clone();
    let program = Arc::clone(&planned.program);

    if let Some(address) = args.listen.as_ref().filter(|_| args.has_peers()) {
        let folder = workspace.log().context("several coordinators need --output")?;
        let (log, listener) = peers::open(address, &args.peers, &folder, secret)?;
        let mut job = RunningJob::start(log, splits, recipe, program, &options)?;
        announce(&listener.serve(&mut job)?);
        return Ok(job);
    }

    let mut log = JobLog::alone(workspace.log().as_deref())?;
    // A worker may still be waiting at this address for an earlier job, and has that job's scripts.
    // Deriving the cluster id from the job's identity makes this job reject that worker.
    log.cluster_id = identity.as_ref().map_or(log.cluster_id, Identity::number);

    let mut job = match reuse {
        Some(reuse) => {
            let job = RunningJob::restart(log, splits, recipe, program, &options, reuse)?;
            // Store the new identity only after the log has recorded that the earlier reducer's
            // results are invalid. After a crash in between, they must not be reused.
            store_identity()?;
            job
        }
        None => RunningJob::start(log, splits, recipe, program, &options)
            .context("the job cannot start")?,
    };
    if let Some(address) = &args.listen {
        announce(&job.listen(address).with_context(|| format!("cannot listen on {address}"))?);
    }
    Ok(job)
}

fn announce(address: &str) {
    output::remark(format!("workers can join: oarlock mr worker --join {address}"));
}

/// Decides which finished tasks in `workspace` are valid for the job with `identity`, and tells
/// the user. A phase that is reused keeps the identity that it began with.
fn reusable_tasks(identity: &mut Identity, workspace: &Workspace) -> Option<Reuse> {
    let stopped = match workspace.stopped_job() {
        StoppedJob::None => return None,
        StoppedJob::Numbered(_) => return start_over("the input or the commands have changed"),
        StoppedJob::Known(stopped) => stopped,
    };

    if identity.input != stopped.input {
        return start_over("the input has changed");
    }
    if let Some(change) = identity.map.change_since(&stopped.map) {
        return start_over(&change);
    }
    if (identity.splits, identity.shares_processes) != (stopped.splits, stopped.shares_processes) {
        return start_over("the input is divided differently");
    }
    identity.map = stopped.map;

    if let Some(change) = identity.reduce.change_since(&stopped.reduce) {
        announce_reuse(
            &format!("resuming the stopped job, but running the reduce tasks again: {change}"),
            workspace,
        );
        return Some(Reuse::MapTasks);
    }
    identity.reduce = stopped.reduce;
    announce_reuse("resuming the stopped job", workspace);
    Some(Reuse::AllTasks)
}

/// Prints `message`, and explains how to start over, because a command may have dependencies that the
/// job cannot detect.
fn announce_reuse(message: &str, workspace: &Workspace) {
    output::remark(format!(
        "{message}; finished tasks are reused, so if they would now give other results, remove {} to \
         start over",
        workspace.folder().display()
    ));
}

fn start_over(reason: &str) -> Option<Reuse> {
    output::remark(format!("the stopped job starts over: {reason}"));
    None
}
