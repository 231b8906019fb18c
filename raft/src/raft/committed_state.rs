//! A copy of a running peer's committed state, for backups.

use crate::error::Stopped;
use crate::raft::Raft;
use crate::types::{Entry, EntryId, Index, Snapshot, Term};

/// The most entries that are cloned while the peer's lock is held once.
const ENTRIES_PER_LOCK: usize = 4096;

/// A peer's snapshot and committed entries. The value shares the peer's memory and files, and keeps
/// them alive until it is dropped.
#[derive(Debug)]
pub struct CommittedState {
    /// The peer's term. No entry has a later one.
    pub current_term: Term,
    /// The newest snapshot, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, up to the commit index.
    pub entries: Vec<Entry>,
}

impl Raft {
    /// Returns this peer's state up to its commit index.
    ///
    /// Returns `None` if the commit index is below `at_least`, or if a new snapshot is just
    /// replacing the log. In both cases, try again a little later.
    pub fn committed_state(&self, at_least: Index) -> Result<Option<CommittedState>, Stopped> {
        if let Some(stopped) = self.stopped() {
            return Err(stopped);
        }

        let shared = self.shared();
        let (mut state, base, through) = shared.look(|rules, _| {
            let state = CommittedState {
                current_term: rules.current_term(),
                snapshot: rules.newest_snapshot(),
                entries: Vec::new(),
            };
            (state, rules.log().base(), rules.commit_index())
        });
        let has_snapshot_at_base = state.snapshot.is_some() || base == EntryId::default();
        if !has_snapshot_at_base || through < at_least {
            return Ok(None);
        }

        let mut last = base.index;
        while last < through {
            let count = usize::try_from(through - last)
                .map_or(ENTRIES_PER_LOCK, |count| count.min(ENTRIES_PER_LOCK));
            let more = shared.look(|rules, _| {
                (rules.log().base() == base).then(|| rules.log().slice(last + 1, count, usize::MAX))
            });
            // The log was compacted meanwhile.
            let Some(more) = more else { return Ok(None) };
            last += more.len() as Index;
            state.entries.extend(more);
        }
        Ok(Some(state))
    }
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
