//! Decides how the disk space of deleted records is reclaimed.
//!
//! Merges reclaim it in the background, but a merge needs one snapshot to begin and another to take effect. After a
//! large deletion no further snapshot may come, so the next one *rewrites* the state. If writers would have to wait
//! for that, the rewrite yields: these writers bring the snapshots that merges need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_keyspace::tree::compaction::wastes_room;

/// A snapshot is bloated if it is more than this many times as long as the state.
const COPIES_MAX: u64 = 3;

/// What one snapshot does about deleted records.
#[derive(Clone, Debug)]
pub(super) enum Reclaim {
    /// It begins a merge, if one is due.
    ByMerges,
    /// It writes the state anew, or sets this flag and yields.
    ByRewrite(Arc<AtomicBool>),
    /// It only saves the deletions. A merge that began now would not see them, and copy the deleted records.
    Later,
}

#[derive(Debug, Default)]
pub(super) struct Reclaimer {
    /// The size of the state when it was last frozen.
    frozen_bytes: u64,
    /// The same for the last snapshot that was published.
    saved_bytes: u64,
    /// Whether a rewrite has yielded since then.
    has_yielded: Arc<AtomicBool>,
    /// While merges do the work of a rewrite: the length of the snapshot that they began with. Another rewrite would
    /// end them.
    merging_from_bytes: Option<u64>,
    /// By how much each of the last two snapshots was longer than its state.
    waste_bytes: [u64; 2],
}

impl Reclaimer {
    /// Begins with a snapshot whose state has `saved_bytes`.
    pub(super) fn new(saved_bytes: u64) -> Self {
        Self { saved_bytes, ..Self::default() }
    }

    /// Plans the snapshot of a state of `state_bytes`, which follows one of `snapshot_bytes`.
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

    /// The room that dead records take although a merge has had its chance. One begins only with the next snapshot.
    pub(super) fn lasting_waste_bytes(&self) -> u64 {
        self.waste_bytes[0].min(self.waste_bytes[1])
    }

    /// Notes that the snapshot which was planned last has become current, and has `snapshot_bytes`.
    pub(super) fn on_published(&mut self, snapshot_bytes: u64) {
        self.saved_bytes = self.frozen_bytes;
        self.waste_bytes = [self.waste_bytes[1], snapshot_bytes.saturating_sub(self.saved_bytes)];
        if self.has_yielded.swap(false, Ordering::AcqRel) {
            self.merging_from_bytes = Some(snapshot_bytes);
        }

        let are_merges_done = !wastes_room(snapshot_bytes, self.saved_bytes);
        let do_merges_fail =
            self.merging_from_bytes.is_some_and(|from| wastes_room(snapshot_bytes, from));
        if are_merges_done || do_merges_fail {
            self.merging_from_bytes = None;
        }
    }
}
