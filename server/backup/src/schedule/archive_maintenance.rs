//! What the schedule's thread does for the archive between two backups.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_shards::GroupId;

use super::contents::GOES_ON;
use super::destination::{CheckContext, Policy};
use super::directory::BackupDirectory;
use super::turn::ScheduleState;
use crate::archive::gaps::{self, GRACE};
use crate::archive::names::unix_time;
use crate::archive::pruner::{Pruner, Retention};
use crate::archive::queue::Queue;

/// The time between two passes of the pruner, unless the periods are shorter.
const PRUNING_INTERVAL: Duration = Duration::from_secs(10);

/// A tolerance for clock skew between the nodes. The archive also keeps the entries from this long before the oldest
/// backup that needs them. If the backup interval is shorter, that interval is used instead.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

pub(super) struct ArchiveMaintenance {
    queue: Arc<Queue>,
    archive: PathBuf,
    node: u64,
    /// The Unix time at which the node started, and its last log index at that time. The first check compares them with
    /// the archive, to detect a rollback and older gaps, and then sets this field to `None`.
    start: Option<(Duration, u64)>,
    oldest_elsewhere: Option<u64>,
    pruner: Pruner,
    pruned_at: Option<Instant>,
    /// For each group, the range of Unix times that the archived log covers without a gap. This is a cache, which each
    /// pruning pass clears.
    spans: BTreeMap<u64, Option<RangeInclusive<u64>>>,
}

impl ArchiveMaintenance {
    /// For a `node` that has just started, with this `last_index` in its log. Does not touch the disk.
    pub(super) fn new(queue: Arc<Queue>, archive: PathBuf, node: u64, last_index: u64) -> Self {
        let pruner = Pruner::new(archive.clone(), node);
        Self {
            queue,
            archive,
            node,
            start: Some((unix_time(), last_index)),
            oldest_elsewhere: None,
            pruner,
            pruned_at: None,
            spans: BTreeMap::new(),
        }
    }

    /// Whether a new backup is needed, because some node's archive does not continue from the `newest` backup.
    /// Backups that are dated after `latest` do not count.
    pub(super) fn needs_backup(
        &mut self,
        newest: u64,
        latest: u64,
        others: &BTreeMap<u64, ScheduleState>,
    ) -> bool {
        let mut reports: Vec<_> =
            others.values().map(|schedule_state| schedule_state.archive.clone()).collect();
        self.oldest_elsewhere = reports.iter().filter_map(|report| report.oldest_backup).min();
        if let Some(start) = self.start.take() {
            gaps::look_for_fork(&self.queue.runs, &self.archive, self.node, start);
            gaps::recall(&self.queue.runs, &self.archive, self.node, start.0);
        }
        self.queue.runs.lock().forget_times_after(latest);
        gaps::review(&self.queue.runs, &self.archive, newest, &reports, GRACE);
        reports.push(self.queue.runs.lock().report());
        reports.iter().any(|report| report.needs_backup_after >= Some(newest))
    }

    /// For each group, the times between which the archive has its log without a gap.
    pub(super) fn spans(
        &mut self,
        context: &CheckContext<'_>,
    ) -> BTreeMap<u64, RangeInclusive<u64>> {
        let span_of = |&group: &u64| {
            let span = self
                .spans
                .entry(group)
                .or_insert_with(|| gaps::last_span(&self.archive, group))
                .clone()?;
            // A replica without a leader receives no entries, so its archive is not growing.
            let member = context.node.member_of(GroupId(group));
            let goes_on = member.is_some_and(|member| member.status().leader.is_some());
            Some((group, *span.start()..=if goes_on { GOES_ON } else { *span.end() }))
        };
        context.groups.iter().filter_map(span_of).collect()
    }

    /// Prunes the archive, if that is due.
    pub(super) fn prune(
        &mut self,
        directory: &BackupDirectory,
        newest: u64,
        Policy { every, keep }: Policy,
        reserve_bytes: impl FnOnce() -> u64,
    ) {
        if self.pruned_at.is_some_and(|at| at.elapsed() < PRUNING_INTERVAL.min(every)) {
            return;
        }
        self.pruned_at = Some(Instant::now());
        self.spans.clear();
        let reserve_bytes = reserve_bytes();
        self.queue.status.lock().reserve_bytes = reserve_bytes;

        // Decide how much of the log to keep. The backups may be on another machine, so start from the schedule, which
        // retains `keep` intervals. Older backups in this directory extend that time, but only if the directory still
        // receives backups. Otherwise a node that once made a backup in place of another node, and so never deletes it,
        // would keep the whole log from then on.
        let by_schedule = newest.saturating_sub(every.as_secs() * u64::from(keep));
        let here = directory.possible_times();
        let (first, last) = here.first().copied().zip(here.last().copied()).unwrap_or_default();
        let own = (!here.is_empty() && last >= by_schedule).then_some(first);
        self.queue.runs.lock().oldest_backup = own;
        let oldest = own.into_iter().chain(self.oldest_elsewhere).fold(by_schedule, u64::min);

        let [oldest, newest, first] = [oldest, newest, first]
            .map(|time| Duration::from_secs(time).saturating_sub(CLOCK_MARGIN.min(every)));
        let of_own_backups = (first, Duration::from_secs(last) + every);
        match self.pruner.prune(Retention { oldest, of_own_backups, newest, reserve_bytes }) {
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
