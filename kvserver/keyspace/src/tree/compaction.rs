//! The compaction policy: decides which files of a snapshot are rewritten.
//!
//! Writing all of a large state for each snapshot would keep the disk busy with unchanged data. So a snapshot keeps the
//! files of the previous one, and adds one file with the changes. Files are later compacted, for two reasons: a lookup
//! may have to search every file, and older files contain values that have since been replaced.
//!
//! The snapshot thread compacts files in the background, a piece at a time. A later snapshot then lists the compacted
//! file instead of its inputs (`raft/src/peer/compactions.rs`). A compaction reads four bytes for each byte that a
//! snapshot writes. So files cannot pile up, and writers that are faster than the disk are slowed down evenly.
//!
//! The snapshots that free the memtable's memory never have to wait for a compaction to finish. A restart discards an
//! unfinished compaction. Up to feature level 2, and in offline tools, there are no background compactions: writing a
//! snapshot also compacts the newest files.
//!
//! No compaction produces a file larger than 4 % of the group's disk space, which is the size of its snapshot plus its
//! share of the free space. So a state larger than that is never rewritten as a whole. Instead, the files with the most
//! replaced records are *purged*: rewritten without those records, a few files at a time. Compaction therefore needs
//! free space for only one file, and the data can fill more than half of the disk.

use std::ops::Range;

/// A state smaller than this is always written in full, which is quick and uses the least memory.
const ALWAYS_WHOLE_BYTES: u64 = 64 << 20;

/// A snapshot that compacts files itself leaves at most this many.
const FILES_MAX: usize = 6;

/// The most sections in a snapshot. A file normally holds one section. But a snapshot that was received from a
/// leader is stored as one file with several sections.
pub(crate) const SECTIONS_MAX: usize = 64;

/// The most sections that a node of level 1 or 2 reads.
pub(crate) const LEVEL_TWO_SECTIONS_MAX: usize = 10;

/// From this many sections on, files are compacted whatever their sizes.
const MANY_SECTIONS: usize = 16;

/// If a snapshot has this many files, background compactions must be failing, or the storage does not support them. The
/// next snapshot then compacts files itself.
const UNCOMPACTED_FILES_MAX: usize = 56;

/// Files are compacted in the background only if the state is at least this many times as large as the file that a
/// snapshot adds.
///
/// The inputs of a background compaction stay on disk for two more snapshots. If each snapshot added a larger file, the
/// disk would have no space for that.
const WHOLE_PER_NEW_BYTE_MIN: u64 = 5;

/// A file is compacted once the newer files together reach this percentage of its size.
///
/// A higher value makes lookups search more files, and a lower value rewrites each record more often.
const OUTGROWN_PERCENT: u64 = 150;

/// The size limit of a file is the snapshot's size plus the group's free space, divided by this number. It is at least
/// `FILE_LIMIT_BYTES_MIN`.
const FILES_PER_DISK: u64 = 25;
const FILE_LIMIT_BYTES_MIN: u64 = 1 << 20;

/// Sets when files are purged, that is, rewritten without their replaced records. That is due once the replaced records
/// take more than the free disk space divided by this number.
const FREE_PER_DEAD_BYTE: u64 = 8;

/// Purging is worthwhile only if it writes at most this many bytes for each byte that it frees.
const WRITTEN_PER_FREED_BYTE_MAX: u64 = 8;

/// From this many files on, purging also joins short files that lie between long ones.
const CROWDED_FILES: usize = 36;

/// Disk space counts as short if the free space holds fewer than this many files of the maximum size. Compactions then
/// run `TIGHT_SPEED` times as fast, so that they free more space than writers use.
const TIGHT_FILES: u64 = 8;
const TIGHT_SPEED: u64 = 4;

/// The free disk space, and the size limit for a file that follows from it.
#[derive(Clone, Copy, Debug)]
pub struct DiskRoom {
    free_bytes: u64,
    file_bytes_max: u64,
}

impl DiskRoom {
    /// A disk whose free space does not limit compaction.
    pub const UNLIMITED: Self = Self { free_bytes: u64::MAX, file_bytes_max: u64::MAX };

