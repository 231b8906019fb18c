//! Decides how the disk space of deleted records is reclaimed.
//!
//! Merges reclaim it in the background, but a merge needs one snapshot to begin and another to take effect. After a
//! large deletion no further snapshot may come, so the next one *rewrites* the state. If writers would have to wait
//! for that, the rewrite yields: these writers bring the snapshots that merges need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
    /// The size of the records when they were last frozen.
    frozen_bytes: u64,
    /// The same for the last snapshot that was published.
    saved_bytes: u64,
    /// Whether a rewrite has yielded since then.
    has_yielded: Arc<AtomicBool>,
    /// Whether a rewrite has yielded since the snapshot became bloated. Another would end the merges.
    relies_on_merges: bool,
}

impl Reclaimer {
    /// Begins with a snapshot whose records have `saved_bytes`.
    pub(super) fn new(saved_bytes: u64) -> Self {
        Self { saved_bytes, ..Self::default() }
    }

    /// Plans the snapshot of records of `record_bytes`, which follows one of `snapshot_bytes`.
    pub(super) fn plan(&mut self, record_bytes: u64, snapshot_bytes: u64) -> Reclaim {
        self.frozen_bytes = record_bytes;
        if self.has_yielded.load(Ordering::Acquire) {
            self.relies_on_merges = true;
            return Reclaim::Later;
        }

        let is_bloated = snapshot_bytes > record_bytes.saturating_mul(COPIES_MAX);
        self.relies_on_merges &= is_bloated;
        if record_bytes < self.saved_bytes / 2 || (is_bloated && !self.relies_on_merges) {
            Reclaim::ByRewrite(Arc::clone(&self.has_yielded))
        } else {
            Reclaim::ByMerges
        }
    }

    /// Notes that the snapshot which was planned last has become current.
    pub(super) fn on_published(&mut self) {
        self.saved_bytes = self.frozen_bytes;
        self.has_yielded.store(false, Ordering::Release);
    }
}
