//! Everything in which levels differ, except for their commands, with the values of the highest level.
//!
//! Code reads a field here instead of comparing levels. To change what an entry does, add a field,
//! and give each released level its old value in that level's file.

/// The prices, limits and behaviours of one [`Level`](super::Level).
#[derive(Debug)]
#[non_exhaustive]
pub struct Rules {
    /// The version of the key-value state that snapshots are written in.
    pub state_version: u8,
}

/// The rules of the highest level.
pub(super) const RULES: Rules = Rules { state_version: 6 };
