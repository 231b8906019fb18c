//! The interface to a peer's durable state.

use std::fmt;
use std::sync::Arc;

use crate::{
    Entry, HardState, Part, PartWriter, Payload, Snapshot, SnapshotMeta, StorageError, StorageId,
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
    /// `persist` does this itself. Call it before `save_state_and_snapshot`, which consumes the
    /// staged snapshot even if it fails.
    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let _ = batch;
        Ok(())
    }

    /// Whether there is room to accept new entries. The call is cheap.
    ///
    /// When this turns false, a reserve is still left: for entries already accepted, for terms and
    /// votes, and for the snapshot that frees space. It turns true again by itself once there is
    /// space.
    fn has_room(&self) -> bool {
        true
    }

    /// Returns a handle with which any thread can stage snapshots while the log is being written.
    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage>;

    /// Returns a handle with which any thread can verify the files. The default has no files.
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

    /// The logical size of the state: the hard state, the log's base, and each entry's
    /// [`logical_bytes`](Entry::logical_bytes). It excludes the snapshot and any overhead in files.
    fn raft_state_bytes(&self) -> u64;

    /// The bytes written to the log since opening, including the padding to whole disk blocks. The
    /// default, for state in memory, is 0.
    fn written_bytes(&self) -> u64 {
        0
    }

    /// Whether [`persist`](Self::persist) never waits, as in memory. A peer then appends entries under its
    /// lock, on whichever thread has them. The default is no.
    #[doc(hidden)]
    fn writes_instantly(&self) -> bool {
        false
    }

    /// Has no effect, and is kept for persisters that implement it.
    fn is_instant(&self) -> bool {
        false
    }

    /// The storage id, by which other peers detect that this peer has lost its data. The default is
    /// no id, and then they cannot detect it.
    fn directory(&self) -> StorageId {
        StorageId::default()
    }

    /// Durably replaces the storage id, because acknowledged entries or votes have been lost.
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
    /// Begins a snapshot of `meta` that reuses the parts `below`. The bytes written become its last
    /// part.
    ///
    /// `below` must be empty, or a prefix of the current snapshot's parts. A merged part may stand for
    /// those that it was made of.
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[Part],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Begins a part that is to replace `last` and some parts before it. The default is `None`, for a
    /// persister that stores no merged parts.
    #[doc(hidden)]
    fn begin_merged(&self, last: &Part) -> Result<Option<Box<dyn PartWriter>>, StorageError> {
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

    /// Copies `pieces` to the disk, and returns the copies, which are mapped and take no memory for
    /// good. They do not survive the process. The default is `None`, as on a disk without room.
    fn spill(&self, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
        let _ = pieces;
        None
    }

    /// Fails if wrong bytes may have been read from a copy that [`spill`](Self::spill) has made.
    #[doc(hidden)]
    fn verify_spilled(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// Verifies the files of a running peer, and keeps the mark which says that its state is wrong.
pub trait Scrubber: Send + Sync {
    /// Reads all needed files from the disk, and describes each damaged one. An error says nothing about
    /// a file's content: the process lacks memory or file descriptors, for example.
    ///
    /// `goes_on` is told the length of each piece that was read. It may pause, and ends the scrub by
    /// returning false.
    fn scrub(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<Vec<String>, StorageError>;

    /// Whether the storage was [marked as diverged](Self::set_diverged) when it was opened.
    fn was_diverged(&self) -> bool;

    /// Durably sets or removes the mark which says that the peer's state differs from the others'.
    fn set_diverged(&self, is_diverged: bool) -> Result<(), StorageError>;
}

/// The disk, as a place for a state machine's large values until a snapshot holds them.
pub trait Spill: Send + Sync {
    /// A mapped copy of `value`, if memory is short for a state machine that holds `held_bytes` of
    /// unsaved changes in it. With `None` the caller keeps the value in memory.
    fn spill_if_short(&self, held_bytes: u64, value: &[u8]) -> Option<Payload>;

    /// Fails if wrong bytes may have been read from any copy. A state machine asks before it gives its
    /// values away for good.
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

    /// Writes the data that follows the complete content, so that [`finish`](Self::finish) needs no
    /// more space. May be called again after [`StorageError::NoSpace`].
    fn complete(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Completes and syncs the snapshot. It is then durable, but becomes current only through
    /// [`Persister::save_state_and_snapshot`].
    ///
    /// Fails with [`StorageError::Damaged`] if [spilled](SnapshotStage::spill) bytes have changed, of
    /// which the content may be made.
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
