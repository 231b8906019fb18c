//! `oarlock restore --follow`: runs a standby, which keeps replaying the archived log and shows its lag. A stop signal
//! promotes the standby: the replay ends, and the data becomes the first node of a new cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::Context as _;
use oarlock::storage::inspect::Scratch;
use oarlock_cli::output::remark;
use oarlock_cli::signals::stop_requests;
use oarlock_server::backup;
use oarlock_server::backup::restore::{Moment, Observer as _, Progress, Sources, Standby};
use oarlock_sync::threads::Thread;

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

/// A running cluster archives a log entry at least this often, even while it is idle.
const IDLE_MAX: Duration = Duration::from_secs(330);

/// Lists the backups and archives again.
pub(super) type Find = Arc<dyn Fn() -> Result<Sources, backup::Error> + Send + Sync>;

/// Replays the archived log from `sources` as it grows, until a stop signal arrives.
///
/// Returns the standby, which has replayed everything that the archive held when the signal arrived. If writes may be
/// missing from it, the second result explains why. Any signal after the first is ignored.
pub(super) fn follow(
    sources: Sources,
    find: &Find,
    scratch: &Arc<Scratch>,
) -> anyhow::Result<(Standby, Option<String>)> {
    let observer = TerminalObserver::new();
    let neighbours = sources.neighbours.clone();
    let mut standby = Standby::begin(sources, Arc::clone(scratch), &observer)?;
    let stop = stop_requests().context("cannot listen for signals")?;
    observer.0.erase();
    remark(format_args!(
        "{}. Ctrl-C or SIGTERM promotes the standby and writes the directory",
        describe(&standby.progress())
    ));

    let mut polled_at = Instant::now();
    let mut backups_seen_at = Instant::now();
    let mut renewal: Option<Thread<Option<Standby>>> = None;
    let mut obstacle = None;
    while stop.recv_deadline(polled_at + POLL_INTERVAL).is_err() {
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
        observer.0.update(|| describe(&progress));
        match (&progress.obstacle, std::mem::replace(&mut obstacle, progress.obstacle.clone())) {
            (Some(new), None) => observer.warn(new),
            (None, Some(_)) => observer.0.print("replay of the archived log has resumed"),
            _ => {}
        }

        let is_still = lag_of(&progress).is_none_or(|lag| lag > STILL_AFTER);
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
    let Progress { obstacle, waiting, .. } = standby.progress();
    let doubt = obstacle.or(waiting).or_else(|| match find() {
        Ok(sources) if sources.newest() > standby.overtaken_after(IDLE_MAX) => Some(
            "the source has a newer backup, which the archived log does not reach. Restore that backup".to_owned(),
        ),
        Ok(sources) => successor_in(&sources, &neighbours),
        Err(error) => Some(format!("the backups cannot be listed: {error}")),
    });
    let doubt = doubt.or_else(|| Some(standby.check_heads().err()?.to_string()));
    Ok((standby, doubt))
}

/// Returns a warning if a new cluster has started to write backups to the standby's source. `neighbours` holds the ids
/// of the other clusters that were there when the standby started. A restore creates a cluster with a new id, so the
/// newcomer may have replaced the cluster that this standby follows.
fn successor_in(sources: &Sources, neighbours: &BTreeSet<u64>) -> Option<String> {
    let id = sources.neighbours.difference(neighbours).next()?;
    Some(format!(
        "the new cluster {id} writes to the source. If it replaces this one, run a standby with --cluster-id {id}"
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

fn lag_of(progress: &Progress) -> Option<Duration> {
    let time = UNIX_EPOCH + Duration::from_micros(progress.complete_until?.0.unsigned_abs());
    Some(time.elapsed().unwrap_or_default())
}

fn describe(progress: &Progress) -> String {
    let age = lag_of(progress)
        .map_or_else(String::new, |lag| format!(", as of {:.1} s ago", lag.as_secs_f64()));
    let state = if progress.obstacle.is_some() {
        "replay is blocked"
    } else {
        "caught up with the archive"
    };
    format!("following: {} keys{age}; {state}", progress.keys)
}
