//! Durable state in a directory: a segmented write-ahead log, a second copy of the hard state, and
//! snapshot files.
//!
//! Each call of [`Persister::persist`] appends one batch to the log, with one write and one sync. A
//! new term or vote costs another sync, for the second copy. The log is authoritative: a snapshot
//! file counts only once a *mark* in a batch refers to it.

pub(crate) mod directory;
pub(crate) mod files;
pub(crate) mod lock_file;
pub(crate) mod reading;
pub(crate) mod recovery;
pub(crate) mod remover;
pub(crate) mod scrub;
pub(crate) mod segment;
pub(crate) mod segment_pool;
pub(crate) mod snapshot;
pub(crate) mod spill;
pub(crate) mod vote;
pub(crate) mod wal;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::format::{Changes, LogState, Mark, extent_of};
use crate::fs::{Fs, RealFs};
use crate::log_shape::LogShape;
use crate::snapshot::PartId;
use crate::{
    Batch, EntryId, Identity, Part, Persister, Recovered, Scrubber, Snapshot, SnapshotStage,
    StagedSnapshot, StorageError, StorageId,
};
use directory::DirectoryAnchor;
use files::Files;
use lock_file::LockFile;
use remover::Remover;
use scrub::{DiskScrubber, NeededFiles};
use snapshot::DiskStage;
use vote::VoteFile;
use wal::Wal;

/// The previous snapshot is dropped early only if it takes this much more than twice the new one.
const OUTGROWN_BYTES_MIN: u64 = 32 << 20;

/// The settings for opening a directory.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The node that owns the directory. Another node's directory is refused.
    pub node_id: u64,
    /// The cluster that the directory must belong to. `None` accepts the stored id, and gives a new
    /// directory the id 0.
    pub cluster_id: Option<u64>,
    /// The size of a log segment, in bytes. A larger batch gets a larger segment. Opening a
    /// directory copies at most one segment.
    pub segment_bytes: u64,
    /// Whether snapshots and recovered segments are memory-mapped; otherwise they are read into
    /// memory. Turn it off where other programs may truncate files, as on network file systems.
    pub map_files: bool,
    /// Whether a thread fills the next segment with zeros ahead of time.
    pub prepare_spares: bool,
}

impl DiskOptions {
    /// The default options for node `node_id`: 16 MiB segments, mapped files, spare segments.
    pub fn new(node_id: u64) -> Self {
        Self {
            node_id,
            cluster_id: None,
            segment_bytes: 16 << 20,
            map_files: true,
            prepare_spares: true,
        }
    }
}

/// The persister on disk.
///
/// Invariants:
/// 1. `state` and `shape` are the result of all durable batches.
/// 2. At most one write and its sync are in flight.
/// 3. Data that is still needed is never overwritten.
/// 4. Once `failure` is set, nothing is written.
pub struct DiskPersister {
    files: Arc<Files>,
    identity: Identity,
    storage_id: StorageId,
    anchor: DirectoryAnchor,
    pub(crate) state: LogState,
    pub(crate) shape: LogShape,
    pub(crate) wal: Wal,
    vote: VoteFile,
    snapshots: Arc<DiskStage>,
    pub(crate) files_of: FilesOf,
    /// Whether the current snapshot was unreadable, so that recovery fell back on the previous one.
    /// The next snapshot must not keep the damaged one as its fallback.
    current_is_damaged: bool,
    /// Whether the directory was marked as diverged when it was opened.
    was_diverged: bool,
    /// What a scrub is to read. A file leaves this list before it is removed.
    needed: Arc<Mutex<NeededFiles>>,
    recovered: Option<Recovered>,
    /// The first error, after which every call is refused.
    failure: Option<String>,
    /// Removes old files in the background, if `prepare_spares` is set. It is dropped before the
    /// lock, so the lock is held until all removals have ended.
    remover: Option<Remover>,
    _lock: LockFile,
}

impl DiskPersister {
    /// Opens the directory, or creates it. When this returns, the snapshot and the log after it are
    /// completely verified and durable. Older segments are only a fallback for a damaged snapshot,
    /// so normally only their heads are read.
    ///
    /// A write that a crash cut short was never acknowledged, and is dropped. Errors:
    /// - [`StorageError::Damaged`] for any other damage. Nothing is changed.
    /// - [`StorageError::InUse`] if a process has the directory open.
    /// - [`StorageError::Foreign`] if the directory belongs to another node or cluster.
    pub fn open(dir: &Path, options: DiskOptions) -> Result<Self, StorageError> {
        Self::open_on(Arc::new(RealFs), dir, &options)
    }

    /// Like [`open`](Self::open), with a handle that simulates a power cut by undoing unsynced
    /// writes.
    #[cfg(feature = "power-cut")]
    pub fn open_with_power_cut(
        dir: &Path,
        options: &DiskOptions,
    ) -> Result<(Self, crate::PowerCut), StorageError> {
        let (power, disk) = crate::PowerCut::new();
        Ok((Self::open_on(Arc::new(disk), dir, options)?, power))
    }

