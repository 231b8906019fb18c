//! `oarlock restore --follow`: runs a standby, which keeps replaying the archived log and shows its lag. When the
//! standby is promoted, the replay ends, and the data becomes the first node of a new cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oarlock::storage::inspect::Scratch;
use oarlock_backup as backup;
use oarlock_backup::bucket::Bucket;
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::restore::{
    IDLE_MAX, Moment, Observer as _, Progress, Sources, Standby, Status,
};
use oarlock_cli::output::remark;
use oarlock_sync::threads::Thread;

use super::promote::Trigger;
use crate::cmd::backup::observer::TerminalObserver;

/// How often the archive is polled. Each poll costs one request per group.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often to look for a newer backup while the archived log is not growing. `BLOCKED_INTERVAL` applies instead while
/// the replay is blocked.
const BACKUPS_INTERVAL: Duration = Duration::from_secs(120);
const BLOCKED_INTERVAL: Duration = Duration::from_secs(10);

/// If the standby lags by more than this, the archived log is considered to have stopped growing. That means that the
/// source cluster is idle, or that another cluster has replaced it.
const STILL_AFTER: Duration = Duration::from_secs(30);

/// How long a starting standby waits before it tries an unavailable source again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How often a starting standby repeats its warning about an unavailable source.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Lists the backups and archives again.
pub(super) type Find = Arc<dyn Fn() -> Result<Sources, backup::Error> + Send + Sync>;

