//! [`DiskPersister`]: durable state in a data directory, which contains a segmented write-ahead
//! log, a second copy of the hard state, and snapshot files.
//!
//! The log is the source of truth. Each call that changes the state appends one checksummed *batch*
//! to it, and recovery either accepts a batch completely or discards it. Changes that must be
//! atomic are therefore put into the same batch.
//!
//! # Order of writes
//!
//! [`Persister::persist`] performs these steps:
//!
//! 1. It validates the batch and reserves disk space. This does not modify the log, so the call can
//!    be retried if it fails with `NoSpace`.
//! 2. It appends the batch with one write and one sync. If the active segment is full, it first
//!    rotates to a new one (see `wal`).
//! 3. If the term or vote has changed, it writes a second copy of both to the file `VOTE`, which
//!    costs another sync (see `vote`).
//! 4. It checks that the directory has not been removed, moved or unmounted (see
//!    `DirectoryAnchor`).
//!
//! [`Persister::save_state_and_snapshot`] receives a snapshot that is already complete and synced
//! under a temporary name. After step 1 above, it continues as follows:
//!
//! 1. It renames the new snapshot files to their final names, and syncs the directory.
//! 2. It appends a batch that contains a *snapshot mark*, the record that refers to the new
//!    snapshot. **The sync of this batch is the commit point.** It makes the snapshot current and
//!    advances the start of the log in one step.
//! 3. It removes the segments and snapshot files that have become obsolete.
//!
//! The rename cannot be the commit point, because the snapshot must take effect together with the
//! hard state and log changes in the same call. If the node crashes before the mark is durable,
//! recovery finds a snapshot file that the log does not refer to, and removes it.
//!
//! # The fallback snapshot
//!
//! When a snapshot becomes current, the snapshot that it replaces is normally kept as the
//! *previous* snapshot, together with the log entries after it. If the current snapshot is corrupt,
//! recovery loads the previous one and replays those entries.
//!
//! A snapshot *resets the log* if all existing entries are discarded when it is saved. Such a
//! snapshot has no fallback. `save_state_and_snapshot` decides whether a snapshot resets the log.
//!
//! # I/O errors
//!
//! If a write or sync fails after the space has been reserved, the persister rejects every further
//! change. Retrying is unsafe: when a sync fails, the kernel may mark the pages as clean although
//! they never reached the disk. A second sync would then succeed without writing them, and the node
//! would acknowledge data that a power failure erases. The directory must be opened again, and
//! `recovery` then rewrites the data that is in doubt.

pub(crate) mod bootstrap_permit;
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

use crate::format::{Changes, LogState, SnapshotMark, extent_of};
use crate::fs::{Fs, RealFs};
use crate::log_shape::LogShape;
use crate::snapshot::SnapshotFileId;
use crate::{
    Batch, EntryId, Identity, Persister, Recovered, Scrubber, Snapshot, SnapshotFile,
    SnapshotStage, StagedSnapshot, StorageError, StorageId,
};
use directory::DirectoryAnchor;
use files::Files;
use lock_file::LockFile;
use remover::Remover;
use scrub::{DiskScrubber, NeededFiles};
use snapshot::DiskStage;
use vote::VoteFile;
use wal::Wal;

/// Part of the threshold above which the old snapshot is too large to keep as a fallback for a new
/// one.
///
/// The old snapshot is dropped if that frees more than this many bytes plus twice the size of the
/// new snapshot's newly written files. This applies only if the log has no entries after the new
/// snapshot.
const OVERSIZED_BYTES_MIN: u64 = 32 << 20;

/// The settings for opening a directory.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The node that owns the directory. Another node's directory is refused.
    pub node_id: u64,
    /// The cluster that the directory must belong to. `None` accepts the stored id, and gives a new
    /// directory the id 0.
    pub cluster_id: Option<u64>,
    /// The size of a log segment, in bytes. A batch that does not fit in this size gets a larger
    /// segment. Opening a directory copies at most one segment, the last, so larger segments make
    /// that slower.
    pub segment_bytes: u64,
    /// Whether snapshots and recovered segments are memory-mapped; otherwise they are read into
    /// memory. Turn it off where other programs may truncate files, as on network file systems.
    pub map_files: bool,
    /// Whether background threads preallocate the next log segments and remove obsolete files. If
    /// this is false, the thread that writes the log does both jobs. [`Persister::has_room`] then
    /// gives no early warning of a full disk, because that warning comes from a failed
    /// preallocation.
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