    /// [`open`](Self::open), on a simulated disk.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub fn open_simulated(
        disk: &crate::SimFs,
        options: &DiskOptions,
    ) -> Result<Self, StorageError> {
        Self::open_on(Arc::new(disk.clone()), Path::new("simulated"), options)
    }

    /// [`open`](Self::open), on any file system.
    pub(crate) fn open_on(
        fs: Arc<dyn Fs>,
        dir: &Path,
        options: &DiskOptions,
    ) -> Result<Self, StorageError> {
        recovery::open(Arc::new(Files::new(fs, dir)), options)
    }

    /// Reads the node and cluster that `dir` belongs to, without opening it. Returns `None` if it
    /// is not a data directory yet.
    pub fn read_identity(dir: &Path) -> Result<Option<Identity>, StorageError> {
        directory::read_identity(&Files::new(Arc::new(RealFs), dir))
    }

    /// Checks that [`open`](Self::open) would make a new store in `dir`, which exists and has no
    /// identity. Fails if it holds the remains of a store, or another program's files.
    pub fn check_is_empty(dir: &Path) -> Result<(), StorageError> {
        directory::check_nothing_is_lost(&Files::new(Arc::new(RealFs), dir))
    }

    /// The node and cluster that this directory belongs to.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The cluster this directory belongs to.
    pub fn cluster_id(&self) -> u64 {
        self.identity.cluster_id
    }

    /// Whether [`load`](Persister::load), which was not called yet, will find no entry and no snapshot.
    #[doc(hidden)]
    pub fn is_blank(&self) -> bool {
        self.recovered.as_ref().is_some_and(|it| it.snapshot.is_none() && it.entries.is_empty())
    }

    /// Runs `change`, which may write, unless an earlier call failed. The persister counts as
    /// failed while `change` runs, so that a panic also blocks further writes.
    fn latched<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        self.check_alive()?;
        self.failure = Some("an earlier call panicked".to_owned());
        let result = change(self);
        self.failure = result.as_ref().err().map(ToString::to_string);
        result
    }

    fn check_alive(&self) -> Result<(), StorageError> {
        match &self.failure {
            Some(failure) => Err(StorageError::Latched(failure.clone())),
            None => Ok(()),
        }
    }

    /// Reserves space for `batch`, with or without a mark. Any error but `NoSpace` blocks further
    /// writes.
    fn reserve_space(&mut self, batch: &Batch) -> Result<(), StorageError> {
        match self.wal.make_room(extent_of(&batch.entries)) {
            Err(error @ StorageError::NoSpace { .. }) => Err(error),
            other => self.latched(|_| other),
        }
    }

    /// Makes `batch` and `mark` durable in one step. The caller has reserved the space.
    fn write(&mut self, batch: &Batch, mark: Option<Mark>) -> Result<(), StorageError> {
        // An unchanged hard state is not written, which saves a sync.
        let new = batch.hard_state.filter(|new| *new != self.state.hard_state);
        let hard_state = new.map(|new| (self.state.generation.next(), new));
        let changes = Changes { hard_state, truncate_from: batch.truncate_from, mark };
        if changes == Changes::default() && batch.entries.is_empty() {
            return Ok(());
        }

        let number = self.wal.append(&self.state, changes, &batch.entries)?;
        if let Some((generation, new)) = hard_state {
            let alone = batch.truncate_from.is_none() && batch.entries.is_empty() && mark.is_none();
            self.vote.write((generation, new), (number, alone))?;
            self.state.generation = generation;
            self.state.hard_state = new;
        }

        self.anchor.check(&self.files)?;
        self.shape.apply(batch);
        if let Some(mark) = mark {
            self.shape.compact(mark.snapshot.last_included);
            self.state.take_mark(mark.snapshot, mark.replaces_damaged);
        }

        let last = self.shape.last();
        self.state.last_index = last.index;
        self.state.last_term = Some(last.term);
        self.publish_segments();
        Ok(())
    }

    fn publish_segments(&self) {
        let mut needed = self.needed.lock();
        needed.sealed = self.wal.closed_numbers();
        needed.active_end = self.wal.active_end();
    }

    /// Whether keeping the current snapshot as a fallback would take far more space than `staged`
    /// needs.
    fn is_current_snapshot_oversized(&self, staged: &StagedSnapshot) -> Result<bool, StorageError> {
        let Some(current) = self.state.current else { return Ok(false) };
        let (below, staged_bytes) = snapshot::extent_of(staged);
        let mut freed_bytes = 0;
        for id in self.files_of.get(&current.last_included).into_iter().flatten().flatten() {
            if !below.contains(id)
                && let Some(file) = self.files.open_existing(&snapshot::name(*id))?
            {
                freed_bytes += file.len()?;
            }
        }
        Ok(freed_bytes > 2 * staged_bytes + OUTGROWN_BYTES_MIN)
    }

    /// Removes obsolete segments and snapshots, and the files `names`. The removals become durable
    /// with the next sync of the directory.
    fn remove_obsolete(&mut self, mut names: Vec<String>) -> Result<(), StorageError> {
        names.extend(self.wal.purge(self.state.floor()));
        let known = [self.state.current, self.state.previous].map(|r| r.map(|r| r.last_included));
        self.files_of.retain(|id, _| known.contains(&Some(*id)));
        self.publish_segments();
        self.needed.lock().snapshots =
            self.files_of.values().flatten().flatten().copied().collect();

        let is_obsolete = |name: &String| {
            snapshot::part_id_of(name).is_some_and(|id| !is_kept(&self.files_of, id))
        };
        names.extend(self.files.list()?.into_iter().filter(is_obsolete));
        if let Some(remover) = &mut self.remover
            && self.wal.has_room()
        {
            // Rename the files first: a leader may send a snapshot of the same name before the
            // background removal runs.
            let renamed = names.iter().map(|name| recovery::rename_for_removal(&self.files, name));
            remover.remove(renamed.filter_map(Result::transpose).collect::<Result<_, _>>()?);
            return Ok(());
        }

        // The space is needed now.
        self.remover.iter_mut().for_each(Remover::wait);
        names.iter().try_for_each(|name| self.files.unlink(name))
    }
}