/// Repeats `attempt` for as long as one of the `buckets` has an outage, as it may after a reboot. Waiting would not fix
/// any other failure, such as a wrong key, so that is returned.
pub(super) fn wait_for_source<T>(
    buckets: &[Bucket],
    mut attempt: impl FnMut() -> Result<T, backup::Error>,
) -> Result<T, backup::Error> {
    let mut warned_at: Option<Instant> = None;
    let mut is_last_attempt = false;
    loop {
        match attempt() {
            Err(backup::Error::Unavailable(why)) if buckets.iter().any(Bucket::has_outage) => {
                is_last_attempt = false;
                if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                    remark(format_args!("warning: the standby is waiting for its source: {why}"));
                    warned_at = Some(Instant::now());
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            // An outage may have ended between the attempt and the check.
            Err(backup::Error::Unavailable(_)) if !is_last_attempt => is_last_attempt = true,
            result => return result,
        }
    }
}

/// Replays the archived log from `sources` as it grows, until the standby is promoted.
///
/// Returns the standby, which has replayed everything that the archive held when the promotion was requested. If writes
/// may be missing from it, the last result explains why. Any request after the first is ignored.
pub(super) fn follow(
    sources: Sources,
    buckets: &[Bucket],
    find: &Find,
    status: &Status,
    staging: &Incomplete,
    scratch: &Arc<Scratch>,
) -> anyhow::Result<(Standby, Trigger, Option<String>)> {
    let observer = TerminalObserver::new();
    let neighbours = sources.neighbours.clone();
    let mut listed = Some(sources);
    let mut standby = wait_for_source(buckets, || {
        let sources = listed.take().map_or_else(&**find, Ok)?;
        Standby::begin(sources, Arc::clone(scratch), &observer)
    })?;
    let trigger = Trigger::listen(staging).context("cannot listen for a promotion")?;
    status.record(&standby.progress());
    observer.0.erase();
    remark(format_args!(
        "{}. `oarlock promote`, Ctrl-C or SIGTERM promotes the standby and writes the directory",
        describe(&standby.progress(), status)
    ));

    let mut polled_at = Instant::now();
    let mut backups_seen_at = Instant::now();
    let mut renewal: Option<Thread<Option<Standby>>> = None;
    let mut obstacle = None;
    let mut staleness = None;
    while !trigger.wait_until(polled_at + POLL_INTERVAL) {
        if let Some(thread) = renewal.take_if(|thread| thread.is_finished()) {
            backups_seen_at = Instant::now();
            if let Ok(Some(renewed)) = thread.join() {
                observer.0.print(
                    "restarting from a newer backup, because the archived log does not reach it",
                );
                standby = renewed;
            }
        }

        polled_at = Instant::now();
        standby.catch_up()?;
        let progress = standby.progress();
        status.record(&progress);
        observer.0.update(|| describe(&progress, status));
        let resumed = "replay of the archived log has resumed";
        report_change(&observer, &mut obstacle, progress.obstacle, resumed);
        report_change(
            &observer,
            &mut staleness,
            status.staleness(),
            "the standby is current again",
        );

        let is_still = progress.complete_until.is_none() || status.lag() > Some(STILL_AFTER);
        let waited = backups_seen_at.elapsed();
        let is_due = (obstacle.is_some() && waited >= BLOCKED_INTERVAL)
            || (is_still && waited >= BACKUPS_INTERVAL);
        if is_due && renewal.is_none() {
            let after = standby.overtaken_after(IDLE_MAX);
            renewal = renew(after, neighbours.clone(), Arc::clone(find), Arc::clone(scratch)).ok();
        }
    }

    // Poll the archive one last time, unless the previous poll was slow and failed. In that case the bucket is probably
    // down, and another attempt would only delay the promotion.
    observer.0.print("ending");
    if obstacle.is_none() || polled_at.elapsed() < 2 * POLL_INTERVAL {
        standby.catch_up()?;
    }
    status.record(&standby.progress());
    let doubt = doubt_about(&standby, find, &neighbours);
    Ok((standby, trigger, doubt))
}

/// Warns when a problem appears, and prints `resolved` when it disappears. `known` is the previous state.
fn report_change(
    observer: &TerminalObserver,
    known: &mut Option<String>,
    current: Option<String>,
    resolved: &str,
) {
    match (current.as_deref(), known.is_some()) {
        (Some(problem), false) => observer.warn(problem),
        (None, true) => observer.0.print(resolved),
        _ => {}
    }
    *known = current;
}

/// Explains why the source may have writes, or may have lost writes, that `standby` lacks.
fn doubt_about(standby: &Standby, find: &Find, neighbours: &BTreeSet<u64>) -> Option<String> {
    let Progress { obstacle, waiting, .. } = standby.progress();
    let doubt = obstacle.or(waiting).or_else(|| match find() {
        Ok(sources) if sources.newest() > standby.overtaken_after(IDLE_MAX) => Some(
            "the source has a newer backup, which the archived log does not reach. Restore that backup, unless it only \
             looks newer because the source cluster's clock was set back".to_owned(),
        ),
        Ok(sources) => successor_in(&sources, neighbours),
        Err(error) => Some(format!("the backups cannot be listed: {error}")),
    });
    doubt.or_else(|| Some(standby.check_heads().err()?.to_string()))
}

/// Returns a warning if a new cluster has started to write backups to the standby's source. `neighbours` holds the ids
/// of the other clusters that were there when the standby started. A restore creates a cluster with a new id, so the
/// newcomer may have replaced the cluster that this standby follows. It may also have been started empty by mistake,
/// so the warning recommends neither cluster.
fn successor_in(sources: &Sources, neighbours: &BTreeSet<u64>) -> Option<String> {
    let id = sources.neighbours.difference(neighbours).next()?;
    Some(format!(
        "this standby has the data of {}, and the new {} has written to the same source. The new cluster may have \
         been restored from the old one, or started empty by mistake, so its newer backups do not show that it has \
         the data. Compare the two clusters' keys before you discard either; --cluster-id selects a cluster",
        sources.describe_cluster(sources.cluster_id),
        sources.describe_cluster(*id)
    ))
}

/// Starts a thread that builds a replacement standby, if there is a backup newer than `after`. A promotion does not
/// wait for this thread.
fn renew(
    after: Option<Moment>,
    neighbours: BTreeSet<u64>,
    find: Find,
    scratch: Arc<Scratch>,
) -> std::io::Result<Thread<Option<Standby>>> {
    let thread = Thread::optional("standby-renewal").spawn(move || {
        // Ignore the error: a failing bucket is already reported as the standby's `obstacle`.
        let sources = find().ok()?;
        let observer = TerminalObserver::new();
        if let Some(successor) = successor_in(&sources, &neighbours) {
            observer.warn(&successor);
        }
        if sources.newest() <= after {
            return None;
        }
        Standby::begin(sources, scratch, &observer)
            .inspect_err(|error| observer.warn(&error.to_string()))
            .ok()
    });
    thread.map(Thread::detached_on_drop)
}

fn describe(progress: &Progress, status: &Status) -> String {
    let age = progress
        .complete_until
        .and(status.lag())
        .map_or_else(String::new, |lag| format!(", as of {:.1} s ago", lag.as_secs_f64()));
    let state = if progress.obstacle.is_some() {
        "replay is blocked"
    } else {
        "caught up with the archive"
    };
    format!("following: {} keys{age}; {state}", progress.keys)
}
