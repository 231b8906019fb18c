//! Records what each disk has confirmed as durable. The checks compare this record with what recovery finds after a
//! crash, and with what the peer claims in its messages.

use std::collections::VecDeque;
use std::sync::Arc;

use oarlock_storage::{
    Batch, DiskPersister, Entry, EntryId, HardState, Persister, Recovered, Snapshot, SnapshotMeta,
    SnapshotStage, StagedSnapshot, StorageError, StorageId,
};
use parking_lot::Mutex;

use crate::engine::fingerprint::{add_bytes, add_number};

/// The contents of a data directory, with fingerprints in place of payloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DurableState {
    pub(crate) hard_state: HardState,
    /// The last entry that the snapshot covers.
    pub(crate) base: EntryId,
    /// The snapshot's configuration, encoded.
    pub(crate) configuration: Arc<[u8]>,
    /// The id and the fingerprint of each entry after the snapshot.
    entries: VecDeque<(EntryId, u64)>,
}

/// One atomic call of a persister.
#[derive(Clone, Debug)]
struct DiskWrite {
    batch: Batch,
    snapshot: Option<SnapshotMeta>,
}

fn id_and_fingerprint(entry: &Entry) -> (EntryId, u64) {
    (entry.id, add_bytes(add_number(0, u64::from(entry.tag)), &entry.data))
}

impl DurableState {
    pub(crate) fn of(recovered: &Recovered) -> Self {
        let snapshot = recovered.snapshot.as_ref();
        let meta = snapshot.map_or_default(|snapshot| snapshot.meta.clone());
        Self {
            hard_state: recovered.hard_state,
            base: meta.last_included,
            configuration: meta.configuration,
            entries: recovered.entries.iter().map(id_and_fingerprint).collect(),
        }
    }

    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |(id, _)| *id)
    }

    /// The id of the entry at `index`, if that entry is in the log or is the last entry of the snapshot.
    pub(crate) fn id_at(&self, index: u64) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        let position = index.checked_sub(self.base.index + 1)?;
        self.entries.get(position as usize).map(|(id, _)| *id)
    }

    /// Whether the log holds the entry `id`, or the snapshot covers its index.
    pub(crate) fn covers(&self, id: EntryId) -> bool {
        id.index < self.base.index || self.id_at(id.index) == Some(id)
    }

    fn apply(&mut self, write: &DiskWrite) {
        let Batch { hard_state, truncate_from, entries } = &write.batch;
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        if let Some(from) = *truncate_from {
            self.entries.retain(|(id, _)| id.index < from);
        }
        self.entries.extend(entries.iter().map(id_and_fingerprint));

        if let Some(meta) = &write.snapshot {
            // The entries after a new snapshot are kept only if the log contains the snapshot's last entry (Figure 13
            // of the Raft paper).
            let base = meta.last_included;
            if self.id_at(base.index) == Some(base) {
                self.entries.drain(..(base.index - self.base.index) as usize);
            } else {
                self.entries.clear();
            }
            self.base = base;
            self.configuration = Arc::clone(&meta.configuration);
        }
    }
}

/// The state that a disk has acknowledged, and the one write that it has begun but not completed.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskWitness {
    pub(crate) acknowledged: DurableState,
    in_progress: Option<DiskWrite>,
}

impl DiskWitness {
    /// Whether recovery may find `state`.
    pub(crate) fn allows(&self, state: &DurableState) -> bool {
        *state == self.acknowledged || self.with_write_in_progress().as_ref() == Some(state)
    }

    /// The state after the write in progress, if there is one.
    pub(crate) fn with_write_in_progress(&self) -> Option<DurableState> {
        let write = self.in_progress.as_ref()?;
        let mut state = self.acknowledged.clone();
        state.apply(write);
        Some(state)
    }

    /// Starts again from the `state` that was found on the disk.
    pub(crate) fn reset(&mut self, state: DurableState) {
        *self = Self { acknowledged: state, in_progress: None };
    }
}

/// The real persister, with every write reported to a [`DiskWitness`].
pub(crate) struct WitnessedPersister {
    inner: DiskPersister,
    /// Already loaded from `inner`, for the check of recovery.
    recovered: Option<Recovered>,
    witness: Arc<Mutex<DiskWitness>>,
}

impl WitnessedPersister {
    pub(crate) fn new(
        inner: DiskPersister,
        recovered: Recovered,
        witness: Arc<Mutex<DiskWitness>>,
    ) -> Self {
        Self { inner, recovered: Some(recovered), witness }
    }

    /// Calls `perform`, which must carry out `write`, and records the result.
    fn witness<T>(
        &mut self,
        write: DiskWrite,
        perform: impl FnOnce(&mut DiskPersister) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let result = perform(&mut self.inner);

        let mut witness = self.witness.lock();
        witness.in_progress = match &result {
            Ok(_) => {
                witness.acknowledged.apply(&write);
                None
            }
            // A write that is refused for lack of space has changed nothing.
            Err(StorageError::NoSpace { .. }) => None,
            Err(_) => Some(write),
        };
        result
    }
}

impl Persister for WitnessedPersister {
    fn load(&mut self) -> Recovered {
        self.recovered.take().expect("a persister is loaded once")
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let write = DiskWrite { batch: batch.clone(), snapshot: None };
        self.witness(write, |inner| inner.persist(batch))
    }

    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage> {
        self.inner.snapshot_stage()
    }

    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError> {
        let write = DiskWrite { batch: batch.clone(), snapshot: Some(staged.meta.clone()) };
        self.witness(write, |inner| inner.save_state_and_snapshot(batch, staged))
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.inner.make_room(batch)
    }

    fn has_room(&self) -> bool {
        self.inner.has_room()
    }

    fn raft_state_bytes(&self) -> u64 {
        self.inner.raft_state_bytes()
    }

    fn directory(&self) -> StorageId {
        self.inner.directory()
    }

    fn renumber(&mut self, directory: StorageId) -> Result<(), StorageError> {
        self.inner.renumber(directory)
    }
}
