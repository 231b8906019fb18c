//! What the applier comes for (`lastApplied` of Figure 2).
//!
//! Callers wait for a leader's applier, but hardly ever for a follower's: only a read that was given a read index does. To wake a
//! follower's applier for every message would cost as much as all else the follower does with one. So it takes entries every few
//! milliseconds at most, while others gather.

use std::time::{Duration, Instant};

use super::{Due, ReadNumber, Rules, SnapshotReason};
use crate::mistake;
use crate::types::{Entry, Index, Snapshot};

/// The most one visit of the applier takes along.
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// How long a follower's applier rests after it took entries, unless so many are committed meanwhile.
const REST: Duration = Duration::from_millis(5);
const REST_ENTRIES_MAX: Index = 1024;

/// One piece of work for the applier, in the order it must be done.
#[derive(Debug)]
pub(crate) enum ApplyWork {
    /// The reads up to this one fail: this peer leads no longer.
    FailReads { through: ReadNumber },
    /// The reads up to this one may be served now.
    ServeReads { through: ReadNumber },
    /// The state is replaced by a snapshot, which is durable.
    Restore(Snapshot),
    /// What the state machine last froze is the current snapshot; everything up to this index has been
    /// applied meanwhile.
    Published(Snapshot, Index),
    /// The next committed entries.
    Entries(Vec<Entry>),
    /// A snapshot of everything up to this index is to be taken, for this reason.
    Snapshot(Index, SnapshotReason),
}

impl Rules {
    /// The applier's work; it has done everything up to `applied`.
    pub(crate) fn apply_due(&mut self, applied: Index, now: Instant) -> Due<ApplyWork> {
        self.note_applied(applied);
        if let Some(through) = self.reads.take_failed() {
            return Due::Now(ApplyWork::FailReads { through });
        }
        // Reads that begin now wait for what is committed now, so they do not put off entries without end.
        if let Some(through) = self.reads.take_ready(applied) {
            return Due::Now(ApplyWork::ServeReads { through });
        }
        if let Some(snapshot) = self.take_published() {
            return Due::Now(ApplyWork::Published(snapshot, applied));
        }
        let base = self.log.base();
        if applied < base.index {
            // The entries are gone; the snapshot that covers them is there once it is durable.
            let current = self.newest_snapshot();
            return current.map_or(Due::WhenWoken, |s| Due::Now(ApplyWork::Restore(s)));
        }
        if self.snapshots.own.take_asked(applied) {
            return Due::Now(ApplyWork::Snapshot(applied, SnapshotReason::Asked));
        }
        let rests_until = self.applied.rests_until.filter(|_| self.lets_applier_rest(now));
        if applied < self.commit_index && rests_until.is_none() {
            self.applied.rests_until = Some(now + REST);
            return Due::Now(ApplyWork::Entries(self.committed_behind(applied)));
        }
        // With nothing behind it, a snapshot can replace the whole log.
        let is_caught_up = applied > base.index && applied == self.log.last().index;
        let compaction = if is_caught_up { self.space.compaction_due(now) } else { Due::WhenWoken };
        let snapshot = match compaction.map(|()| SnapshotReason::DiskIsFull) {
            Due::Now(why) => Due::Now(why),
            later => self.snapshots.own.postponed_due(now).or_at(later.deadline()),
        };
        snapshot.map(|why| ApplyWork::Snapshot(applied, why)).or_at(rests_until)
    }

    fn committed_behind(&self, applied: Index) -> Vec<Entry> {
        let count_max = usize::try_from(self.commit_index - applied).unwrap_or(usize::MAX);
        let mut entries = self.log.slice(applied + 1, count_max.min(ENTRIES_MAX), BYTES_MAX);
        if mistake!(AppliesOutOfOrder) && entries.len() > 1 {
            entries.swap(0, 1);
        }
        entries
    }

    fn note_applied(&mut self, applied: Index) {
        assert!(applied >= self.applied.index, "last_applied {} → {applied}", self.applied.index);
        if self.is_leader() {
            self.applied.discount_up_to(applied, &self.log);
        }
        self.applied.index = applied;
    }

    /// Whether the applier takes no entries now. It wakes by itself at the end of its rest.
    pub(super) fn lets_applier_rest(&self, now: Instant) -> bool {
        self.applied.rests_until.is_some_and(|until| now < until)
            && !self.is_leader()
            && self.commit_index - self.applied.index < REST_ENTRIES_MAX
            && !self.is_read_waiting_for_entries()
    }
}

#[cfg(test)]
mod tests;
