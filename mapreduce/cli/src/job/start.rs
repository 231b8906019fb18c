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
    /// The job's identity, to be stored in the workspace. `None` when resuming a job whose identity
    /// is already stored as [a number](StoppedJob::Numbered).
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
    // Reusing only the map tasks means restarting the job with a new reduce command, and several coordinators would
    // have to agree on that. With peers, a job is therefore resumed only if nothing has changed.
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
    // A worker of an earlier job may still be trying to reconnect to this address, and would run that job's scripts.
    // Deriving the cluster id from this job's identity makes the coordinator reject such a worker.
    log.cluster_id = identity.as_ref().map_or(log.cluster_id, Identity::number);

    let mut job = match reuse {
        Some(reuse) => {
            let job = RunningJob::restart(log, splits, recipe, program, &options, reuse)?;
            // Store the new identity only now that `restart` has logged that the old reduce results are invalid. In the
            // opposite order, a crash between the two steps would let the next run reuse those results for the new
            // reduce command.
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

/// Compares the new job's `identity` with that of the stopped job in `workspace`, to decide which finished tasks can be
/// reused. Tells the user the outcome. Returns `None` if the job must start from scratch.
///
/// For each phase (map or reduce) that is reused, `identity` is updated to the hashes that the stopped job stored.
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

/// Prints `message`, which says that finished tasks are reused, and explains how to start over instead. The user may
/// need that, because a command can depend on things whose changes the job cannot detect.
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
