//! The log. Only this file maps log indexes to positions in the vector of entries. So the other
//! files need not know that a snapshot has removed the beginning of the log.

use oarlock_lab::{Index, Term};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) term: Term,
    pub(super) command: Vec<u8>,
}

/// The entries after the *base*, which is the last entry that the snapshot covers. Without a
/// snapshot the base is index 0 of term 0, on which all logs agree.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Log {
    pub(super) base_index: Index,
    pub(super) base_term: Term,
    entries: Vec<Entry>,
}

impl Log {
    pub(super) fn last_index(&self) -> Index {
        self.base_index + self.entries.len() as Index
    }

    pub(super) fn last_term(&self) -> Term {
        self.entries.last().map_or(self.base_term, |entry| entry.term)
    }

    /// The term at `index`; `None` before the base and after the end.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        match index.checked_sub(self.base_index)? {
            0 => Some(self.base_term),
            _ => self.entries.get(self.position(index)).map(|entry| entry.term),
        }
    }

    /// The entries from `index` on, which must be after the base.
    pub(super) fn from(&self, index: Index) -> &[Entry] {
        &self.entries[self.position(index)..]
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.entries.push(entry);
    }

    /// Deletes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: Index) {
        self.entries.truncate(self.position(index));
    }

    /// Makes the entry with this index and term the new base, and discards the log up to it. The
    /// later entries are kept only if the log contains an entry with the same index and term
    /// (Figure 13, steps 6 and 7).
    pub(super) fn rebase(&mut self, index: Index, term: Term) {
        let has_base = self.term_at(index) == Some(term);
        self.entries = if has_base { self.from(index + 1).to_vec() } else { Vec::new() };
        self.base_index = index;
        self.base_term = term;
    }

    fn position(&self, index: Index) -> usize {
        (index - self.base_index - 1) as usize
    }
}
