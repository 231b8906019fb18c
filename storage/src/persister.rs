//! The interface to a peer's durable state.

use std::fmt;
use std::sync::Arc;

use crate::{
    CompactionWriter, Entry, HardState, Payload, Snapshot, SnapshotFile, SnapshotMeta,
    StorageError, StorageId,
};

/// A peer's durable state. One thread at a time changes it, usually the log writer.
///
/// Both implementations guarantee:
/// 1. When [`persist`](Self::persist) or [`save_state_and_snapshot`](Self::save_state_and_snapshot)
///    returns `Ok`, all changes so far survive a crash of the process or the machine.
/// 2. Each call is atomic: after a crash, the whole batch is there or none of it.
/// 3. The snapshot and the start of the log change together: after a crash, both are old or both
///    are new.
/// 4. After the first error, every call fails with [`StorageError::Latched`] and changes nothing. A
///    failed sync is never retried. The exception is [`StorageError::NoSpace`], which is returned
///    before anything has changed.
/// 5. An invalid batch is the caller's bug, and panics before anything is written. A batch is
///    invalid if it leaves a gap, lowers a term, truncates at or below the snapshot, or votes twice
///    in a term.
pub trait Persister: Send {
    /// Takes the state that was recovered on opening. Call it once, before any other method; a
    /// second call panics.
    fn load(&mut self) -> Recovered;

    /// Makes `batch` durable with one write and one sync, whatever its size.
    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError>;

    /// Reserves disk space for `batch`, so that the next [`persist`](Self::persist) or
    /// [`save_state_and_snapshot`](Self::save_state_and_snapshot) with that batch cannot run out of
    /// space. Fails with [`StorageError::NoSpace`] if there is none now.
    ///
    /// `persist` reserves its space itself. Call this method before `save_state_and_snapshot`,
    /// because that method consumes the staged snapshot even if it fails for lack of space.
    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let _ = batch;
        Ok(())
    }

    /// Whether there is enough disk space to accept new entries. The call is cheap.
    ///
    /// When this becomes false, some disk space is still available. It is meant for entries that
    /// were already accepted, for terms and votes, and for the snapshot that frees space. The
    /// result becomes true again automatically once more space is available.
    fn has_room(&self) -> bool {
        true
    }

    /// Returns a handle with which any thread can write a snapshot while the log is being written.
    /// Such a snapshot is only *staged*: it takes effect when it is passed to
    /// `save_state_and_snapshot`.
    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage>;

    /// Returns a handle with which any thread can verify the checksums of the stored files. The
    /// default returns `None`, for a persister without files.
    #[doc(hidden)]
    fn scrubber(&self) -> Option<Arc<dyn Scrubber>> {
        None
    }

    /// Applies `batch` and then makes `staged` the current snapshot, durably and in one atomic
    /// step.
    ///
    /// Afterwards the log begins after the snapshot's last entry. If the log held that entry (same
    /// index and term), the later entries are kept; otherwise the whole log is dropped. This is the
    /// rule of `InstallSnapshot` (Figure 13, steps 6 and 7). A peer's own snapshot always keeps the
    /// later entries.
    ///
    /// Panics if the snapshot is not newer than the current one.
    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError>;

    /// The size of the Raft state in bytes, independent of how it is stored. It counts the term,
    /// the vote, the id of the snapshot's last entry, and the
    /// [`logical_bytes`](Entry::logical_bytes) of each later entry. It excludes the snapshot and
    /// any overhead in files.
    fn raft_state_bytes(&self) -> u64;

    /// The bytes written to the log since opening, including the padding to whole disk blocks. The
    /// default, for state in memory, is 0.
    fn written_bytes(&self) -> u64 {
        0
    }

    /// Whether [`persist`](Self::persist) never blocks, as with an in-memory persister. The default
    /// is false.
    ///
    /// If it is true, a Raft peer does not hand new entries to its log writer thread. The thread
    /// that appends them persists them directly, while it holds the peer's lock.
    #[doc(hidden)]
    fn writes_instantly(&self) -> bool {
        false
    }

    /// Oarlock does not use the result of this method. It remains so that existing persisters which
    /// implement it still compile. See `writes_instantly`.
    fn is_instant(&self) -> bool {
        false
    }

    /// Returns the `StorageId`, a random id that changes when the stored data is wiped. Other peers
    /// use it to detect that this peer has lost its data. The default implementation returns the id
    /// 0, which disables that detection.
    fn directory(&self) -> StorageId {
        StorageId::default()
    }

    /// Durably replaces the `StorageId`. A peer calls this when it finds that it has lost entries
    /// or votes that it had acknowledged, so that the other peers no longer count it in majorities.
    fn renumber(&mut self, storage_id: StorageId) -> Result<(), StorageError> {
        let _ = storage_id;
        Ok(())
    }
}

/// The changes that one call makes durable. They apply in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The new term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// Drop every entry with this index or above, before appending.
    pub truncate_from: Option<u64>,
    /// The entries to append. They follow the truncated log without a gap, and their terms never
    /// decrease.
    pub entries: Vec<Entry>,
}

impl Batch {
    /// Whether there is nothing to make durable.
    pub fn is_empty(&self) -> bool {
        self.hard_state.is_none() && self.truncate_from.is_none() && self.entries.is_empty()
    }
}

