//! The compaction policy: decides which files (*parts*) of a snapshot are rewritten.
//!
//! Writing all of a large state for each snapshot would keep the disk busy with unchanged data. So a snapshot keeps the
//! parts of the previous one, and adds one part with the changes. Parts are later merged, for two reasons: a lookup may
//! have to search every part, and older parts contain values that have since been replaced.
//!
//! The snapshot thread merges parts in the background, a piece at a time. A later snapshot then lists the merged part
//! instead of its inputs (`raft/src/peer/merges.rs`). A merge reads four bytes for each byte that a snapshot writes. So
//! parts cannot pile up, and writers that are faster than the disk are slowed down evenly.
//!
//! The snapshots that free the memtable's memory never have to wait for a merge to finish. A restart discards an
//! unfinished merge. Up to feature level 2, and in offline tools, there are no background merges: writing a snapshot
//! also merges the newest parts.
//!
//! No merge produces a part larger than 4 % of the group's disk space, which is the size of its snapshot plus its share
//! of the free space. So a state larger than that is never rewritten as a whole. Instead, the parts with the most
//! replaced records are *purged*: rewritten without those records, a few parts at a time. Compaction therefore needs
//! free space for only one part, and the data can fill more than half of the disk.

use std::ops::Range;

/// A state smaller than this is always written in full, which is quick and uses the least memory.
const ALWAYS_WHOLE_BYTES: u64 = 64 << 20;

/// A snapshot that merges parts itself leaves at most this many.
const PARTS_MAX: usize = 6;

/// The most sections in a snapshot. A file (part) normally holds one section. But a snapshot that was received from a
/// leader is stored as one file with several sections.
pub(crate) const SECTIONS_MAX: usize = 64;

/// The most sections that a node of level 1 or 2 reads.
pub(crate) const LEVEL_TWO_SECTIONS_MAX: usize = 10;

/// From this many sections on, parts are merged whatever their sizes.
const MANY_SECTIONS: usize = 16;

/// If a snapshot has this many parts, background merges must be failing, or the storage does not support them. The next
/// snapshot then merges parts itself.
const UNMERGED_PARTS_MAX: usize = 56;

/// Parts are merged in the background only if the state is at least this many times as large as the part that a
/// snapshot adds.
///
/// The inputs of a background merge stay on disk for two more snapshots. If each snapshot added a larger part, the disk
/// would have no space for that.
const WHOLE_PER_NEW_BYTE_MIN: u64 = 5;

/// A part is merged once the newer parts together reach this percentage of its size.
///
/// A higher value makes lookups search more parts, and a lower value rewrites each record more often.
const OUTGROWN_PERCENT: u64 = 150;

/// The size limit of a part is the snapshot's size plus the group's free space, divided by this number. It is at least
/// `PART_LIMIT_BYTES_MIN`.
const PARTS_PER_DISK: u64 = 25;
const PART_LIMIT_BYTES_MIN: u64 = 1 << 20;

/// Sets when parts are purged, that is, rewritten without their replaced records. That is due once the replaced records
/// take more than the free disk space divided by this number.
const FREE_PER_DEAD_BYTE: u64 = 8;

/// Purging is worthwhile only if it writes at most this many bytes for each byte that it frees.
const WRITTEN_PER_FREED_BYTE_MAX: u64 = 8;

/// From this many parts on, purging also joins short parts that lie between long ones.
const CROWDED_PARTS: usize = 36;

/// Disk space counts as short if the free space holds fewer than this many parts of the maximum size. Merges then run
/// `TIGHT_SPEED` times as fast, so that they free more space than writers use.
const TIGHT_PARTS: u64 = 8;
const TIGHT_SPEED: u64 = 4;

/// The free disk space, and the size limit for a part that follows from it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct DiskRoom {
    free_bytes: u64,
    part_bytes_max: u64,
}

impl DiskRoom {
    /// A disk whose free space does not limit compaction.
    pub const UNLIMITED: Self = Self { free_bytes: u64::MAX, part_bytes_max: u64::MAX };

