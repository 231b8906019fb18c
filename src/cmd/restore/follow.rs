//! `oarlock restore --follow`: keeps a stand-by current, and shows its lag, until a signal comes.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::Context as _;
use oarlock::storage::inspect::Scratch;
use oarlock_cli::output::remark;
use oarlock_cli::signals::stop_requests;
use oarlock_server::backup::restore::{Observer as _, Progress, Sources, Standby};

use crate::cmd::backup::observer::OnTerminal;

/// The time between two looks at the archive. Each is a request for each group.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two looks at the backups, while the log stands still; and while it breaks off.
const BACKUPS_INTERVAL: Duration = Duration::from_secs(600);
const BLOCKED_INTERVAL: Duration = Duration::from_secs(10);

/// The archive of an idle cluster is not older than this.
const IDLE_MAX: Duration = Duration::from_secs(330);

/// Follows `sources`, which `find` looks at anew, until a signal. Returns the stand-by with all that the archive has then.
pub(super) fn follow(
    sources: Sources,
    find: impl Fn() -> anyhow::Result<Sources>,
    scratch: &Arc<Scratch>,
) -> anyhow::Result<Standby> {
    let observer = OnTerminal::new();
    let mut standby = Standby::begin(sources, Arc::clone(scratch), &observer)?;
    let stop = stop_requests().context("cannot listen for signals")?;
    observer.0.erase();
    remark(format_args!(
        "{}. Ctrl-C or SIGTERM writes the directory",
        describe(&standby.progress())
    ));

    let mut looked_at = Instant::now();
    let mut backups_seen_at = Instant::now();
    let mut warned = None;
    while stop.recv_deadline(looked_at + LOOK_INTERVAL).is_err() {
        looked_at = Instant::now();
        standby.catch_up()?;
        let progress = standby.progress();
        observer.0.update(|| describe(&progress));
        match (&progress.obstacle, std::mem::replace(&mut warned, progress.obstacle.clone())) {
            (Some(obstacle), None) => observer.warn(obstacle),
            (None, Some(_)) => observer.0.print("the log goes on again"),
            _ => {}
        }

        let is_still = lag_of(&progress).is_none_or(|lag| lag > IDLE_MAX);
        let waited = backups_seen_at.elapsed();
        if (progress.obstacle.is_some() && waited >= BLOCKED_INTERVAL)
            || (is_still && waited >= BACKUPS_INTERVAL)
        {
            // If the bucket fails, the obstacle says so.
            if let Some(sources) = find().ok().filter(|it| standby.is_overtaken_by(it, IDLE_MAX)) {
                observer
                    .0
                    .print("beginning again with a newer backup, to which the log does not lead");
                match Standby::begin(sources, Arc::clone(scratch), &observer) {
                    Ok(renewed) => standby = renewed,
                    Err(error) => observer.warn(&error.to_string()),
                }
            }
            backups_seen_at = Instant::now();
        }
    }

    standby.catch_up()?;
    Ok(standby)
}

fn lag_of(progress: &Progress) -> Option<Duration> {
    let time = UNIX_EPOCH + Duration::from_micros(progress.complete_until?.0.unsigned_abs());
    Some(time.elapsed().unwrap_or_default())
}

fn describe(progress: &Progress) -> String {
    let age = lag_of(progress)
        .map_or_else(String::new, |lag| format!(", as of {:.1} s ago", lag.as_secs_f64()));
    let state = if progress.obstacle.is_some() {
        "the log breaks off"
    } else {
        "that is all that the archive has"
    };
    format!("following: {} keys{age}; {state}", progress.keys)
}
