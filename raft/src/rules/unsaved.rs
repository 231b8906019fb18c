//! Back-pressure that bounds a peer's memory use and its restart time.
//!
//! *Unsaved* entries are those that are applied but not yet covered by a snapshot. They occupy
//! memory and disk space, and a restart has to apply them again. `state/unsaved.rs` accounts for
//! them and decides when a snapshot is due. If they reach their limit, the applier waits for the
//! snapshot.
//!
//! Unapplied entries then accumulate in the log, so they have a limit too. At that limit a leader
//! refuses commands. A follower refuses its leader's entries until it has applied half of its
//! backlog.

use std::time::Instant;

use super::{Allowance, Bounds, Cost, Due, Rules, SnapshotReason};
use crate::types::{Entry, Index};

/// After this many consecutive failed snapshots, the disk is considered full. The attempts alternate between full and
/// incremental snapshots, so at least one of them was allowed to be incremental.
const FAILURES_OF_A_FULL_DISK: u32 = 2;

/// A finished compaction of snapshot files frees its disk space only with the next snapshot. That snapshot is taken
/// early if the compaction saves at least a quarter of the current snapshot's size, or a quarter of the log size that
/// the disk has space for.
const FREED_SHARE_DIVISOR: u64 = 4;

impl Rules {
    /// Records the `cost` of the entries that were just applied, the memory that the state machine
    /// now holds for unsaved changes, and the bounds from now on.
    pub(crate) fn count_applied(
        &mut self,
        cost: Cost,
        state_bytes: u64,
        bounds: Bounds,
        now: Instant,
    ) {
        self.unsaved.bounds = bounds;
        self.unsaved.add(cost, state_bytes, now);
    }

    /// Records that a compaction will shorten the next snapshot by `freed_bytes`.
    pub(crate) fn on_compacted(&mut self, freed_bytes: u64) {
        let Bounds { is_incremental, disk_bytes_max, .. } = self.unsaved.bounds;
        let worth_bytes = self.snapshot_bytes().min(disk_bytes_max / 2) / FREED_SHARE_DIVISOR;
        if is_incremental && freed_bytes >= worth_bytes {
            self.on_shrunk();
        }
    }

    /// Requests two early snapshots, because the state has become much smaller. Each begins as soon as there is a newly
    /// applied entry for it to cover. One snapshot would not free the disk space, because storage also keeps the
    /// previous snapshot and its log.
    pub(crate) fn on_shrunk(&mut self) {
        self.unsaved.request_early_snapshots(2);
        self.wake.committed = true;
    }

    /// The memory limits for the applier's next batch.
    pub(crate) fn allowance(&self) -> Allowance {
        self.unsaved.allowance()
    }

    /// Replaces the log's in-memory payloads by those of `entries`, which the applier has spilled
    /// to disk.
    pub(crate) fn replace_by_spilled(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.log.replace(entry);
        }
    }

    /// The reason for a snapshot, if the applied entries hold much memory or took much work.
    pub(crate) fn costly_reason(&self) -> Option<SnapshotReason> {
        let limit = self.unsaved.bounds.log_bytes_max;
        let is_retry = self.snapshots.own.failures > 0;
        self.unsaved.is_costly().then_some(SnapshotReason::Costly { limit, is_retry })
    }

    /// When the applier should attempt the snapshot that [`costly_reason`](Self::costly_reason)
    /// calls for, even if it applies no more entries.
    pub(super) fn costly_snapshot_due(&self, applied: Index, now: Instant) -> Due<SnapshotReason> {
        match self.costly_reason() {
            Some(why) if self.wants_snapshot(applied) => {
                self.snapshots.own.attempt_due(now).map(|()| why)
            }
            _ => Due::WhenWoken,
        }
    }

    /// Whether the applier must wait for a snapshot. It must if the unsaved state has reached its memory or disk limit,
    /// and a snapshot can free some of that.
    pub(super) fn is_applier_out_of_memory(&self) -> bool {
        let may_be_freed =
            self.wants_snapshot(self.applied.index) || self.snapshots.own.is_under_way();
        // Wait for disk space only while a snapshot is likely to fit. If other files have filled the disk, the wait
        // would never end, and would block reads as well.
        let may_fit = self.snapshots.own.failures < FAILURES_OF_A_FULL_DISK && self.has_room();
        may_be_freed && (self.unsaved.is_full() || (may_fit && self.unsaved.outruns_disk()))
    }

    /// Whether the applier is blocked by the current snapshot, and an incremental snapshot would unblock it sooner.
    /// That is assumed if `rest_bytes`, the part that remains to be written, is larger than the unsaved changes can be.
    pub(crate) fn is_applier_held_up_by(&self, rest_bytes: u64) -> bool {
        self.applied.index < self.commit_index
            && self.unsaved.is_full()
            && rest_bytes > self.unsaved.bounds.unsaved_bytes_max
    }

    /// Records the fraction of this peer's own snapshot that is written. Returns the fraction that should be written by
    /// now, so that the applier is not slowed down. Both are in thousandths.
    pub(crate) fn on_snapshot_progress(&mut self, permille_written: u32) -> u32 {
        self.wake.committed |= self.unsaved.is_full() || self.unsaved.outruns_disk();
        self.unsaved.set_progress(permille_written);
        self.unsaved.permille_due()
    }

    /// Whether memory is running out because no snapshot can be written. The peer then acts as if
    /// its disk had no room for entries, so that its applier keeps up and reads are still served.
    pub(super) fn lacks_room_for_snapshot(&self) -> bool {
        self.snapshots.own.failures >= FAILURES_OF_A_FULL_DISK && self.unsaved.is_urgent()
    }

    /// Whether this leader has too many entries that are not applied yet.
    pub(crate) fn is_overloaded(&self) -> bool {
        let memory_max = self.unsaved.bounds.unapplied_bytes_max;
        self.is_leader()
            && (self.applied.pending_bytes(&self.log) > self.options.unapplied_bytes_max
                || self.applied.pending_memory_bytes(&self.log) > memory_max)
    }

    /// Decides whether this follower refuses additional entries for now. Once it has refused some,
    /// it keeps refusing until its backlog is down to half of the limit.
    ///
    /// A follower that has applied all committed entries never refuses. Its backlog then consists of uncommitted
    /// entries. If those are from an earlier term, they can be committed only together with a later entry, so refusing
    /// that entry could block the cluster for ever.
    pub(super) fn refuses_entries(&mut self) -> bool {
        // Entries that wait for the applier take room on the disk too.
        let Bounds { unapplied_bytes_max, disk_bytes_max, .. } = self.unsaved.bounds;
        let bytes_max = unapplied_bytes_max.min(disk_bytes_max.saturating_mul(2));
        let bytes_max = if self.applied.is_backlogged { bytes_max / 2 } else { bytes_max };
        self.applied.is_backlogged = self.applied.index < self.commit_index
            && self.applied.pending_memory_bytes(&self.log) > bytes_max;
        self.applied.is_backlogged
    }
}

#[cfg(test)]
mod tests;