    /// The space available to a group whose snapshot has `snapshot_bytes`. All groups on the disk share `free_bytes`,
    /// and `own_free_bytes` is this group's share.
    pub fn new(free_bytes: u64, own_free_bytes: u64, snapshot_bytes: u64) -> Self {
        let part_bytes = own_free_bytes.saturating_add(snapshot_bytes) / PARTS_PER_DISK;
        Self { free_bytes, part_bytes_max: part_bytes.max(PART_LIMIT_BYTES_MIN) }
    }

    #[cfg(test)]
    pub(crate) fn with_parts_of(part_bytes_max: u64) -> Self {
        Self { free_bytes: 2 * part_bytes_max, part_bytes_max }
    }

    pub(crate) fn part_bytes_max(self) -> u64 {
        self.part_bytes_max
    }

    /// The most that all merges together may write. The rest is for the log and the changes.
    fn merged_bytes_max(self) -> u64 {
        self.free_bytes / 4 * 3
    }

    /// The factor by which merges are sped up when disk space is short.
    pub(crate) fn speed_of_merges(self) -> u64 {
        let is_tight =
            self.free_bytes / TIGHT_PARTS < self.part_bytes_max && self.free_bytes < u64::MAX;
        if is_tight { TIGHT_SPEED } else { 1 }
    }
}

/// Decides how many of the last snapshot's parts the next snapshot keeps.
///
/// `parts` has the sizes of those parts, oldest first. `new` is the size of a part that holds only the changes since
/// that snapshot, and `whole` is the size of a snapshot that keeps no part. All are in bytes.
pub type Policy = fn(parts: &[u64], new: u64, whole: u64) -> usize;

/// The [`Policy`] of a store whose parts are merged in the background.
///
/// It normally keeps all parts, and leaves merging to the background. It falls back to `parts_kept` if merging at once
/// takes little longer than writing the changes, or if background merges have let too many parts pile up.
pub fn parts_kept_with_background_merges(parts: &[u64], new: u64, whole: u64) -> usize {
    let is_quick = whole < ALWAYS_WHOLE_BYTES.max(new.saturating_mul(WHOLE_PER_NEW_BYTE_MIN));
    let is_neglected = parts.len() >= UNMERGED_PARTS_MAX;
    if is_quick || is_neglected { parts_kept(parts, new, whole) } else { parts.len() }
}

/// The [`Policy`] of a snapshot that must add only the changes.
pub fn all_parts_kept(parts: &[u64], _new: u64, _whole: u64) -> usize {
    parts.len()
}

/// The properties of a part that merge planning uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartSize {
    pub(crate) bytes: u64,
    pub(crate) sections: usize,
    /// Whether the part is an input of a running merge.
    pub(crate) is_busy: bool,
}

/// A merge that is due, with the positions of its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MergePlan {
    /// Merges the newest parts, or all parts. Only a merge of all parts may replace merges that are running.
    Join(Range<usize>),
    /// Rewrites the parts without the records that later parts have replaced.
    Purge(Range<usize>),
}

/// Chooses the next merge among `parts`, if one is due. `whole` is the size of the state as a single part.
///
/// `needed_bytes` estimates the bytes in each part that later parts have not replaced. That estimate is expensive, so
/// it is made only when a `MergePlan::Purge` is due.
pub(crate) fn plan(
    parts: &[PartSize],
    whole: u64,
    room: DiskRoom,
    needed_bytes: impl FnOnce() -> Vec<u64>,
) -> Option<MergePlan> {
    let first = parts.first()?;
    let all_bytes = bytes_of(parts);
    let busy_bytes: u64 = parts.iter().filter(|it| it.is_busy).map(|it| it.bytes).sum();
    let fitting_bytes = room.merged_bytes_max().saturating_sub(busy_bytes.min(room.part_bytes_max));

    if whole <= room.part_bytes_max.min(room.merged_bytes_max()) {
        let needs_all = wastes_space(all_bytes, whole) || first.sections >= MANY_SECTIONS;
        if needs_all && !first.is_busy {
            return join(parts, 0);
        }
    } else if busy_bytes < room.part_bytes_max / 4 {
        let tolerated_bytes = (whole / 2).min(room.free_bytes / FREE_PER_DEAD_BYTE);
        let is_due = all_bytes > whole + tolerated_bytes || parts.len() >= CROWDED_PARTS;
        let purged = is_due.then(|| best_to_purge(parts, &needed_bytes(), room, fitting_bytes));
        if let Some(range) = purged.flatten() {
            return Some(MergePlan::Purge(range));
        }
    }

    let fits = |first: &usize| bytes_of(&parts[*first..]) <= room.part_bytes_max.min(fitting_bytes);
    let after_busy = parts.iter().rposition(|part| part.is_busy).map_or(0, |last| last + 1);
    let free = (after_busy..parts.len()).find(fits)?..parts.len();
    let is_outgrown =
        |nth: &usize| parts[*nth].bytes * OUTGROWN_PERCENT / 100 <= bytes_of(&parts[nth + 1..]);
    let newer_half = (free.len() >= MANY_SECTIONS).then_some(free.end - free.len() / 2);
    join(parts, free.into_iter().find(is_outgrown).or(newer_half)?)
}

