//! Chooses the applier's next work: committed entries (`lastApplied` of Figure 2), reads or
//! snapshots.
//!
//! One thread does all of this work in sequence, so a slow command delays later entries, reads and
//! the start of a snapshot. `unsaved.rs` describes when the applier is throttled or has to wait for
//! a snapshot.
//!
//! An entry is normally applied as soon as it is committed, even if this peer's own disk does not
//! have it yet. A majority has it, and a restart rebuilds the state from the snapshot and the log.
//! The exception is a state machine that persists its own state: see
//! [`Rules::apply_only_durable_entries`].
//!
//! At the leader, the latency of the applier matters, because callers wait for its results. At a
//! follower, only linearizable follower reads wait for the applier. Waking a follower's applier for
//! every message would double the follower's cost per message. So that applier pauses for a few
//! milliseconds after each batch, while committed entries accumulate.

use std::time::{Duration, Instant};

use super::{Due, ReadNumber, Rules, SnapshotReason};
use crate::comparison::Round;
use crate::mistake;
use crate::types::{Entry, Index, Snapshot};

/// The most entries, and the most payload bytes, in one batch for the applier.
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;

/// How long a follower's applier pauses after it took a batch.
const PAUSE: Duration = Duration::from_millis(5);
/// The pause ends early when this many committed entries are waiting.
const PAUSE_ENTRIES_MAX: Index = 1024;

/// One piece of work for the applier, in the order it must be done.
#[derive(Debug)]
pub(crate) enum ApplyWork {
    /// Fail the reads up to this number, because this peer no longer leads.
    FailReads { through: ReadNumber },
    /// Serve the reads up to this number.
    ServeReads { through: ReadNumber },
    /// Replace the state with this snapshot, which is on disk.
    Restore(Snapshot),
    /// Tell the state machine that the state which it last froze has been written, and is now the
    /// current snapshot. The `Index` is that of the last entry applied so far.
    Published(Snapshot, Index),
    /// Apply the next committed entries.
    Entries(Vec<Entry>),
    /// Take a snapshot of everything up to this index, for this reason.
    Snapshot(Index, SnapshotReason),
    /// Take a read-only view of the state for this round of comparison. The view's digest is
    /// compared with the digests of the other members.
    View(Round),
}

impl Rules {
    /// The applier's next work. The applier has applied everything up to `applied`.
    pub(crate) fn apply_due(&mut self, applied: Index, now: Instant) -> Due<ApplyWork> {
        self.on_applied(applied);
        self.applied.is_serving_reads = false;
        if let Some(through) = self.reads.take_failed() {
            return Due::Now(ApplyWork::FailReads { through });
        }

        // Reads are served before more entries are applied. A steady stream of reads cannot starve
        // the entries, because a new read is not ready until everything that was committed when it
        // began has been applied.
        if let Some(through) = self.reads.take_ready(applied) {
            self.applied.is_serving_reads = true;
            return Due::Now(ApplyWork::ServeReads { through });
        }

        if let Some(snapshot) = self.take_published() {
            return Due::Now(ApplyWork::Published(snapshot, applied));
        }

        if let Some(round) = self.take_view_due(applied) {
            return Due::Now(ApplyWork::View(round));
        }

        let base = self.log.base();
        if applied < base.index {
            // The next entries were compacted away. Restore the snapshot that covers them as soon
            // as it is on disk.
            self.unsaved.restored();
            let current = self.newest_snapshot();
            return current.map_or(Due::WhenWoken, |s| Due::Now(ApplyWork::Restore(s)));
        }

        if self.snapshots.own.take_asked(applied) {
            return Due::Now(ApplyWork::Snapshot(applied, SnapshotReason::Asked));
        }

        let paused_until = self.applied.paused_until.filter(|_| self.is_applier_paused(now));
        let paused_until =
            paused_until.max(self.unsaved.throttled_until.filter(|&until| now < until));
        let is_waiting = paused_until.is_some() || self.is_applier_out_of_memory();
        if applied < self.last_applicable() && !is_waiting {
            self.applied.paused_until = Some(now + PAUSE);
            return Due::Now(ApplyWork::Entries(self.committed_after(applied)));
        }

        // On a full disk, a snapshot at the very last entry can replace the whole log.
        let is_all_applied = applied > base.index && applied == self.log.last().index;
        let compaction =
            if is_all_applied { self.space.compaction_due(now) } else { Due::WhenWoken };
        let snapshot = match compaction.map(|()| SnapshotReason::DiskIsFull) {
            Due::Now(why) => Due::Now(why),
            later if self.snapshots.own.postponed.is_some() => {
                self.snapshots.own.postponed_due(now).or_at(later.deadline())
            }
            later => self.costly_snapshot_due(applied, now).or_at(later.deadline()),
        };
        snapshot.map(|why| ApplyWork::Snapshot(applied, why)).or_at(paused_until)
    }

    /// Records that the applier has applied everything up to `applied`.
    pub(crate) fn on_applied(&mut self, applied: Index) {
        // With a non-blocking persister, the leader holds entries back while its applier is busy,
        // to batch them. Now that the applier has advanced, those entries may be due for sending.
        self.wake.entries_to_send |=
            self.group_commit.is_instant && self.is_leader() && applied > self.applied.index;
        self.wake.applied |= applied > self.applied.index;
        self.applied.advance(applied, &self.log);
    }

    /// Restricts the applier to entries that are on this peer's own disk. A state machine that
    /// persists its own state needs this, or after a crash its state could be ahead of the log.
    pub(crate) fn apply_only_durable_entries(&mut self) {
        self.applied.follows_disk = true;
    }

    fn last_applicable(&self) -> Index {
        if self.applied.follows_disk {
            self.commit_index.min(self.mutations.durable_index())
        } else {
            self.commit_index
        }
    }

    fn committed_after(&mut self, applied: Index) -> Vec<Entry> {
        let count_max = usize::try_from(self.last_applicable() - applied).unwrap_or(usize::MAX);
        let mut entries = self.log.slice(applied + 1, count_max.min(ENTRIES_MAX), BYTES_MAX);
        self.end_batch_at_round(&mut entries);
        if mistake!(AppliesOutOfOrder) && entries.len() > 1 {
            entries.swap(0, 1);
        }
        entries
    }

    /// Cancels the pause that a follower's applier makes between batches, so that the next entries
    /// are applied as soon as they are committed.
    ///
    /// This does not wake the applier. So it must not be called while the applier is sleeping until
    /// the end of that pause.
    pub(crate) fn end_applier_pause(&mut self) {
        self.applied.paused_until = None;
    }

    /// Whether the applier is pausing. It wakes by itself when the pause ends.
    pub(super) fn is_applier_paused(&self, now: Instant) -> bool {
        self.applied.paused_until.is_some_and(|until| now < until)
            && !self.is_leader()
            && self.commit_index - self.applied.index < PAUSE_ENTRIES_MAX
            && !self.is_read_waiting_for_entries()
    }
}

#[cfg(test)]
mod tests;
