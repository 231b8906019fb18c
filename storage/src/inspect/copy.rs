//! Creates a directory from a snapshot and a log that come from a backup or a corrupt directory.

use std::path::Path;
use std::sync::Arc;

use crate::fs::{Fs, RealFs};
use crate::{
    Batch, Entry, HardState, Identity, Persister, Snapshot, SnapshotMeta, SnapshotWriter,
    StorageError,
};
use crate::{DiskOptions, DiskPersister};

/// The most entries in one batch.
const BATCH_ENTRIES_MAX: usize = 1024;
/// A batch ends with the entry that brings it to this size.
const BATCH_BYTES: usize = 4 << 20;

/// Builds a new data directory. The caller first writes the snapshot, if there is one, and then
/// appends the entries after it. Each call is durable when it returns. Drop this value before a
/// node opens the directory.
pub struct Copy(DiskPersister);

impl Copy {
    /// Creates `dir`, which may exist if it is empty. The new directory has `current_term` and no
    /// vote.
    pub fn begin(dir: &Path, identity: Identity, current_term: u64) -> Result<Self, StorageError> {
        Self::begin_for(dir, identity, current_term, u64::MAX)
    }

    /// Like [`begin`](Self::begin), but sizes the segments for about `entry_count` entries, so that
    /// a short log takes little disk space.
    #[doc(hidden)]
    pub fn begin_for(
        dir: &Path,
        identity: Identity,
        current_term: u64,
        entry_count: u64,
    ) -> Result<Self, StorageError> {
        const SEGMENT_BYTES_MIN: u64 = 64 << 10;
        const USUAL_ENTRY_BYTES: u64 = 128;

        let usual = DiskOptions::new(identity.node_id);
        let segment_bytes = entry_count
            .saturating_mul(USUAL_ENTRY_BYTES)
            .clamp(SEGMENT_BYTES_MIN, usual.segment_bytes);
        let cluster_id = Some(identity.cluster_id);
        let options = DiskOptions { cluster_id, segment_bytes, prepare_spares: false, ..usual };
        Self::begin_on(Arc::new(RealFs), dir, &options, current_term)
    }

    /// [`begin`](Self::begin), on any file system.
    pub(super) fn begin_on(
        fs: Arc<dyn Fs>,
        dir: &Path,
        options: &DiskOptions,
        current_term: u64,
    ) -> Result<Self, StorageError> {
        let mut persister = DiskPersister::open_on(fs, dir, options)?;
        let found = persister.load();
        assert!(found.snapshot.is_none() && found.entries.is_empty(), "it is empty");
        let hard_state = HardState { current_term, voted_for: None };
        persister.persist(&Batch { hard_state: Some(hard_state), ..Batch::default() })?;
        Ok(Self(persister))
    }

    /// Begins the snapshot. The caller writes its content, and passes the writer to
    /// [`keep`](Self::keep).
    pub fn snapshot(&self, meta: SnapshotMeta) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.0.snapshot_stage().begin(meta, &[])
    }

    /// Completes the snapshot.
    pub fn keep(&mut self, snapshot: Box<dyn SnapshotWriter>) -> Result<(), StorageError> {
        self.0.save_state_and_snapshot(&Batch::default(), snapshot.finish()?).map(drop)
    }

    /// Writes and completes a copy of `snapshot`.
    pub fn write_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let mut writer = self.snapshot(snapshot.meta.clone())?;
        for file in snapshot.files() {
            writer.write(file)?;
        }
        self.keep(writer)
    }

    /// Appends entries to the log.
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), StorageError> {
        let mut batch = Batch::default();
        let mut bytes = 0;
        for entry in entries {
            bytes += entry.data.len();
            batch.entries.push(entry.clone());
            if batch.entries.len() >= BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES {
                self.0.persist(&std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        self.0.persist(&batch)
    }
}
