//! The contract of durable state.

use std::fmt;
use std::sync::Arc;

use crate::{Entry, HardState, Part, Snapshot, SnapshotMeta, StorageError, StorageId};

/// A peer's durable state, owned by its log writer: the one thread that changes it.
///
/// Guarantees, of both implementations:
/// 1. When [`persist`](Self::persist) or [`save_state_and_snapshot`](Self::save_state_and_snapshot)
///    returns `Ok`, everything given so far survives a crash of the process and of the machine.
/// 2. Each call is atomic: after a crash the whole batch is there, or none of it.
/// 3. The snapshot and the log's start move together: after a crash both are old or both are new.
/// 4. After the first error the persister is dead: every later call fails with
///    [`StorageError::Latched`] and touches nothing. It never tries a failed sync again. Only
///    [`StorageError::NoSpace`] is no such error: it comes before anything was changed.
/// 5. A batch that would break the log's shape (a gap, a falling term, a truncation at or below the
///    snapshot, a second vote in one term) is our own bug: it panics before anything is written.
pub trait Persister: Send {
    /// Takes the state that was found at opening. Called once, before anything else; a second call panics.
    fn load(&mut self) -> Recovered;

    /// Makes `batch` durable: one write and one sync, however much is in it.
    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError>;

    /// Finds space, so that the next call of [`persist`](Self::persist) or
    /// [`save_state_and_snapshot`](Self::save_state_and_snapshot), with this very batch, does not
    /// fail for want of space; [`StorageError::NoSpace`] if that cannot be had now. The former does
    /// it by itself; the latter does not, because its snapshot would be lost.
    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let _ = batch;
        Ok(())
    }

    /// Whether new entries had better be taken on. Once this is false there is still some room, a
    /// reserve: for what is under way already, for terms and votes, and for the snapshot that gives
    /// space back. It becomes true again by itself when there is space. Cheap.
    fn has_room(&self) -> bool {
        true
    }

    /// A way to write snapshots aside, usable from any thread while the log goes on.
    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage>;

    /// Makes `staged` the current snapshot, and `batch` (which comes before it in the order of
    /// mutations) durable, in one atomic step.
    ///
    /// Afterwards the log begins behind `staged`'s last entry. Entries after it are kept if the log
    /// held exactly that entry (index and term), else the whole log is dropped: that is the rule of
    /// `InstallSnapshot` (the paper's Figure 13, steps 6 and 7), and a peer's own snapshot of its
    /// log always meets the first case. A snapshot not newer than the current one panics.
    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError>;

    /// The size of the logical state: hard state, the log's base, and each entry's
    /// [`logical_bytes`](Entry::logical_bytes). Not the size of files, and without the snapshot.
    fn raft_state_bytes(&self) -> u64;

    /// How many bytes of the log were written since this was opened, with what fills blocks of the disk. Default: 0,
    /// for state in memory.
    fn written_bytes(&self) -> u64 {
        0
    }

    /// Without effect. It stays for persisters that implement it.
    fn is_instant(&self) -> bool {
        false
    }

    /// The random number of this state. Other peers notice by it that a peer has lost its state. Default: none, and then they
    /// do not notice.
    fn directory(&self) -> StorageId {
        StorageId::default()
    }

    /// Gives the state another number, durably, because it has lost entries or votes that it had acknowledged.
    fn renumber(&mut self, directory: StorageId) -> Result<(), StorageError> {
        let _ = directory;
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
    /// Entries to append: contiguous, right behind the (truncated) log, terms never falling.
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
    /// The log behind the snapshot, contiguous.
    pub entries: Vec<Entry>,
}

/// Writes snapshots aside. Any number may be under way at once; an unfinished one is dropped with
/// its handle, or at the next opening.
pub trait SnapshotStage: Send + Sync {
    /// Begins a snapshot of `meta` that goes on from `below`: its first parts are these, and what is
    /// written becomes the last. They are the first of the snapshot that is current, or none.
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[Part],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError>;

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
}

/// A snapshot being written aside, from its beginning to its end.
pub trait SnapshotWriter: Send {
    /// Appends `bytes` to the content: all of them, or, after [`StorageError::NoSpace`], none.
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// How many bytes were written so far.
    fn len_bytes(&self) -> u64;

    /// Writes whatever is needed behind the content, which is complete: after this,
    /// [`finish`](Self::finish) needs no more space. After [`StorageError::NoSpace`] it may be
    /// called again.
    fn complete(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Completes and syncs the content. It is durable, but not current, until
    /// [`Persister::save_state_and_snapshot`] takes it.
    fn finish(self: Box<Self>) -> Result<StagedSnapshot, StorageError>;
}

/// A snapshot that is complete and synced, but not current yet. Dropped, its file is removed.
pub struct StagedSnapshot {
    /// What it stands for.
    pub meta: SnapshotMeta,
    /// The staging implementation's own handle; only the persister it came from can take it.
    pub handle: Box<dyn std::any::Any + Send>,
}

impl fmt::Debug for StagedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StagedSnapshot({})", self.meta.last_included)
    }
}