    /// The space available to a group whose snapshot has `snapshot_bytes`. All groups on the disk share `free_bytes`,
    /// and `own_free_bytes` is this group's share.
    pub fn new(free_bytes: u64, own_free_bytes: u64, snapshot_bytes: u64) -> Self {
        let file_bytes = own_free_bytes.saturating_add(snapshot_bytes) / FILES_PER_DISK;
        Self { free_bytes, file_bytes_max: file_bytes.max(FILE_LIMIT_BYTES_MIN) }
    }

    #[cfg(test)]
    pub(crate) fn with_files_of(file_bytes_max: u64) -> Self {
        Self { free_bytes: 2 * file_bytes_max, file_bytes_max }
    }

    pub(crate) fn file_bytes_max(self) -> u64 {
        self.file_bytes_max
    }

    /// The most that all compactions together may write. The rest is for the log and the changes.
    fn compacted_bytes_max(self) -> u64 {
        self.free_bytes / 4 * 3
    }

    /// The factor by which compactions are sped up when disk space is short.
    pub(crate) fn compaction_speed(self) -> u64 {
        let is_tight =
            self.free_bytes / TIGHT_FILES < self.file_bytes_max && self.free_bytes < u64::MAX;
        if is_tight { TIGHT_SPEED } else { 1 }
    }
}

/// Decides how many of the last snapshot's files the next snapshot keeps.
///
/// `files` has the sizes of those files, oldest first. `new` is the size of a file that holds only the changes since
/// that snapshot, and `whole` is the size of a snapshot that keeps no file. All are in bytes.
pub type Policy = fn(files: &[u64], new: u64, whole: u64) -> usize;

/// The [`Policy`] of a store whose files are compacted in the background.
///
/// It normally keeps all files, and leaves compaction to the background. It falls back to `files_kept` if compacting at
/// once takes little longer than writing the changes, or if background compactions have let too many files pile up.
pub fn files_kept_with_background_compaction(files: &[u64], new: u64, whole: u64) -> usize {
    let is_quick = whole < ALWAYS_WHOLE_BYTES.max(new.saturating_mul(WHOLE_PER_NEW_BYTE_MIN));
    let is_neglected = files.len() >= UNCOMPACTED_FILES_MAX;
    if is_quick || is_neglected { files_kept(files, new, whole) } else { files.len() }
}

/// The [`Policy`] of a snapshot that must add only the changes.
pub fn all_files_kept(files: &[u64], _new: u64, _whole: u64) -> usize {
    files.len()
}

/// The properties of a file that compaction planning uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileSize {
    pub(crate) bytes: u64,
    pub(crate) sections: usize,
    /// Whether the file is an input of a running compaction.
    pub(crate) is_busy: bool,
}

/// A compaction that is due, with the positions of its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CompactionPlan {
    /// Compacts the newest files, or all files. Only a compaction of all files may replace compactions that are
    /// running.
    Join(Range<usize>),
    /// Rewrites the files without the records that later files have replaced.
    Purge(Range<usize>),
}

