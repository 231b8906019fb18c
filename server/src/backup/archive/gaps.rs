//! Finds the entries since the newest backup that no node has archived.
//!
//! A node archives a group in *runs* of consecutive entries. A new run begins after a start, after a received snapshot,
//! and after dropped entries. That leaves a *gap*, unless the directory has the entries before the run, or another node
//! reports a run that has them. A gap matters until a backup has begun after it.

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
use crate::backup::bucket::log_objects::Sent;
use crate::backup::schedule::holding::Holding;

/// The other nodes have this long to archive the entries before a run, and to report that.
pub(in crate::backup) const GRACE: Duration = Duration::from_secs(5);

/// A node may apply entries that a crash then takes from its own log, but hardly more than these.
const UNSYNCED_ENTRIES_MAX: u64 = 16;

/// This many beginnings of runs wait for their check at most. Further ones are not checked.
const SUSPECTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    first: u64,
    last: u64,
    /// The Unix time of its first sync, in seconds.
    began: u64,
}

/// What a node tells the others of its archive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ArchiveReport {
    /// The latest run of each group.
    runs: BTreeMap<u64, Run>,
    /// The archive can go on only from a backup that begins after this Unix time.
    pub(crate) needs_backup_after: Option<u64>,
    /// The Unix time of the oldest backup in the node's directory, if that also has recent ones.
    pub(crate) oldest_backup: Option<u64>,
    /// `None` if the node's version does not tell.
    #[serde(default)]
    pub(crate) holding: Option<Holding>,
    /// For each group, entries that the node's bucket has.
    #[serde(default)]
    pub(in crate::backup) sent: BTreeMap<u64, Sent>,
}

/// The beginning of a run, before which entries may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Suspect {
    group: u64,
    run: Run,
    since: Instant,
    /// Whether this process has archived earlier entries of the group.
    has_predecessor: bool,
    /// Whether this node has removed the earlier entries. They may have been those of the other nodes' runs.
    is_cut: bool,
    verdict: Option<Verdict>,
    /// The time of the newest backup at the last review, and how often that has changed since the first.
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
pub(crate) struct Runs {
    /// `None` if the group's files are lost.
    latest: BTreeMap<u64, Option<Run>>,
    suspects: Vec<Suspect>,
    /// The Unix time at which this node has found that its directory was set back.
    pub(in crate::backup) forked_at: Option<u64>,
    pub(in crate::backup) oldest_backup: Option<u64>,
    /// For each group, entries that the bucket has.
    pub(in crate::backup) sent: BTreeMap<u64, Sent>,
    /// When this node has first and last sent entries before which the bucket may lack some, until it has looked.
    pub(in crate::backup) suspected_at: Option<(Instant, Instant)>,
    /// Since when this node has held an entry that the bucket may lack, even if it is only a tick.
    pub(in crate::backup) held_since: Option<Instant>,
    /// Whether such ticks are to be sent now.
    pub(in crate::backup) wants_ticks_sent: bool,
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
        let run = Run { first, last, began: unix_time().as_secs() };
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

    /// Notes that the entries of `group` up to `last` were removed, which were committed by this Unix `time`.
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

    pub(in crate::backup) fn report(&self) -> ArchiveReport {
        let judged = self.suspects.iter().filter(|it| it.verdict.is_some());
        ArchiveReport {
            runs: self.latest.iter().filter_map(|(group, run)| Some((*group, (*run)?))).collect(),
            needs_backup_after: judged.map(|it| it.run.began).chain(self.forked_at).max(),
            oldest_backup: self.oldest_backup,
            holding: None,
            sent: self.sent.clone(),
        }
    }

    /// The groups with a gap.
    pub(in crate::backup) fn gaps(&self) -> Vec<u64> {
        let has_gap = |group: &u64| {
            self.suspects.iter().any(|it| it.group == *group && it.verdict == Some(Verdict::Gap))
        };
        self.latest.keys().copied().filter(has_gap).collect()
    }
}

/// Judges the beginnings of this node's `runs`. The `newest` backup began at this Unix time.
pub(in crate::backup) fn review(
    runs: &Mutex<Runs>,
    archive: &Path,
    newest: u64,
    others: &[ArchiveReport],
    grace: Duration,
) {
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

/// Lets [`review`] also judge the runs that `node` has begun after missing entries before its `start`.
pub(in crate::backup) fn recall(runs: &Mutex<Runs>, archive: &Path, node: u64, start: Duration) {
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

/// The Unix times between which `archive` has the log of `group` without a gap, up to its last file.
pub(in crate::backup) fn last_span(archive: &Path, group: u64) -> Option<RangeInclusive<u64>> {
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

/// Asks for a backup if `node` has archived far more of group 1 than the `last_index` that its log had at the `start`. All
/// nodes were then set back to earlier copies, and the newest backup may be of the history that they have left.
pub(in crate::backup) fn look_for_fork(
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
    /// Whether no backup has begun after it, now that the `newest` has that time. This node's clock may be ahead. But of two
    /// backups that have ended since, the second has begun since too.
    fn still_matters(&mut self, newest: u64) -> bool {
        let (seen, changes) = self.backups_seen.get_or_insert((newest, 0));
        *changes += u32::from(newest > *seen);
        *seen = newest.max(*seen);
        self.run.began >= newest && *changes < 2
    }

    fn judge(&self, archive: &Path, newest: u64, others: &[ArchiveReport]) -> Verdict {
        let needed = self.run.first - 1;
        let files = ArchiveFile::list(&[folder_of(archive, self.group)]).unwrap_or_default();

        // A file that begins with the needed entry may only repeat it from a lost one.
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
