//! A persister in memory, for simulations and the lab suites. A test simulates a crash by starting
//! a new peer from a copy of the state.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::log_shape::LogShape;
use crate::snapshot::SnapshotFileId;
use crate::{
    Batch, CompactionWriter, Entry, Persister, Recovered, Snapshot, SnapshotFile, SnapshotMeta,
    SnapshotStage, SnapshotWriter, StagedSnapshot, StorageError, StorageId,
};

/// Durable state that lives as long as its handles.
///
/// Clones share the state. A test gives one clone to the Raft peer and keeps another. It uses its
/// own clone to query sizes, and to take a [`copy`](Self::copy) for a restart.
#[derive(Clone)]
pub struct MemoryPersister {
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Default)]
struct State {
    shape: LogShape,
    entries: Vec<Entry>,
    snapshot: Option<Snapshot>,
    loaded: bool,
    room: MemoryRoom,
    storage_id: StorageId,
}

/// The amount of free disk space that a [`MemoryPersister`] simulates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemoryRoom {
    /// No limit.
    #[default]
    Enough,
    /// The disk is nearly full. `Persister::has_room` returns false, so that new entries are not
    /// accepted, but all writes still succeed.
    Reserve,
    /// Entries do not fit; terms, votes and snapshots do.
    NoEntries,
}