/// The state that a persister found when it was opened.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The last durable term and vote.
    pub hard_state: HardState,
    /// The current snapshot, if there is one.
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
}

/// Stages snapshots: writes them without making them current.
///
/// Any number may be under way at once. An unfinished one is removed when its writer is dropped, or
/// after a crash at the next opening.
pub trait SnapshotStage: Send + Sync {
    /// Begins an incremental or full snapshot with the metadata `meta`. Its content consists of the
    /// existing files `below`, which are reused, followed by one new file. The caller writes the
    /// new file to the returned writer.
    ///
    /// `below` must be empty, or be the first files of the current snapshot, in order. Consecutive
    /// files among them may be replaced by the result of compacting them.
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[SnapshotFile],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Begins to store the output of a compaction, which combines consecutive snapshot files into
    /// one. `last` is the newest of the input files. The default returns `None`, which means that
    /// the persister does not support compaction.
    #[doc(hidden)]
    fn begin_compaction(
        &self,
        last: &SnapshotFile,
    ) -> Result<Option<Box<dyn CompactionWriter>>, StorageError> {
        let _ = last;
        Ok(None)
    }

    /// The free space of the disk. The default is `None`, for unknown.
    #[doc(hidden)]
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Writes a whole snapshot from memory.
    fn write_all(
        &self,
        meta: SnapshotMeta,
        content: &[u8],
    ) -> Result<StagedSnapshot, StorageError> {
        let mut writer = self.begin(meta, &[])?;
        writer.write(content)?;
        writer.finish()
    }

    /// Copies `pieces` to a temporary file, and returns memory-mapped copies that the kernel can
    /// evict from memory. The copies do not survive a restart.
    ///
    /// Returns `None` if the bytes cannot be spilled, for example because the disk is full. The
    /// default always returns `None`.
    fn spill(&self, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
        let _ = pieces;
        None
    }

    /// Fails if corrupt bytes may have been read from any copy made by [`spill`](Self::spill).
    #[doc(hidden)]
    fn verify_spilled(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// Verifies the checksums of a running peer's files (*scrubbing*). It also stores a marker which
/// records that the peer's state has diverged from that of the other replicas.
pub trait Scrubber: Send + Sync {
    /// Reads from the disk all files that a restart could need, and returns a description of each
    /// corrupt one.
    ///
    /// An error means that the scrub itself could not run, for example for lack of memory or file
    /// descriptors. It does not indicate corruption.
    ///
    /// `should_continue` is called repeatedly with the number of bytes just read. It may sleep to
    /// limit the rate, and stops the scrub by returning false.
    fn scrub(
        &self,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Vec<String>, StorageError>;

    /// Whether the storage was [marked as diverged](Self::set_diverged) when it was opened.
    fn was_diverged(&self) -> bool;

    /// Durably sets or clears the marker which records that the peer's state has diverged.
    fn set_diverged(&self, is_diverged: bool) -> Result<(), StorageError>;
}

/// Lets a state machine move large values from memory to temporary files, until a snapshot has
/// stored them.
pub trait Spill: Send + Sync {
    /// Returns a memory-mapped copy of `value` if memory is short. `held_bytes` is the memory that
    /// the state machine uses for changes that are not in a snapshot yet.
    ///
    /// If the result is `None`, the caller keeps the value in memory.
    fn spill_if_short(&self, held_bytes: u64, value: &[u8]) -> Option<Payload>;

    /// Fails if corrupt bytes may have been read from any spilled copy.
    ///
    /// A state machine calls this before it passes values to another component that stores them
    /// permanently, because corruption would go undetected there. An example is the migration of a
    /// hash slot to another Raft group.
    #[doc(hidden)]
    fn verify_spilled(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

impl fmt::Debug for dyn Spill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spill")
    }
}

/// Writes the content of a staged snapshot, from start to end.
pub trait SnapshotWriter: Send {
    /// Appends `bytes` to the content. After [`StorageError::NoSpace`], none of them was appended.
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// How many bytes were written so far.
    fn len_bytes(&self) -> u64;

    /// Writes the end of the file, such as its checksums, after all content has been written.
    /// [`finish`](Self::finish) then needs no more disk space. Unlike `finish`, this may be called
    /// again after [`StorageError::NoSpace`].
    fn complete(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Gives back the log's preallocated space, which this writer may have borrowed on a full disk.
    /// The log cannot start a new segment until then, so call this before the snapshot waits for
    /// a write to the log. The content is kept, and a later write borrows again if it has to.
    #[doc(hidden)]
    fn return_borrowed_space(&mut self) {}

    /// Completes and syncs the snapshot. Its content is then on disk, but it becomes current, and
    /// survives a restart, only through [`Persister::save_state_and_snapshot`].
    ///
    /// Fails with [`StorageError::Damaged`] if [spilled](SnapshotStage::spill) bytes are corrupt,
    /// because the content may have been derived from them.
    fn finish(self: Box<Self>) -> Result<StagedSnapshot, StorageError>;
}

/// A snapshot that is complete and synced, but not yet current. Dropping it removes its file.
pub struct StagedSnapshot {
    /// The snapshot's metadata.
    pub meta: SnapshotMeta,
    /// A handle that only the persister which staged the snapshot can use.
    pub handle: Box<dyn std::any::Any + Send>,
}

impl fmt::Debug for StagedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StagedSnapshot({})", self.meta.last_included)
    }
}
