//! Finds the entries since the newest backup that no node has archived.
//!
//! A node archives a group's log in *runs* of consecutive entries. A new run begins when the node starts, when it
//! installs a snapshot from the leader, or after it has dropped entries. The entries just before a new run may then be
//! missing from the archive, which is called a *gap*. There is no gap if the archive directory already has those
//! entries, or if another node reports a run that contains them.
//!
//! A gap stops mattering once a backup has begun after it, because a restore can start from that backup.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use oarlock_kvserver::sharding::RequestReader;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::blocks::Reader;
use super::chain::Chain;
use super::names::{ArchiveFile, folder_of, groups_in, unix_time};
use crate::bucket::log_objects::Sent;
use crate::schedule::contents::DestinationContents;

/// How long a node waits after a new run has begun before it checks for a gap. During this time, the other nodes can
/// archive the preceding entries and report that they have done so.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// How many applied entries a node is assumed to lose at most from its own Raft log in a crash. The archive may be
/// ahead of the log by this many entries without that being taken for a rollback.
const UNSYNCED_ENTRIES_MAX: u64 = 16;

/// The maximum number of possible gaps that are tracked. Additional runs are not checked.
const SUSPECTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    first: u64,
    last: u64,
    /// The Unix time of its first sync, in seconds. It is never earlier than the newest backup that was known then,
    /// which may have been dated by another clock, or before this node's clock was set back.
    began: u64,
}

/// The state of a node's archive, as it is reported to the other nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveReport {
    /// The latest run of each group.
    runs: BTreeMap<u64, Run>,
    /// The archive is usable only with a backup that begins after this Unix time.
    pub needs_backup_after: Option<u64>,
    /// The Unix time of the oldest backup in the node's directory, if that also has recent ones.
    pub oldest_backup: Option<u64>,
    /// `None` if the node's version does not report this.
    #[serde(default, rename = "holding")]
    pub contents: Option<DestinationContents>,
    /// For each group, entries that the node's bucket has.
    #[serde(default)]
    pub(crate) sent: BTreeMap<u64, Sent>,
}

/// A possible gap: the beginning of a run, before which entries may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Suspect {
    group: u64,
    run: Run,
    since: Instant,
    /// Whether this process has archived earlier entries of the group.
    has_predecessor: bool,
    /// Whether this node deleted the earlier entries from the archive. If so, it does not help that another node
    /// reports having archived them: the directory may be shared, and the deleted files may have been that node's.
    is_cut: bool,
    verdict: Option<Verdict>,
    /// The time of the newest backup at the last review, and how often that time has changed since the first review.
    backups_seen: Option<(u64, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Covered,
    /// The archive begins with this run.
    Beginning,
    Gap,
}

/// This node's runs.
#[derive(Debug, Default)]
pub struct Runs {
    /// `None` if the group's files are lost.
    latest: BTreeMap<u64, Option<Run>>,
    suspects: Vec<Suspect>,
    /// The Unix time of the newest backup at the last [`review`].
    newest_backup: u64,
    /// The Unix time at which this node detected that its directory was rolled back.
    pub(crate) forked_at: Option<u64>,
    pub(crate) oldest_backup: Option<u64>,
    /// For each group, entries that the bucket has.
    pub(crate) sent: BTreeMap<u64, Sent>,
    /// When this node first and last uploaded entries whose predecessors may be missing from the bucket. The times are
    /// kept until the node has checked the bucket for such a gap.
    pub(crate) suspected_at: Option<(Instant, Instant)>,
    /// Since when this node has been holding an entry that may not be in the bucket yet. This includes ticks, the
    /// heartbeat entries of an idle group.
    pub(crate) held_since: Option<Instant>,
    /// Whether the uploader should upload the ticks that it is holding now, instead of waiting until they are due.
    pub(crate) wants_ticks_sent: bool,
}

impl Runs {
    /// Notes that the entries from `first` to `last` are synced.
    pub(super) fn add(&mut self, group: u64, first: u64, last: u64) {
        if let Some(Some(run)) = self.latest.get_mut(&group)
            && run.last + 1 == first
        {
            run.last = last;
            return;
        }
        let run = Run { first, last, began: unix_time().as_secs().max(self.newest_backup) };
        let has_predecessor = self.latest.insert(group, Some(run)).is_some();
        if first > 1 && self.suspects.len() < SUSPECTS_MAX {
            self.suspects.push(Suspect {
                group,
                run,
                since: Instant::now(),
                has_predecessor,
                is_cut: false,
                verdict: None,
                backups_seen: None,
            });
        }
    }

