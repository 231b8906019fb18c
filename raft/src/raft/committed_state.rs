//! Support for backups: a copy of a running peer's committed state, and a way to freeze a leader's
//! commit index (`rules/commit_hold.rs`).

use std::time::{Duration, Instant};

use crate::error::Stopped;
use crate::log::memory_bytes;
use crate::memory::{self, spill::spill_entries};
use crate::raft::Raft;
use crate::rules::{Due, Rules};
use crate::types::{Entry, EntryId, Index, Snapshot, Term};

/// The most entries that are cloned while the peer's lock is held once.
const ENTRIES_PER_LOCK: usize = 4096;

/// The most bytes of entries that are cloned, or spilled, at a time.
const BYTES_PER_LOCK: usize = 4 << 20;

/// A `CommittedState` may keep entries in memory up to this fraction (1/32) of the peer's share of memory. Additional
/// entries are moved to temporary files.
///
/// The limit is needed because the value keeps its entries alive after the log has dropped them, and because a backup
/// holds one such value for every peer of the process.
const MEMORY_FRACTION: u64 = 32;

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
    /// Freezes this leader's commit index for at most `time_max`, and returns its last committed
    /// entry.
    ///
    /// Returns `None` unless this peer leads and has committed an entry in its term.
    #[doc(hidden)]
    pub fn hold_commits(&self, time_max: Duration) -> Option<EntryId> {
        self.shared().step(|rules, now| rules.hold_commits(now + time_max, now)).ok()?
    }

    /// Lets the commit index advance again, if it is frozen. Returns the last entry that was committed before this
    /// call. Returns `None` in the same cases as [`hold_commits`](Self::hold_commits).
    #[doc(hidden)]
    pub fn release_commits(&self) -> Option<EntryId> {
        self.shared().step(Rules::release_commits).ok()?
    }

    /// Like [`committed_state`](Self::committed_state), but waits while a new snapshot replaces the log.
    /// Returns `None` at the `deadline`.
    #[doc(hidden)]
    pub fn wait_for_committed_state(
        &self,
        deadline: Instant,
    ) -> Result<Option<CommittedState>, Stopped> {
        let shared = self.shared();
        loop {
            let is_whole = shared.take(&shared.durable, |rules, now| {
                Due::by(deadline, now, has_snapshot_at_base(rules).then_some(()))
            })?;
            if is_whole.is_none() {
                return Ok(None);
            }
            if let Some(state) = self.committed_state(0)? {
                return Ok(Some(state));
            }
        }
    }

    /// Returns this peer's state up to its commit index.
    ///
    /// Returns `None` if the commit index is below `at_least`, or if a new snapshot is just
    /// replacing the log. In both cases, try again a little later.
    pub fn committed_state(&self, at_least: Index) -> Result<Option<CommittedState>, Stopped> {
        if let Some(stopped) = self.stopped() {
            return Err(stopped);
        }

        let shared = self.shared();
        let (mut state, base, through, is_whole) = shared.look(|rules, _| {
            let state = CommittedState {
                current_term: rules.current_term(),
                snapshot: rules.newest_snapshot(),
                entries: Vec::new(),
            };
            (state, rules.log().base(), rules.commit_index(), has_snapshot_at_base(rules))
        });
        if !is_whole || through < at_least {
            return Ok(None);
        }

        let mut last = base.index;
        let mut held_bytes = 0;
        while last < through {
            let count = usize::try_from(through - last)
                .map_or(ENTRIES_PER_LOCK, |count| count.min(ENTRIES_PER_LOCK));
            let more = shared.look(|rules, _| {
                (rules.log().base() == base)
                    .then(|| rules.log().slice(last + 1, count, BYTES_PER_LOCK))
            });
            // The log was compacted meanwhile.
            let Some(mut more) = more else { return Ok(None) };
            held_bytes += more.iter().map(memory_bytes).sum::<u64>();
            if held_bytes > memory::bytes_per_peer() / MEMORY_FRACTION {
                spill_entries(&*self.inner.stage, &mut more);
            }
            last += more.len() as Index;
            state.entries.extend(more);
        }
        Ok(Some(state))
    }
}

/// Whether the entries that the log has dropped are in a snapshot on the disk.
fn has_snapshot_at_base(rules: &Rules) -> bool {
    rules.newest_snapshot().is_some() || rules.log().base() == EntryId::default()
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests;
