//! Everything in which levels differ, except for their commands, with the values of the highest level.
//!
//! Code reads a field here instead of comparing levels. To change what an entry does, add a field,
//! and give each released level its old value in that level's file.

use crate::operation::UNIT_WORK_BYTES_MAX;

/// The prices, limits and behaviours of one [`Level`](super::Level).
#[derive(Debug)]
#[non_exhaustive]
pub struct Rules {
    /// The version of the key-value state that snapshots are written in.
    pub state_version: u8,
    /// The most bytes of values that a request, or a unit of a batch, may work on.
    pub(crate) work_bytes_max: usize,
    /// Whether a rollback also restores the marks of watched keys.
    pub(crate) rolls_back_watches: bool,
}

/// The rules of the highest level.
pub(super) const RULES: Rules =
    Rules { state_version: 6, work_bytes_max: UNIT_WORK_BYTES_MAX, rolls_back_watches: true };
