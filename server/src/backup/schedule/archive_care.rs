//! What the schedule's thread does for the archive between two backups.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::directory::BackupDirectory;
use super::turn::Standing;
use crate::backup::archive::gaps::{self, GRACE};
use crate::backup::archive::pruner::{Pruner, Retention};
use crate::backup::archive::queue::Queue;

/// The time between two passes of the pruner, unless the periods are shorter.
const PRUNING_INTERVAL: Duration = Duration::from_secs(10);

/// Files stay this much longer than their backups, or one period, because the nodes' clocks may differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

pub(super) struct ArchiveCare {
    queue: Arc<Queue>,
    archive: PathBuf,
    pruner: Pruner,
    pruned_at: Option<Instant>,
}

impl ArchiveCare {
    pub(super) fn new(queue: Arc<Queue>, archive: PathBuf, node: u64) -> Self {
        Self { queue, pruner: Pruner::new(archive.clone(), node), archive, pruned_at: None }
    }

    /// Whether the archive of any node cannot go on from the `newest` backup.
    pub(super) fn needs_backup(&self, newest: u64, others: Vec<Standing>) -> bool {
        let mut reports: Vec<_> = others.into_iter().map(|standing| standing.archive).collect();
        gaps::review(&self.queue.runs, &self.archive, newest, &reports, GRACE);
        reports.push(self.queue.runs.lock().report());
        reports.iter().any(|report| report.needs_backup_after >= Some(newest))
    }

    /// Prunes the archive, if that is due. There is a backup `every` so often, and `keep` of them stay.
    pub(super) fn prune(
        &mut self,
        directory: &BackupDirectory,
        newest: u64,
        (every, keep): (Duration, u32),
        reserve_bytes: impl FnOnce() -> u64,
    ) {
        if self.pruned_at.is_some_and(|at| at.elapsed() < PRUNING_INTERVAL.min(every)) {
            return;
        }
        self.pruned_at = Some(Instant::now());
        let reserve_bytes = reserve_bytes();
        self.queue.status.lock().reserve_bytes = reserve_bytes;

        // The backups may be on another machine. Those of a node that has once stood in stay for ever, so this
        // directory counts only while it is in use.
        let by_schedule = newest.saturating_sub(every.as_secs() * u64::from(keep));
        let here: Vec<u64> = directory.times(newest).collect();
        let is_in_use = here.first().is_some_and(|time| *time >= by_schedule);
        let oldest =
            here.last().filter(|_| is_in_use).map_or(by_schedule, |time| by_schedule.min(*time));

        let [oldest, newest] = [oldest, newest]
            .map(|time| Duration::from_secs(time).saturating_sub(CLOCK_MARGIN.min(every)));
        match self.pruner.prune(Retention { oldest, newest, reserve_bytes }) {
            Ok(false) => {}
            Ok(true) => {
                log::warn!(
                    "removed the oldest files of {} early, because its disk is nearly full",
                    self.archive.display()
                );
                self.queue.status.lock().shortened_at = Some(Instant::now());
            }
            Err(error) => {
                log::warn!("cannot remove old files of {}: {error}", self.archive.display());
            }
        }
    }
}
