//! Decides how many parts of the last snapshot the next one keeps as they are.
//!
//! A snapshot is taken for every few hundred megabytes of log. To write all of a large state each time
//! would keep the disk busy with data that has not changed. So a snapshot keeps the oldest parts of the
//! last one, and adds a new part with the changes.
//!
//! A part is merged into the new part once the newer data is at least as long as that part. So a record
//! is written again about each time the state doubles, not with every snapshot. Kept parts also hold
//! values that have since been replaced. If these take too much room, the whole state is written anew.

/// A state of fewer bytes is always written as a whole. That is quick, and takes the least memory.
const ALWAYS_WHOLE_BYTES: u64 = 64 << 20;

/// The most parts of a snapshot. A search for a key may have to look into each.
const PARTS_MAX: usize = 6;

/// The most sections of a snapshot. A snapshot that came from a leader has several in one part.
pub(crate) const SECTIONS_MAX: usize = 10;

/// Decides how many of the last snapshot's parts the next snapshot keeps.
///
/// `parts` are the lengths of these parts, oldest first. `new` is the length of a part with only the
/// changes since, and `whole` is the length of a snapshot that keeps no part. All are in bytes.
pub type Policy = fn(parts: &[u64], new: u64, whole: u64) -> usize;

/// The [`Policy`] of every store outside tests.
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
    let wastes_room = snapshot_bytes > whole.saturating_add(whole / 2);
    if wastes_room { 0 } else { kept }
}

#[cfg(test)]
mod tests;
