//! Tracks the free space on a peer's disk, and derives how much the peer may write before its next
//! snapshot.
//!
//! The less space is free, the more often snapshots are taken. Otherwise the log could fill the
//! disk so far that no snapshot fits, and without a snapshot the log cannot be compacted.

use std::time::{Duration, Instant};

use oarlock_storage::SnapshotStage;

use crate::memory;

/// The applier measures the free space again if the last measurement is this old.
const AGE_MAX: Duration = Duration::from_millis(10);

/// Limits the disk space of the entries and state changes that are not in a snapshot yet. They may
/// take an eighth of the peer's share of the free space. That limit is never lower than
/// [`UNSAVED_BYTES_MIN`].
const FREE_PER_UNSAVED_BYTE: u64 = 8;
const UNSAVED_BYTES_MIN: u64 = 1 << 20;

pub(crate) struct DiskGauge {
    /// `None` if the storage does not report its free space.
    free_bytes: Option<u64>,
    measured_at: Option<Instant>,
}

impl DiskGauge {
    pub(crate) fn new(free_bytes: Option<u64>) -> Self {
        Self { free_bytes, measured_at: None }
    }

    /// Measures the disk again, if that is due.
    pub(crate) fn review(&mut self, stage: &dyn SnapshotStage, now: Instant) {
        if self.measured_at.is_none_or(|at| now >= at + AGE_MAX) {
            *self = Self { free_bytes: stage.free_bytes(), measured_at: Some(now) };
        }
    }

    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.free_bytes
    }

    /// This peer's share of the free space, assuming that all peers of the process use the same
    /// disk.
    pub(crate) fn own_bytes(&self) -> u64 {
        self.free_bytes.unwrap_or(u64::MAX) / memory::running_peers()
    }

    /// The size of the applied entries and their changes at which a snapshot must begin.
    pub(crate) fn unsaved_bytes_max(&self) -> u64 {
        (self.own_bytes() / FREE_PER_UNSAVED_BYTE).max(UNSAVED_BYTES_MIN)
    }
}
