//! Decides which parts of a snapshot are written again.
//!
//! To write all of a large state each time would keep the disk busy with data that has not changed. So a
//! snapshot keeps the parts of the last one, and adds a part with the changes. Parts are merged for two
//! reasons: a search may have to look into each, and they hold values that have since been replaced.
//!
//! Merges run in the background. Up to level 2, and in tools, the snapshot itself merges the newest parts.

use std::ops::Range;

/// A state of fewer bytes is always written as a whole. That is quick, and takes the least memory.
const ALWAYS_WHOLE_BYTES: u64 = 64 << 20;

/// A snapshot that merges parts itself leaves at most this many.
const PARTS_MAX: usize = 6;

/// The most sections of a snapshot. A snapshot that came from a leader has several in one part.
pub(crate) const SECTIONS_MAX: usize = 64;

/// The most sections that a node of level 1 or 2 reads.
pub(crate) const LEVEL_TWO_SECTIONS_MAX: usize = 10;

/// From this many sections on, parts are merged whatever their sizes.
const MANY_SECTIONS: usize = 16;

/// So many parts show that merges in the background fail, or that the persister has none.
const UNMERGED_PARTS_MAX: usize = 40;

/// Parts are merged in the background only if the state is this many times as long as a new part. Merged
/// parts stay on the disk for two more snapshots, for which larger parts would leave no room.
const WHOLE_PER_NEW_BYTE_MIN: u64 = 5;

/// A part is merged once the newer ones have this percentage of its length. With more, a search looks into
/// more parts; with less, a record is written more often.
const OUTGROWN_PERCENT: u64 = 150;

/// Decides how many of the last snapshot's parts the next snapshot keeps.
///
/// `parts` are the lengths of these parts, oldest first. `new` is the length of a part with only the
/// changes since, and `whole` is the length of a snapshot that keeps no part. All are in bytes.
pub type Policy = fn(parts: &[u64], new: u64, whole: u64) -> usize;

/// The [`Policy`] of a store whose parts are merged in the background.
///
/// It keeps all parts, unless merging them at once takes little longer than writing the changes.
pub fn parts_kept_beside_merges(parts: &[u64], new: u64, whole: u64) -> usize {
    let is_quick = whole < ALWAYS_WHOLE_BYTES.max(new.saturating_mul(WHOLE_PER_NEW_BYTE_MIN));
    let is_neglected = parts.len() >= UNMERGED_PARTS_MAX;
    if is_quick || is_neglected { parts_kept(parts, new, whole) } else { parts.len() }
}

/// The [`Policy`] of a snapshot that must add only the changes.
pub fn all_parts_kept(parts: &[u64], _new: u64, _whole: u64) -> usize {
    parts.len()
}

/// What a merge is chosen by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartSize {
    pub(crate) bytes: u64,
    pub(crate) sections: usize,
}

/// The first of `parts` that a new merge takes, with all later ones; `None` if no merge is due.
///
/// Merges are under way within `busy`, and only a merge of all parts replaces them.
/// A snapshot of one part would have `whole` bytes.
pub(crate) fn first_merged(parts: &[PartSize], busy: Range<usize>, whole: u64) -> Option<usize> {
    let bytes_from = |first: usize| parts[first..].iter().map(|part| part.bytes).sum::<u64>();
    let sections_from =
        |first: usize| parts[first..].iter().map(|part| part.sections).sum::<usize>();

    let needs_all = wastes_room(bytes_from(0), whole) || parts.first()?.sections >= MANY_SECTIONS;
    let first = if needs_all && !busy.contains(&0) {
        0
    } else {
        let free = busy.end..parts.len();
        let is_outgrown =
            |nth: &usize| parts[*nth].bytes * OUTGROWN_PERCENT / 100 <= bytes_from(nth + 1);
        let newer_half = (free.len() >= MANY_SECTIONS).then_some(free.end - free.len() / 2);
        free.into_iter().find(is_outgrown).or(newer_half)?
    };
    (sections_from(first) > 1).then_some(first)
}

/// Whether a snapshot is so much longer than the `whole` state that all its parts should be merged.
pub fn wastes_room(snapshot_bytes: u64, whole: u64) -> bool {
    snapshot_bytes > whole.saturating_add(whole / 2)
}

/// The [`Policy`] of a store without merges in the background.
///
/// A part is merged into the new part once the newer data is at least as long as that part. So a record
/// is written again about each time the state doubles.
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
    if wastes_room(snapshot_bytes, whole) { 0 } else { kept }
}

#[cfg(test)]
mod tests;
