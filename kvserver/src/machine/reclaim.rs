//! Decides how the disk space of deleted records is reclaimed.
//!
//! Normally, background compactions reclaim the space. But a compaction takes two snapshots: one starts it,
//! and a later one adopts its output. After a large deletion there may be too few writes to trigger that later
//! snapshot. So in that case the next snapshot *rewrites* the whole live state instead.
//!
//! If the rewrite would block writes, it is abandoned (it *yields*). Compactions can then reclaim the space, because
//! those writes will trigger more snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_keyspace::tree::compaction::wastes_space;

/// A snapshot is bloated if it is more than this many times the size of the live state.
const COPIES_MAX: u64 = 3;

/// How one snapshot reclaims the space of deleted records.
#[derive(Clone, Debug)]
pub(super) enum Reclaim {
    /// It starts a compaction if one is due.
    ByCompaction,
    /// It rewrites the state. If the rewrite is abandoned, it sets this flag.
    ByRewrite(Arc<AtomicBool>),
    /// The snapshot only writes the changes, including the deletions, and starts no compaction. A compaction that
    /// started now would not see those deletions yet, and would copy the deleted records.
    Later,
}

#[derive(Debug, Default)]
pub(super) struct Reclaimer {
    /// The size of the state when it was last frozen.
    frozen_bytes: u64,
    /// The same for the last snapshot that was published.
    saved_bytes: u64,
    /// Whether a rewrite was abandoned since the last published snapshot.
    has_yielded: Arc<AtomicBool>,
    /// `Some` while background compactions are reclaiming the space after a rewrite was abandoned. The value is the
    /// size of the snapshot when the compactions started. No new rewrite is planned during that time, because it would
    /// abort the compactions.
    compacting_from_bytes: Option<u64>,
    /// For each of the last two snapshots, the amount by which it exceeded the size of its live state.
    waste_bytes: [u64; 2],
}

impl Reclaimer {
    /// Starts from a snapshot whose live state has `saved_bytes`.
    pub(super) fn new(saved_bytes: u64) -> Self {
        Self { saved_bytes, ..Self::default() }
    }

    /// Plans the next snapshot. `state_bytes` is the size of the live state, and `snapshot_bytes` that of the previous
    /// snapshot.
    pub(super) fn plan(&mut self, state_bytes: u64, snapshot_bytes: u64) -> Reclaim {
        self.frozen_bytes = state_bytes;
        let has_halved = state_bytes < self.saved_bytes / 2;
        let is_bloated = snapshot_bytes > state_bytes.saturating_mul(COPIES_MAX);
        if self.has_yielded.load(Ordering::Acquire) {
            Reclaim::Later
        } else if (has_halved || is_bloated) && self.compacting_from_bytes.is_none() {
            Reclaim::ByRewrite(Arc::clone(&self.has_yielded))
        } else {
            Reclaim::ByCompaction
        }
    }

    /// The space that deleted and overwritten records occupy on disk. It is the smaller of the amounts in the last two
    /// snapshots.
    ///
    /// The amount in the latest snapshot alone would be too high, because it includes space that is about to be
    /// reclaimed: the compaction for it only starts with the next snapshot.
    pub(super) fn lasting_waste_bytes(&self) -> u64 {
        self.waste_bytes[0].min(self.waste_bytes[1])
    }

    /// Records that the snapshot which was planned last has been published with a size of `snapshot_bytes`.
    pub(super) fn on_published(&mut self, snapshot_bytes: u64) {
        self.saved_bytes = self.frozen_bytes;
        self.waste_bytes = [self.waste_bytes[1], snapshot_bytes.saturating_sub(self.saved_bytes)];
        if self.has_yielded.swap(false, Ordering::AcqRel) {
            self.compacting_from_bytes = Some(snapshot_bytes);
        }

        let are_compactions_done = !wastes_space(snapshot_bytes, self.saved_bytes);
        let do_compactions_fail =
            self.compacting_from_bytes.is_some_and(|from| wastes_space(snapshot_bytes, from));
        if are_compactions_done || do_compactions_fail {
            self.compacting_from_bytes = None;
        }
    }
}
