//! What a peer has that is committed, to be taken elsewhere while the peer goes on: a backup.

use crate::error::Stopped;
use crate::raft::Raft;
use crate::types::{Entry, EntryId, Index, Snapshot, Term};

/// So many entries are taken in one visit to the peer's lock.
const ENTRIES_A_VISIT: usize = 4096;

/// What a peer has that is committed. Shares the peer's memory and files, which are kept until this is dropped.
#[derive(Debug)]
pub struct CommittedState {
    /// The peer's term: none of the entries has a later one.
    pub current_term: Term,
    /// The newest snapshot, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The log behind it, up to the commit index.
    pub entries: Vec<Entry>,
}

impl Raft {
    /// What this peer has up to its commit index; `None` if that is below `at_least`, or if a new snapshot is on its way
    /// to the disk at this moment: ask again a little later.
    pub fn committed_state(&self, at_least: Index) -> Result<Option<CommittedState>, Stopped> {
        if let Some(stopped) = self.stopped() {
            return Err(stopped);
        }
        let shared = self.shared();
        let (mut committed_state, base, through) = shared.look(|rules, _| {
            let (current_term, snapshot) = (rules.current_term(), rules.newest_snapshot());
            let committed_state = CommittedState { current_term, snapshot, entries: Vec::new() };
            (committed_state, rules.log().base(), rules.commit_index())
        });
        let is_whole = committed_state.snapshot.is_some() || base == EntryId::default();
        if !is_whole || through < at_least {
            return Ok(None);
        }
        let mut last = base.index;
        while last < through {
            let count = usize::try_from(through - last)
                .map_or(ENTRIES_A_VISIT, |count| count.min(ENTRIES_A_VISIT));
            let more = shared.look(|rules, _| {
                (rules.log().base() == base).then(|| rules.log().slice(last + 1, count, usize::MAX))
            });
            // The log was compacted meanwhile.
            let Some(more) = more else { return Ok(None) };
            last += more.len() as Index;
            committed_state.entries.extend(more);
        }
        Ok(Some(committed_state))
    }
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
