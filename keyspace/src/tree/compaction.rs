//! Decides how many parts of the last snapshot the next one keeps as they are.
//!
//! To write all of a large state for every few hundred megabytes of log would keep the disk busy with data that has not
//! changed. So a snapshot keeps parts of the last one. A part is written again, together with what changed since, once
//! the changes are as long as the part: so each record is written about as often as the state doubles, not once for
//! every snapshot. Kept parts hold replaced values, which take room and are read at a restart, so everything is written
//! anew before they are too long.

/// A state of fewer bytes is always written as a whole: that is quickly done, and takes the least memory.
const WHOLE_BYTES: u64 = 64 << 20;

/// The most parts: a search for a key may have to look into each.
const PARTS_MAX: usize = 6;

/// A state in so many sections is written as a whole. What came from a leader has several in one part.
pub const SECTIONS_MAX: usize = 10;

/// Decides how many of the parts of the last snapshot the next one keeps. `parts` are their lengths, oldest first, `new`
/// is that of a part with nothing but the changes since, and `whole` that of a snapshot with everything, all in bytes.
pub type Policy = fn(parts: &[u64], new: u64, whole: u64) -> usize;

/// The [`Policy`] of every store but those of tests, whose states are small.
pub fn parts_kept(parts: &[u64], new: u64, whole: u64) -> usize {
    if whole < WHOLE_BYTES {
        return 0;
    }
    let (mut kept, mut written) = (parts.len(), new);
    while kept > 0 && (kept >= PARTS_MAX || parts[kept - 1] <= written) {
        kept -= 1;
        written = written.saturating_add(parts[kept]);
    }
    let all = parts[..kept].iter().fold(written, |sum, part| sum.saturating_add(*part));
    if all > whole.saturating_add(whole / 2) { 0 } else { kept }
}

#[cfg(test)]
mod tests;
