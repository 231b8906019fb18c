//! Decides how the disk space of deleted records is reclaimed.
//!
//! Normally, background compactions (*merges*) reclaim it. But a compaction starts with one snapshot and takes effect
//! with a later one, and after a large deletion no later snapshot may be triggered. So the next snapshot *rewrites* the
//! state instead.
//!
//! If writers would have to wait for the rewrite, it is abandoned (it *yields*). Those writers then trigger the
//! snapshots that compactions need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_keyspace::tree::compaction::wastes_space;

/// A snapshot is bloated if it is more than this many times the size of the live state.
const COPIES_MAX: u64 = 3;

/// How one snapshot reclaims the space of deleted records.
#[derive(Clone, Debug)]
pub(super) enum Reclaim {
    /// It starts a compaction if one is due.
    ByMerges,
    /// It rewrites the state. If the rewrite is abandoned, it sets this flag.
    ByRewrite(Arc<AtomicBool>),
    /// It only saves the deletions. A compaction that started now would not see them, and would copy the deleted
    /// records.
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
    /// Set while compactions replace an abandoned rewrite: the snapshot's size when they started. No rewrite is planned
    /// meanwhile, because it would abort them.
    merging_from_bytes: Option<u64>,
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
        } else if (has_halved || is_bloated) && self.merging_from_bytes.is_none() {
            Reclaim::ByRewrite(Arc::clone(&self.has_yielded))
        } else {
            Reclaim::ByMerges
        }
    }

    /// The space that dead records have occupied in both of the last two snapshots.
    ///
    /// The latest snapshot alone would overstate the waste, because a compaction starts only with the following one.
    pub(super) fn lasting_waste_bytes(&self) -> u64 {
        self.waste_bytes[0].min(self.waste_bytes[1])
    }

    /// Records that the snapshot which was planned last has been published with a size of `snapshot_bytes`.
    pub(super) fn on_published(&mut self, snapshot_bytes: u64) {
        self.saved_bytes = self.frozen_bytes;
        self.waste_bytes = [self.waste_bytes[1], snapshot_bytes.saturating_sub(self.saved_bytes)];
        if self.has_yielded.swap(false, Ordering::AcqRel) {
            self.merging_from_bytes = Some(snapshot_bytes);
        }

        let are_merges_done = !wastes_space(snapshot_bytes, self.saved_bytes);
        let do_merges_fail =
            self.merging_from_bytes.is_some_and(|from| wastes_space(snapshot_bytes, from));
        if are_merges_done || do_merges_fail {
            self.merging_from_bytes = None;
        }
    }
}