    /// Notes that the files of `group` may be gone.
    pub(super) fn lose(&mut self, group: u64) {
        self.latest.insert(group, None);
    }

    /// Records that the archived entries of `group` up to `last` were deleted. They were committed by the Unix time
    /// `time`.
    pub(super) fn cut(&mut self, group: u64, last: u64, time: Duration) {
        self.lose(group);
        let run = Run { first: last + 1, last, began: time.as_secs() };
        self.suspects.push(Suspect {
            group,
            run,
            since: Instant::now(),
            has_predecessor: true,
            is_cut: true,
            verdict: None,
            backups_seen: None,
        });
    }

    /// Discards the recorded times that are after the Unix time `latest`, which exist if this node's clock was set
    /// back. The node ignores backups with such dates, so no backup could end a gap or a fork until the clock has caught
    /// up.
    pub(crate) fn forget_times_after(&mut self, latest: u64) {
        self.forked_at = self.forked_at.map(|time| time.min(latest));
        for suspect in &mut self.suspects {
            suspect.backups_seen.take_if(|(seen, _)| *seen > latest);
        }
    }

    pub(crate) fn report(&self) -> ArchiveReport {
        let judged = self.suspects.iter().filter(|it| it.verdict.is_some());
        ArchiveReport {
            runs: self.latest.iter().filter_map(|(group, run)| Some((*group, (*run)?))).collect(),
            needs_backup_after: judged.map(|it| it.run.began).chain(self.forked_at).max(),
            oldest_backup: self.oldest_backup,
            contents: None,
            sent: self.sent.clone(),
        }
    }

    /// The groups with a gap.
    pub(crate) fn gaps(&self) -> Vec<u64> {
        let has_gap = |group: &u64| {
            self.suspects.iter().any(|it| it.group == *group && it.verdict == Some(Verdict::Gap))
        };
        self.latest.keys().copied().filter(has_gap).collect()
    }
}

/// Checks whether there is a gap before each of this node's `runs`. `newest` is the Unix time at which the newest
/// backup began.
pub(crate) fn review(
    runs: &Mutex<Runs>,
    archive: &Path,
    newest: u64,
    others: &[ArchiveReport],
    grace: Duration,
) {
    runs.lock().newest_backup = newest;
    runs.lock().suspects.retain_mut(|it| it.still_matters(newest));
    let suspects = runs.lock().suspects.clone();

    // Only this thread removes suspects, so each keeps its position.
    for (nth, suspect) in
        suspects.iter().enumerate().rev().filter(|(_, it)| it.since.elapsed() >= grace)
    {
        let verdict = suspect.judge(archive, newest, others);
        if verdict == Verdict::Covered {
            runs.lock().suspects.remove(nth);
        } else if suspect.verdict.is_none() {
            if verdict == Verdict::Gap {
                log::warn!(
                    "the archive of group {} has a gap before entry {}",
                    suspect.group,
                    suspect.run.first
                );
            }
            runs.lock().suspects[nth].verdict = Some(verdict);
        }
    }
}

/// Rediscovers the possible gaps from before this process started at the Unix time `start`. It looks for files of
/// `node` whose preceding entries are missing from `archive`, and records them in `runs` so that [`review`] checks
/// them.
pub(crate) fn recall(runs: &Mutex<Runs>, archive: &Path, node: u64, start: Duration) {
    for group in groups_in(archive).unwrap_or_default() {
        let mut present = None;
        for file in ArchiveFile::list(&[folder_of(archive, group)]).unwrap_or_default() {
            let Some(last) = last_of(&file) else { continue };
            let follows_gap = present.is_some_and(|present: u64| present + 1 < file.first);
            if follows_gap && file.node == node && file.time < start {
                let run = Run { first: file.first, last, began: first_time_of(&file).as_secs() };
                let suspect = Suspect {
                    is_cut: false,
                    group,
                    run,
                    since: Instant::now(),
                    has_predecessor: true,
                    verdict: None,
                    backups_seen: None,
                };
                runs.lock().suspects.push(suspect);
            }
            present = present.max(Some(last));
        }
    }
}