/// The merge of the `first` of `parts` with all later ones, unless that is a single section.
fn join(parts: &[PartSize], first: usize) -> Option<MergePlan> {
    let sections: usize = parts[first..].iter().map(|part| part.sections).sum();
    (sections > 1).then_some(MergePlan::Join(first..parts.len()))
}

/// Chooses the consecutive parts for which a purge, a rewrite without replaced records, gains the most. Returns `None`
/// if no purge is worthwhile. The output must fit into `fitting_bytes`.
fn best_to_purge(
    parts: &[PartSize],
    needed_bytes: &[u64],
    room: DiskRoom,
    fitting_bytes: u64,
) -> Option<Range<usize>> {
    let gain_per_part = if parts.len() >= CROWDED_PARTS { room.part_bytes_max / 4 } else { 0 };
    let gain_of = |range: &Range<usize>| {
        let written: u64 = needed_bytes[range.clone()].iter().sum();
        // A snapshot that was received or restored is a single part, which may exceed the size limit for parts. Purging
        // such a part on its own is allowed, because the part can only shrink.
        let is_short = written <= room.part_bytes_max || range.len() == 1;
        let is_free = parts[range.clone()].iter().all(|part| !part.is_busy);
        let freed = bytes_of(&parts[range.clone()]).saturating_sub(written);
        let gain = (freed + gain_per_part * (range.len() as u64 - 1))
            .checked_sub(written.max(room.part_bytes_max / 4) / WRITTEN_PER_FREED_BYTE_MAX);
        gain.filter(|_| is_short && is_free && written <= fitting_bytes)
    };

    let ranges = (1..=parts.len()).flat_map(|end| (0..end).map(move |start| start..end));
    let gains = ranges.filter_map(|range| Some((gain_of(&range)?, range)));
    gains.max_by_key(|(gain, _)| *gain).map(|(_, range)| range)
}

fn bytes_of(parts: &[PartSize]) -> u64 {
    parts.iter().map(|part| part.bytes).sum()
}

/// Whether a snapshot is so much longer than the `whole` state that all its parts should be merged.
pub fn wastes_space(snapshot_bytes: u64, whole: u64) -> bool {
    snapshot_bytes > whole.saturating_add(whole / 2)
}

/// The [`Policy`] of a store without merges in the background.
///
/// The snapshot merges an old part into its new part once all newer data together is at least as large as that old
/// part. So a record is rewritten about once each time the state doubles.
pub fn parts_kept(parts: &[u64], new: u64, whole: u64) -> usize {
    if whole < ALWAYS_WHOLE_BYTES {
        return 0;
    }

    let mut kept = parts.len();
    let mut written = new;
    while kept > 0 && (kept >= PARTS_MAX || parts[kept - 1] <= written) {
        kept -= 1;
        written = written.saturating_add(parts[kept]);
    }

    let snapshot_bytes = parts[..kept].iter().fold(written, |sum, part| sum.saturating_add(*part));
    if wastes_space(snapshot_bytes, whole) { 0 } else { kept }
}

#[cfg(test)]
mod tests;