impl MemoryPersister {
    /// An empty persister: term 0, no vote, no log, no snapshot.
    pub fn new() -> Self {
        let state = State { storage_id: StorageId::of_new(), ..State::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// An independent copy of the current state, which can be loaded once, like a newly opened
    /// directory.
    ///
    /// Later writes to the original do not reach the copy, so an old peer that still runs cannot
    /// affect its successor.
    #[must_use]
    pub fn copy(&self) -> Self {
        let state = State { loaded: false, ..self.state.lock().clone() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets the amount of free disk space to simulate.
    pub fn set_room(&self, room: MemoryRoom) {
        self.state.lock().room = room;
    }

    /// The current snapshot, if there is one.
    pub fn snapshot(&self) -> Option<Snapshot> {
        self.state.lock().snapshot.clone()
    }

    /// The size of the current snapshot's content in bytes; 0 without one.
    pub fn snapshot_bytes(&self) -> usize {
        self.state.lock().snapshot.as_ref().map_or(0, Snapshot::len)
    }
}

impl Default for MemoryPersister {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    fn apply(&mut self, batch: &Batch) {
        self.shape.check(batch);
        self.shape.apply(batch);
        if let Some(from) = batch.truncate_from {
            let kept = from - self.shape.base.index - 1;
            self.entries.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        }
        self.entries.extend_from_slice(&batch.entries);
        assert_eq!(self.entries.len(), self.shape.entry_count(), "the log and its shape agree");
    }

    fn install(&mut self, snapshot: Snapshot) {
        let last_included = snapshot.meta.last_included;
        self.shape.compact(last_included);
        let dropped = self.entries.len() - self.shape.entry_count();
        self.entries.drain(..dropped);
        self.snapshot = Some(snapshot);
    }
}

impl Persister for MemoryPersister {
    fn load(&mut self) -> Recovered {
        let mut state = self.state.lock();
        assert!(!state.loaded, "a persister is loaded once; take a copy() to restart from");
        state.loaded = true;
        Recovered {
            hard_state: state.shape.hard_state,
            snapshot: state.snapshot.clone(),
            entries: state.entries.clone(),
        }
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.make_room(batch)?;
        self.state.lock().apply(batch);
        Ok(())
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let has_room = self.state.lock().room != MemoryRoom::NoEntries;
        if has_room || batch.entries.is_empty() {
            return Ok(());
        }
        let source = io::ErrorKind::StorageFull.into();
        Err(StorageError::NoSpace { operation: "append to", path: "memory".into(), source })
    }

    fn has_room(&self) -> bool {
        self.state.lock().room == MemoryRoom::Enough
    }

    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage> {
        Arc::new(MemoryStage)
    }

    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError> {
        let written = staged.handle.downcast::<StagedContent>().expect("staged by this persister");
        let snapshot = Snapshot::on(&written.below, staged.meta, Arc::new(written.content));
        let mut state = self.state.lock();
        let current = state.snapshot.as_ref().map_or(&[][..], Snapshot::files);
        let mut rest = current.iter();
        let is_next = |below: &SnapshotFile| {
            if below.id().is_compacted() {
                rest.any(|now| now.last_included == below.last_included)
            } else {
                rest.next().is_some_and(|now| below.is(now))
            }
        };
        assert!(written.below.iter().all(is_next), "reused files are of the current snapshot");

        // Check everything first, so that an invalid call changes nothing before it panics.
        state.shape.check(batch);
        state.shape.check_newer(snapshot.meta.last_included);
        state.apply(batch);
        state.install(snapshot.clone());
        Ok(snapshot)
    }

    fn raft_state_bytes(&self) -> u64 {
        self.state.lock().shape.raft_state_bytes()
    }

    fn writes_instantly(&self) -> bool {
        true
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn directory(&self) -> StorageId {
        self.state.lock().storage_id
    }

    fn renumber(&mut self, storage_id: StorageId) -> Result<(), StorageError> {
        self.state.lock().storage_id = storage_id;
        Ok(())
    }
}

/// Writes snapshots into memory.
struct MemoryStage;

impl SnapshotStage for MemoryStage {
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[SnapshotFile],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let written = StagedContent { below: below.to_vec(), content: Vec::new() };
        Ok(Box::new(MemoryWriter { meta, written }))
    }

    fn begin_compaction(
        &self,
        last: &SnapshotFile,
    ) -> Result<Option<Box<dyn CompactionWriter>>, StorageError> {
        Ok(Some(Box::new(MemoryCompactionWriter {
            id: last.id().after_compaction(),
            content: Vec::new(),
        })))
    }
}

struct MemoryCompactionWriter {
    id: SnapshotFileId,
    content: Vec<u8>,
}

impl Write for MemoryCompactionWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.content.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CompactionWriter for MemoryCompactionWriter {
    fn len_bytes(&self) -> u64 {
        self.content.len() as u64
    }

    fn finish(self: Box<Self>) -> Result<SnapshotFile, StorageError> {
        Ok(SnapshotFile::with_id(self.id, Arc::new(self.content)))
    }
}

struct MemoryWriter {
    meta: SnapshotMeta,
    written: StagedContent,
}

struct StagedContent {
    below: Vec<SnapshotFile>,
    content: Vec<u8>,
}

impl SnapshotWriter for MemoryWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.written.content.extend_from_slice(bytes);
        Ok(())
    }

    fn len_bytes(&self) -> u64 {
        self.written.content.len() as u64
    }

    fn finish(self: Box<Self>) -> Result<StagedSnapshot, StorageError> {
        Ok(StagedSnapshot { meta: self.meta, handle: Box::new(self.written) })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{EntryId, HardState};

    fn append(index: u64) -> Batch {
        let id = EntryId::new(index, 1);
        Batch {
            hard_state: Some(HardState { current_term: 1, voted_for: Some(2) }),
            entries: vec![Entry { id, tag: 3, data: b"x"[..].into() }],
            ..Batch::default()
        }
    }

    #[test]
    fn a_copy_and_its_original_do_not_affect_each_other() {
        let mut old = MemoryPersister::new();
        old.load();
        old.persist(&append(1)).unwrap();
        let mut new = old.copy();
        old.persist(&append(2)).unwrap();
        let found = new.load();
        assert_eq!(found.entries.len(), 1);
        assert_eq!(found.hard_state.voted_for, Some(2));
        new.persist(&append(2)).unwrap();
        new.persist(&append(3)).unwrap();
        assert_eq!(old.copy().load().entries.len(), 2);
    }

    #[test]
    fn sizes_can_be_asked_through_another_handle() {
        let mut writer = MemoryPersister::new();
        let watcher = writer.clone();
        writer.persist(&append(1)).unwrap();
        assert_eq!(watcher.raft_state_bytes(), crate::log_shape::FIXED_BYTES + 14);
        assert_eq!(watcher.snapshot_bytes(), 0);
        let meta = SnapshotMeta { last_included: EntryId::new(1, 1), ..SnapshotMeta::default() };
        let staged = writer.snapshot_stage().write_all(meta, b"state").unwrap();
        writer.save_state_and_snapshot(&Batch::default(), staged).unwrap();
        assert_eq!(watcher.snapshot_bytes(), 5);
        assert_eq!(watcher.raft_state_bytes(), crate::log_shape::FIXED_BYTES);
    }

    #[test]
    fn a_full_disk_rejects_entries_but_accepts_votes() {
        let mut persister = MemoryPersister::new();
        persister.set_room(MemoryRoom::NoEntries);
        let error = persister.persist(&append(1)).unwrap_err();
        assert_matches!(error, StorageError::NoSpace { .. }, "{error}");
        let vote = Batch { entries: Vec::new(), ..append(1) };
        persister.persist(&vote).unwrap();
        persister.set_room(MemoryRoom::Reserve);
        assert!(!persister.has_room());
        persister.persist(&append(1)).unwrap();
        assert_eq!(persister.copy().load().entries.len(), 1);
    }

    #[test]
    #[should_panic(expected = "loaded once")]
    fn a_second_load_panics() {
        let mut persister = MemoryPersister::new();
        persister.load();
        persister.load();
    }
}