/// The range of Unix times for which `archive` has a gap-free log of `group` that extends to its last file.
pub(crate) fn last_span(archive: &Path, group: u64) -> Option<RangeInclusive<u64>> {
    let files = ArchiveFile::list(&[folder_of(archive, group)]).ok()?;
    let mut span: Option<(&ArchiveFile, &ArchiveFile, u64)> = None;
    for file in &files {
        let Some(last) = last_of(file) else { continue };
        span = match span {
            Some((.., end)) if last <= end => span,
            Some((first, _, end)) if file.first <= end + 1 => Some((first, file, last)),
            _ => Some((file, file, last)),
        };
    }
    let (first, last, _) = span?;
    let since = if first.first == 1 { Duration::ZERO } else { first_time_of(first) };
    let until = last.path().metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(since.as_secs()..=until.as_secs())
}

/// The Unix time of the first request in `file`, or else the time in its name.
fn first_time_of(file: &ArchiveFile) -> Duration {
    let mut reader = RequestReader::default();
    let mut entries = Chain::within(vec![file.clone()], file.first);
    let micros = entries.find_map(|entry| reader.read(&entry)?.wall_micros);
    micros.map_or(file.time, |micros| Duration::from_micros(micros.unsigned_abs()))
}

/// Detects at startup that the cluster was rolled back, and requests a new backup if so. `last_index` is the end of
/// this node's log of group 1 at the time `start`. The sign of a rollback is that `node` had earlier archived entries
/// far beyond that index.
///
/// The archive can be that far ahead only if all nodes were reset to earlier copies of their directories. The newest
/// backup may then contain writes that the cluster no longer has.
pub(crate) fn look_for_fork(
    runs: &Mutex<Runs>,
    archive: &Path,
    node: u64,
    (start, last_index): (Duration, u64),
) {
    let files = ArchiveFile::list(&[folder_of(archive, 1)]).unwrap_or_default();
    let latest =
        files.iter().filter(|it| it.node == node && it.time < start).max_by_key(|it| it.time);
    if latest.and_then(last_of) > Some(last_index + UNSYNCED_ENTRIES_MAX) {
        runs.lock().forked_at = Some(start.as_secs());
    }
}

fn last_of(file: &ArchiveFile) -> Option<u64> {
    file.last.or_else(|| Reader::open(&file.path()).ok()?.last_index())
}

impl Suspect {
    /// Whether this possible gap still matters, which it does until a backup begins after the run. `newest` is the Unix
    /// time at which the newest backup began.
    ///
    /// Comparing times is not enough, because this node's clock may be ahead of the clock that dated the backup. So
    /// this also counts completed backups. If two have completed since the run began, the second one must also have
    /// begun after the run.
    fn still_matters(&mut self, newest: u64) -> bool {
        let (seen, changes) = self.backups_seen.get_or_insert((newest, 0));
        *changes += u32::from(newest > *seen);
        *seen = newest.max(*seen);
        self.run.began >= newest && *changes < 2
    }

    fn judge(&self, archive: &Path, newest: u64, others: &[ArchiveReport]) -> Verdict {
        let needed = self.run.first - 1;
        let files = ArchiveFile::list(&[folder_of(archive, self.group)]).unwrap_or_default();

        // Find the last archived index before the run. Ignore files that begin at `needed` or later: a file begins with
        // a copy of the previous file's last entry, so its first entry does not prove that the previous file still
        // exists.
        let present =
            files.iter().filter(|file| file.first < needed.max(2)).filter_map(last_of).max();

        let first_missing = present.map_or(needed, |last| last + 1);
        let covers =
            |run: &Run| run.last >= needed && (run.first <= first_missing || run.began < newest);
        let mut elsewhere = others.iter().filter_map(|report| report.runs.get(&self.group));
        if first_missing > needed || (!self.is_cut && elsewhere.any(covers)) {
            Verdict::Covered
        } else if present.is_some() || self.has_predecessor {
            Verdict::Gap
        } else {
            Verdict::Beginning
        }
    }
}