/// Chooses the next compaction among `files`, if one is due. `whole` is the size of the state as a single file.
///
/// `needed_bytes` estimates the bytes in each file that later files have not replaced. That estimate is expensive, so
/// it is made only when a `CompactionPlan::Purge` is due.
pub(crate) fn plan(
    files: &[FileSize],
    whole: u64,
    room: DiskRoom,
    needed_bytes: impl FnOnce() -> Vec<u64>,
) -> Option<CompactionPlan> {
    let first = files.first()?;
    let all_bytes = bytes_of(files);
    let busy_bytes: u64 = files.iter().filter(|it| it.is_busy).map(|it| it.bytes).sum();
    let fitting_bytes =
        room.compacted_bytes_max().saturating_sub(busy_bytes.min(room.file_bytes_max));

    if whole <= room.file_bytes_max.min(room.compacted_bytes_max()) {
        let needs_all = wastes_space(all_bytes, whole) || first.sections >= MANY_SECTIONS;
        if needs_all && !first.is_busy {
            return join(files, 0);
        }
    } else if busy_bytes < room.file_bytes_max / 4 {
        let tolerated_bytes = (whole / 2).min(room.free_bytes / FREE_PER_DEAD_BYTE);
        let is_due = all_bytes > whole + tolerated_bytes || files.len() >= CROWDED_FILES;
        let purged = is_due.then(|| best_to_purge(files, &needed_bytes(), room, fitting_bytes));
        if let Some(range) = purged.flatten() {
            return Some(CompactionPlan::Purge(range));
        }
    }

    let fits = |first: &usize| bytes_of(&files[*first..]) <= room.file_bytes_max.min(fitting_bytes);
    let after_busy = files.iter().rposition(|file| file.is_busy).map_or(0, |last| last + 1);
    let free = (after_busy..files.len()).find(fits)?..files.len();
    let is_outgrown =
        |nth: &usize| files[*nth].bytes * OUTGROWN_PERCENT / 100 <= bytes_of(&files[nth + 1..]);
    let newer_half = (free.len() >= MANY_SECTIONS).then_some(free.end - free.len() / 2);
    join(files, free.into_iter().find(is_outgrown).or(newer_half)?)
}

/// The compaction of the `first` of `files` with all later ones, unless that is a single section.
fn join(files: &[FileSize], first: usize) -> Option<CompactionPlan> {
    let sections: usize = files[first..].iter().map(|file| file.sections).sum();
    (sections > 1).then_some(CompactionPlan::Join(first..files.len()))
}

/// Chooses the consecutive files for which a purge, a rewrite without replaced records, gains the most. Returns `None`
/// if no purge is worthwhile. The output must fit into `fitting_bytes`.
fn best_to_purge(
    files: &[FileSize],
    needed_bytes: &[u64],
    room: DiskRoom,
    fitting_bytes: u64,
) -> Option<Range<usize>> {
    let gain_per_file = if files.len() >= CROWDED_FILES { room.file_bytes_max / 4 } else { 0 };
    let gain_of = |range: &Range<usize>| {
        let written: u64 = needed_bytes[range.clone()].iter().sum();
        // A snapshot that was received or restored is a single file, which may exceed the size limit for files. Purging
        // such a file on its own is allowed, because the file can only shrink.
        let is_short = written <= room.file_bytes_max || range.len() == 1;
        let is_free = files[range.clone()].iter().all(|file| !file.is_busy);
        let freed = bytes_of(&files[range.clone()]).saturating_sub(written);
        let gain = (freed + gain_per_file * (range.len() as u64 - 1))
            .checked_sub(written.max(room.file_bytes_max / 4) / WRITTEN_PER_FREED_BYTE_MAX);
        gain.filter(|_| is_short && is_free && written <= fitting_bytes)
    };

    let ranges = (1..=files.len()).flat_map(|end| (0..end).map(move |start| start..end));
    let gains = ranges.filter_map(|range| Some((gain_of(&range)?, range)));
    gains.max_by_key(|(gain, _)| *gain).map(|(_, range)| range)
}

fn bytes_of(files: &[FileSize]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

/// Whether a snapshot is so much longer than the `whole` state that all its files should be compacted.
pub fn wastes_space(snapshot_bytes: u64, whole: u64) -> bool {
    snapshot_bytes > whole.saturating_add(whole / 2)
}

/// The [`Policy`] of a store without compactions in the background.
///
/// The snapshot compacts an old file into its new file once all newer data together is at least as large as that old
/// file. So a record is rewritten about once each time the state doubles.
pub fn files_kept(files: &[u64], new: u64, whole: u64) -> usize {
    if whole < ALWAYS_WHOLE_BYTES {
        return 0;
    }

    let mut kept = files.len();
    let mut written = new;
    while kept > 0 && (kept >= FILES_MAX || files[kept - 1] <= written) {
        kept -= 1;
        written = written.saturating_add(files[kept]);
    }

    let snapshot_bytes = files[..kept].iter().fold(written, |sum, file| sum.saturating_add(*file));
    if wastes_space(snapshot_bytes, whole) { 0 } else { kept }
}

#[cfg(test)]
mod tests;