/// A [`Persister`] that stores its state in a data directory, in a checksummed write-ahead log and
/// snapshot files.
///
/// Invariants:
/// 1. `state` and `shape` are the result of all durable batches. They are updated only after the
///    sync has succeeded.
/// 2. At most one log write and its sync are in flight. Recovery relies on this when it concludes
///    that only the last batch can be torn.
/// 3. Data that is still needed is never overwritten.
/// 4. Once an error is recorded in `failure`, the log, the hard state and the current snapshot
///    never change.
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
    pub(crate) snapshot_files: FilesBySnapshot,
    /// Whether the current snapshot was unreadable, so that recovery fell back on the previous one.
    /// The next snapshot must not keep the corrupt one as its fallback.
    current_is_damaged: bool,
    /// Whether the marker file `DIVERGED` existed when the directory was opened. The file records
    /// that this replica's state differs from that of the other replicas.
    was_diverged: bool,
    /// The files that a scrub (a background check of all checksums) verifies. A file is taken off
    /// this list before it is deleted, so that a concurrent scrub does not report it as missing.
    needed: Arc<Mutex<NeededFiles>>,
    recovered: Option<Recovered>,
    /// The first error, after which every call is refused.
    failure: Option<String>,
    /// Removes old files in the background, if `prepare_spares` is set. This field is dropped
    /// before `_lock`, so the directory stays locked until all removals have ended.
    remover: Option<Remover>,
    _lock: LockFile,
}

impl DiskPersister {
    /// Opens the directory, or creates it. When this returns, the snapshot and the log after it are
    /// completely verified and durable.
    ///
    /// Segments whose entries are all in the current snapshot are needed only if that snapshot is
    /// corrupt, so normally only their headers are read. A write that a crash interrupted was never
    /// acknowledged, and is discarded.
    ///
    /// Errors:
    /// - [`StorageError::Damaged`] for corruption from which the directory has no means to recover.
    ///   Nothing is changed.
    /// - [`StorageError::InUse`] if a process has the directory open.
    /// - [`StorageError::Foreign`] if the directory belongs to another node or cluster, or has a
    ///   newer format.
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

    /// Checks that [`open`](Self::open) would treat `dir` as a new, empty data directory. `dir`
    /// must exist and have no identity file. Fails if it contains data from an earlier log, or
    /// another program's files.
    pub fn check_is_empty(dir: &Path) -> Result<(), StorageError> {
        directory::check_has_no_data(&Files::new(Arc::new(RealFs), dir))
    }

    /// The node and cluster that this directory belongs to.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The cluster this directory belongs to.
    pub fn cluster_id(&self) -> u64 {
        self.identity.cluster_id
    }

    /// Whether the recovered state has no entries and no snapshot. Always false after
    /// [`load`](Persister::load) has been called.
    #[doc(hidden)]
    pub fn is_blank(&self) -> bool {
        self.recovered.as_ref().is_some_and(|it| it.snapshot.is_none() && it.entries.is_empty())
    }

