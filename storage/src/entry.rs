//! The entries of a log, and the hard state.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Payload;

/// The id of a log entry: its index, and the term in which it was appended. Printed as
/// `index@term`.
///
/// Two logs that hold an entry with the same id agree on all earlier entries (log matching, section
/// 5.3 of the paper). `EntryId::default()`, printed `0@0`, is the position before the first entry.
/// Ids are ordered by term and then by index, as in the up-to-date check of section 5.4.1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The position in the log; the first entry has index 1.
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
}

impl EntryId {
    /// The id with this `index` and `term`.
    pub const fn new(index: u64, term: u64) -> Self {
        Self { index, term }
    }
}

impl PartialOrd for EntryId {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for EntryId {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.term, self.index).cmp(&(other.term, other.index))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// One log entry. Cloning shares the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The entry's index and term.
    pub id: EntryId,
    /// The kind of entry. Only the layer above interprets it.
    pub tag: u8,
    /// The payload.
    pub data: Payload,
}

impl Entry {
    /// The logical size of an entry without its data: term (8), tag (1), length (4).
    pub(crate) const FRAME_BYTES: u64 = 8 + 1 + 4;

    /// The size of this entry in [`crate::Persister::raft_state_bytes`]: its term, tag, length and
    /// data.
    pub fn logical_bytes(&self) -> u64 {
        Self::FRAME_BYTES + self.data.len() as u64
    }
}

/// The term and the vote, which a peer must keep across restarts (Figure 2 of the paper).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term this peer has seen.
    pub current_term: u64,
    /// The peer voted for in `current_term`, if any.
    pub voted_for: Option<u64>,
}
