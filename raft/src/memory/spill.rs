//! *Spilling*: moves entries and large values to memory-mapped temporary files while memory is
//! short.
//!
//! A snapshot of a large state can take many seconds, and frees no memory until it is complete.
//! Spilling lets large writes continue in the meantime. It also bounds the memory use of a single
//! command that creates more data than fits in memory.
//!
//! Spilled data could be corrupted on disk. If it were then copied into a snapshot or a follower's
//! log, the corrupt bytes would get a new, valid checksum. So the checksums of spilled data are
//! verified before a snapshot is finished, and before a spilled entry is sent to a follower.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_storage::{Payload, SnapshotStage, Spill, StorageError};

use super::{Share, has_address_limit};
use crate::types::Entry;

/// Less data than this is not worth a file of its own.
const SPILLED_BYTES_MIN: usize = 16 << 10;

/// Spills a state machine's large values to disk when the peer's share of memory is running out.
pub(crate) struct Spiller {
    pub(crate) share: Share,
    pub(crate) stage: Arc<dyn SnapshotStage>,
    /// While the state machine holds more than this many bytes in memory, its large new values are
    /// spilled.
    state_bytes_max: AtomicU64,
}

impl Spiller {
    pub(crate) fn new(share: Share, stage: Arc<dyn SnapshotStage>) -> Self {
        let state_bytes_max = AtomicU64::new(share.unsaved_bytes_max() / 2);
        Self { share, stage, state_bytes_max }
    }

    pub(crate) fn set_state_bytes_max(&self, bytes: u64) {
        self.state_bytes_max.store(bytes, Ordering::Relaxed);
    }
}

impl Spill for Spiller {
    fn spill_if_short(&self, held_bytes: u64, value: &[u8]) -> Option<Payload> {
        if held_bytes <= self.state_bytes_max.load(Ordering::Relaxed) {
            return None;
        }
        spill(&*self.stage, &[value])?.pop()
    }

    fn verify_spilled(&self) -> Result<(), StorageError> {
        self.stage.verify_spilled()
    }
}

/// Replaces the payloads of `entries` by mapped copies. Returns whether it did.
pub(crate) fn spill_entries(stage: &dyn SnapshotStage, entries: &mut [Entry]) -> bool {
    let in_memory = entries.iter_mut().map(|entry| &mut entry.data);
    let in_memory: Vec<&mut Payload> = in_memory.filter(|data| !data.is_mapped()).collect();
    let pieces: Vec<&[u8]> = in_memory.iter().map(|data| &data[..]).collect();
    let Some(copies) = spill(stage, &pieces) else { return false };

    in_memory.into_iter().zip(copies).for_each(|(data, copy)| *data = copy);
    true
}

fn spill(stage: &dyn SnapshotStage, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
    let len: usize = pieces.iter().map(|piece| piece.len()).sum();
    // Under `ulimit -v`, spilling would not help: a mapped file counts against that limit just as
    // memory does.
    if len < SPILLED_BYTES_MIN || has_address_limit() {
        return None;
    }
    stage.spill(pieces)
}