    /// Runs `change`, which may write to the disk, and records its error so that all later calls
    /// fail. Does not run `change` if an earlier call has failed.
    ///
    /// `failure` is set before `change` runs and cleared if it succeeds, so that a panic also
    /// blocks further writes.
    fn latched<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        self.check_not_failed()?;
        self.failure = Some("an earlier call panicked".to_owned());
        let result = change(self);
        self.failure = result.as_ref().err().map(ToString::to_string);
        result
    }

    fn check_not_failed(&self) -> Result<(), StorageError> {
        match &self.failure {
            Some(failure) => Err(StorageError::Latched(failure.clone())),
            None => Ok(()),
        }
    }

    /// Reserves disk space for `batch`. Any error other than `NoSpace` blocks all further writes.
    ///
    /// The reservation also suffices for a batch that saves a snapshot, because the record that
    /// refers to the snapshot (`SnapshotMark`) is part of the batch header.
    fn reserve_space(&mut self, batch: &Batch) -> Result<(), StorageError> {
        match self.wal.make_room(extent_of(&batch.entries)) {
            Err(error @ StorageError::NoSpace { .. }) => Err(error),
            other => self.latched(|_| other),
        }
    }

    /// Makes `batch` and `mark` durable in one step. The caller has reserved the space.
    fn write(&mut self, batch: &Batch, mark: Option<SnapshotMark>) -> Result<(), StorageError> {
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

        // Check after the sync, so that a directory that was removed during the write is detected
        // too, before the caller acknowledges the batch.
        self.anchor.check(&self.files)?;
        self.shape.apply(batch);
        if let Some(mark) = mark {
            self.shape.compact(mark.snapshot.last_included);
            self.state.apply_mark(mark.snapshot, mark.replaces_damaged);
        }

        let last = self.shape.last();
        self.state.last_index = last.index;
        self.state.last_term = Some(last.term);
        self.publish_segments();
        Ok(())
    }

    /// Tells the scrubber which segments exist, and how much of the active one is durable.
    fn publish_segments(&self) {
        let mut needed = self.needed.lock();
        needed.sealed = self.wal.closed_numbers();
        needed.active_end = self.wal.active_end();
    }

    /// Whether the current snapshot is too large to keep as a fallback once `staged` replaces it.
    /// This compares the size of the files that only the current snapshot uses with the size of the
    /// new files of `staged`.
    fn is_current_snapshot_oversized(&self, staged: &StagedSnapshot) -> Result<bool, StorageError> {
        let Some(current) = self.state.current else { return Ok(false) };
        let (below, staged_bytes) = snapshot::reused_files_and_new_bytes(staged);
        let mut freed_bytes = 0;
        for id in self.snapshot_files.get(&current.last_included).into_iter().flatten().flatten() {
            if !below.contains(id)
                && let Some(file) = self.files.open_existing(&snapshot::name(*id))?
            {
                freed_bytes += file.len()?;
            }
        }
        Ok(freed_bytes > 2 * staged_bytes + OVERSIZED_BYTES_MIN)
    }

    /// Removes obsolete segments and snapshot files, and also the files `names`.
    ///
    /// The directory is not synced here. If a crash undoes some of the removals, recovery finds
    /// that the files are obsolete and removes them again.
    fn remove_obsolete(&mut self, mut names: Vec<String>) -> Result<(), StorageError> {
        names.extend(self.wal.purge(self.state.retention_floor()));
        let known = [self.state.current, self.state.previous].map(|r| r.map(|r| r.last_included));
        self.snapshot_files.retain(|id, _| known.contains(&Some(*id)));
        self.publish_segments();
        self.needed.lock().snapshots =
            self.snapshot_files.values().flatten().flatten().copied().collect();

        let is_obsolete = |name: &String| {
            snapshot::file_id_of(name).is_some_and(|id| !is_kept(&self.snapshot_files, id))
        };
        names.extend(self.files.list()?.into_iter().filter(is_obsolete));
        if let Some(remover) = &mut self.remover
            && self.wal.has_room()
        {
            // Rename the files before handing them to the remover thread. A leader may send a
            // snapshot with the same file name before that thread runs, and the thread would then
            // delete the new file.
            let renamed = names.iter().map(|name| recovery::rename_for_removal(&self.files, name));
            remover.remove(renamed.filter_map(Result::transpose).collect::<Result<_, _>>()?);
            return Ok(());
        }

        // There is no remover thread, or the disk is full and the space is needed immediately.
        self.remover.iter_mut().for_each(Remover::wait);
        names.iter().try_for_each(|name| self.files.unlink(name))
    }
}

/// The files of each snapshot that the log refers to, keyed by the snapshot's last entry.
///
/// `None` means that the snapshot's list of files is unreadable. An incremental snapshot can reuse
/// any older snapshot file, so all older files are kept in that case.
type FilesBySnapshot = BTreeMap<EntryId, Option<Vec<SnapshotFileId>>>;

/// Whether any of these snapshots needs, or may need, this `file`.
fn is_kept(snapshot_files: &FilesBySnapshot, file: SnapshotFileId) -> bool {
    snapshot_files.iter().any(|(id, files)| match files {
        Some(files) => files.contains(&file),
        None => file.last_included.index <= id.index,
    })
}

impl Persister for DiskPersister {
    fn load(&mut self) -> Recovered {
        self.recovered.take().expect("a persister is loaded once")
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_not_failed()?;
        self.shape.check(batch);
        self.reserve_space(batch)?;
        self.latched(|this| this.write(batch, None))
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_not_failed()?;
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
        self.check_not_failed()?;
        self.shape.check(batch);
        let last_included = staged.meta.last_included;

        // Decide whether the snapshot resets the log, that is, discards every entry. It must if the
        // log does not contain the snapshot's last entry. Otherwise the old snapshot and the log
        // after it are normally kept as a fallback.
        //
        // The fallback is given up if disk space is low, or if most of the state was deleted so
        // that the old snapshot is far larger than the new one. Giving it up is also recorded as a
        // reset. A reset discards every entry, so this is allowed only if the log has no entries
        // after the new snapshot.
        let is_whole_log = batch.entries.is_empty() && self.shape.last() == last_included;
        let resets_log = self.shape.resets_log(batch, last_included)
            || is_whole_log && (!self.has_room() || self.is_current_snapshot_oversized(&staged)?);
        self.reserve_space(batch)?;
        self.latched(|this| {
            let (reused, _) = snapshot::reused_files_and_new_bytes(&staged);
            assert!(
                reused.iter().all(|id| is_kept(&this.snapshot_files, *id)),
                "the snapshot reuses a removed file: {reused:?}"
            );
            let (snapshot, reference) = snapshot::publish(&this.snapshots, staged, resets_log)?;
            let files = snapshot.files().iter().map(SnapshotFile::id).collect();
            this.snapshot_files.insert(last_included, Some(files));
            let replaces_damaged = this.current_is_damaged;
            this.write(batch, Some(SnapshotMark { snapshot: reference, replaces_damaged }))?;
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