/// The files of each snapshot that the log refers to, by the snapshot's last entry.
/// `None` means that the snapshot's list of files cannot be read.
type FilesOf = BTreeMap<EntryId, Option<Vec<PartId>>>;

/// Whether any of these snapshots needs, or may need, this `file`.
fn is_kept(files_of: &FilesOf, file: PartId) -> bool {
    files_of.iter().any(|(id, files)| match files {
        Some(files) => files.contains(&file),
        None => file.last_included.index <= id.index,
    })
}

impl Persister for DiskPersister {
    fn load(&mut self) -> Recovered {
        self.recovered.take().expect("a persister is loaded once")
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_alive()?;
        self.shape.check(batch);
        self.reserve_space(batch)?;
        self.latched(|this| this.write(batch, None))
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_alive()?;
        self.reserve_space(batch)
    }

    fn has_room(&self) -> bool {
        self.wal.has_room()
    }

    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage> {
        Arc::clone(&self.snapshots) as Arc<dyn SnapshotStage>
    }

    fn scrubber(&self) -> Option<Arc<dyn Scrubber>> {
        Some(Arc::new(DiskScrubber {
            files: self.files.uncached(),
            identity: self.identity,
            needed: Arc::clone(&self.needed),
            was_diverged: self.was_diverged,
        }))
    }

    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError> {
        self.check_alive()?;
        self.shape.check(batch);
        let last_included = staged.meta.last_included;

        // Normally the previous snapshot and the log are kept as a fallback. They are given up if
        // space is short or most of the state was deleted. The log ends at this snapshot, so giving
        // them up is the same as resetting the log.
        let is_whole_log = batch.entries.is_empty() && self.shape.last() == last_included;
        let resets_log = self.shape.resets_log(batch, last_included)
            || is_whole_log && (!self.has_room() || self.is_current_snapshot_oversized(&staged)?);
        self.reserve_space(batch)?;
        self.latched(|this| {
            let (reused, _) = snapshot::extent_of(&staged);
            assert!(
                reused.iter().all(|id| is_kept(&this.files_of, *id)),
                "the snapshot reuses a removed file: {reused:?}"
            );
            let (snapshot, reference) = snapshot::publish(&this.snapshots, staged, resets_log)?;
            let files = snapshot.parts().iter().map(Part::id).collect();
            this.files_of.insert(last_included, Some(files));
            let replaces_damaged = this.current_is_damaged;
            this.write(batch, Some(Mark { snapshot: reference, replaces_damaged }))?;
            this.current_is_damaged = false;
            this.remove_obsolete(Vec::new())?;
            Ok(snapshot)
        })
    }

    fn raft_state_bytes(&self) -> u64 {
        self.shape.raft_state_bytes()
    }

    fn written_bytes(&self) -> u64 {
        self.wal.written_bytes()
    }

    fn directory(&self) -> StorageId {
        self.storage_id
    }

    fn renumber(&mut self, storage_id: StorageId) -> Result<(), StorageError> {
        self.latched(|this| {
            directory::write_identity(&this.files, this.identity, storage_id)?;
            this.storage_id = storage_id;
            this.anchor = DirectoryAnchor::find(&this.files)?;
            Ok(())
        })
    }
}
