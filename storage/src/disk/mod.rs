//! Durable state in a directory: a segmented write-ahead log, a second copy of the hard state, and
//! snapshot files.
//!
//! A call of [`Persister::persist`] is one batch in the log: one write and one sync. A change of
//! term or vote costs a second sync, of its second copy. The log is the truth; a snapshot counts
//! only once a batch in the log says so.

pub(crate) mod directory;
pub(crate) mod files;
pub(crate) mod lock_file;
pub(crate) mod reading;
pub(crate) mod recovery;
pub(crate) mod remover;
pub(crate) mod segment;
pub(crate) mod segment_pool;
pub(crate) mod snapshot;
pub(crate) mod vote;
pub(crate) mod wal;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::format::{Changes, Mark, StateCopy, extent_of};
use crate::fs::{Fs, RealFs};
use crate::log_shape::LogShape;
use crate::{
    Batch, EntryId, Identity, Persister, Recovered, Snapshot, SnapshotStage, StagedSnapshot,
    StorageError, StorageId,
};
use directory::InPlace;
use files::Files;
use lock_file::LockFile;
use remover::Remover;
use snapshot::DiskStage;
use vote::VoteFile;
use wal::Wal;

/// A previous snapshot that takes no more than this, besides twice the space of the current one, is kept.
const OUTGROWN_BYTES_MIN: u64 = 32 << 20;

/// How a directory is to be opened.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The node that the directory belongs to; that of another node is refused.
    pub node_id: u64,
    /// The cluster it must belong to. `None` takes what is stored, or 0 for a new directory.
    pub cluster_id: Option<u64>,
    /// The length of a segment of the log, in bytes. A batch that does not fit gets a longer one.
    /// Opening copies at most one segment.
    pub segment_bytes: u64,
    /// Whether snapshots, and the segments found when a directory is opened, are memory-mapped;
    /// otherwise they are read into memory as a whole. Switch it off where other programs may cut
    /// files short, as on network file systems.
    pub map_files: bool,
    /// Whether a thread fills the next segment with zeros ahead of time.
    pub prepare_spares: bool,
}

impl DiskOptions {
    /// The usual options, for node `node_id`: 16 MiB segments, mapped snapshots, spares.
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
/// Invariants: (1) `state` and `shape` are what the durable batches add up to; (2) one write and
/// one sync are in flight at a time; (3) nothing that is needed is written over; (4) after `failure` is
/// set, nothing is written.
pub struct DiskPersister {
    files: Arc<Files>,
    identity: Identity,
    directory: StorageId,
    in_place: InPlace,
    pub(crate) state: StateCopy,
    pub(crate) shape: LogShape,
    pub(crate) wal: Wal,
    vote: VoteFile,
    snapshots: Arc<DiskStage>,
    pub(crate) files_of: FilesOf,
    /// The current snapshot could not be read, and the previous one replaces it. The next one must not keep the damaged one as
    /// its predecessor.
    current_is_damaged: bool,
    recovered: Option<Recovered>,
    failure: Option<String>,
    /// Removes old files, where threads may work ahead. It is dropped before the lock, which is so held until all are removed.
    remover: Option<Remover>,
    _lock: LockFile,
}

impl DiskPersister {
    /// Opens the directory, or makes it. The snapshot and the log behind it are verified as a whole, and durable when this
    /// returns. Of the older segments, which would replace a damaged snapshot, only the heads are read unless it is damaged.
    ///
    /// A write that a crash cut short was never acknowledged, and is dropped. For any other damage this returns
    /// [`StorageError::Damaged`] and changes nothing. [`StorageError::InUse`] if a process has the directory open,
    /// [`StorageError::Foreign`] if it belongs to another node or cluster.
    pub fn open(dir: &Path, options: DiskOptions) -> Result<Self, StorageError> {
        Self::open_on(Arc::new(RealFs), dir, &options)
    }

    /// [`open`](Self::open), on a disk whose power can be cut: writes that were not synced are lost then.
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

    /// The node and cluster that `dir` belongs to, without opening it; `None` if it is no directory of Oarlock yet.
    pub fn read_identity(dir: &Path) -> Result<Option<Identity>, StorageError> {
        directory::read_identity(&Files::new(Arc::new(RealFs), dir))
    }

    /// The node and cluster that this directory belongs to.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The cluster this directory belongs to.
    pub fn cluster_id(&self) -> u64 {
        self.identity.cluster_id
    }

    /// Runs `change`, which may write, unless an earlier call failed. Until it returns it counts as failed, so that nothing is
    /// written after a panic either.
    fn latched<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        self.check_alive()?;
        self.failure = Some("a call did not return".to_owned());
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

    /// Finds space for `batch`, with or without a mark behind it. After any failure but the want of space, nothing is written
    /// any more.
    fn have_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        match self.wal.make_room(extent_of(&batch.entries)) {
            Err(error @ StorageError::NoSpace { .. }) => Err(error),
            other => self.latched(|_| other),
        }
    }

    /// Makes `batch`, and `mark` behind it, durable in one step. There is room for it.
    fn write(&mut self, batch: &Batch, mark: Option<Mark>) -> Result<(), StorageError> {
        // The same hard state again changes nothing, and need not cost a sync of its own.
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
        self.in_place.check(&self.files)?;
        self.shape.apply(batch);
        if let Some(mark) = mark {
            self.shape.compact(mark.snapshot.last_included);
            self.state.take_mark(mark.snapshot, mark.replaces_damaged);
        }
        let last = self.shape.last();
        self.state.last_index = last.index;
        self.state.last_term = Some(last.term);
        Ok(())
    }

    /// Whether the files of the current snapshot, which would be kept as the previous one, take far more space than
    /// `staged` does.
    fn outgrows_state(&self, staged: &StagedSnapshot) -> Result<bool, StorageError> {
        let Some(current) = self.state.current else { return Ok(false) };
        let (below, staged_bytes) = snapshot::extent_of(staged);
        let mut freed_bytes = 0;
        for id in self.files_of.get(&current.last_included).into_iter().flatten().flatten() {
            if !below.iter().any(|part| part.last_included == *id)
                && let Some(file) = self.files.open_existing(&snapshot::name(*id))?
            {
                freed_bytes += file.len()?;
            }
        }
        Ok(freed_bytes > 2 * staged_bytes + OUTGROWN_BYTES_MIN)
    }

    /// Removes segments and snapshots that are no longer needed, and `names`. That they are gone is durable when the directory
    /// is synced for something else.
    fn remove_obsolete(&mut self, mut names: Vec<String>) -> Result<(), StorageError> {
        names.extend(self.wal.purge(self.state.floor()));
        let known = [self.state.current, self.state.previous].map(|r| r.map(|r| r.last_included));
        self.files_of.retain(|id, _| known.contains(&Some(*id)));
        let is_obsolete =
            |name: &String| snapshot::id_of(name).is_some_and(|id| !is_kept(&self.files_of, id));
        names.extend(self.files.list()?.into_iter().filter(is_obsolete));
        if let Some(remover) = &mut self.remover
            && self.wal.has_room()
        {
            // Under its own name a file might be taken for the next one that a leader sends.
            let aside = names.iter().map(|name| recovery::set_aside(&self.files, name));
            remover.remove(aside.filter_map(Result::transpose).collect::<Result<_, _>>()?);
            return Ok(());
        }
        // The space is needed now.
        self.remover.iter_mut().for_each(Remover::wait);
        names.iter().try_for_each(|name| self.files.unlink(name))
    }
}

/// For each snapshot that the log refers to, by its last entry: the last entries of the files that it consists of. `None` if
/// they cannot be read.
type FilesOf = BTreeMap<EntryId, Option<Vec<EntryId>>>;

/// Whether one of these snapshots needs the file that was written for the entry `file`, or may need it.
fn is_kept(files_of: &FilesOf, file: EntryId) -> bool {
    files_of.iter().any(|(id, files)| match files {
        Some(files) => files.contains(&file),
        None => file.index <= id.index,
    })
}

impl Persister for DiskPersister {
    fn load(&mut self) -> Recovered {
        self.recovered.take().expect("a persister is loaded once")
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_alive()?;
        self.shape.check(batch);
        self.have_room(batch)?;
        self.latched(|this| this.write(batch, None))
    }

    fn make_room(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.check_alive()?;
        self.have_room(batch)
    }

    fn has_room(&self) -> bool {
        self.wal.has_room()
    }

    fn snapshot_stage(&self) -> Arc<dyn SnapshotStage> {
        Arc::clone(&self.snapshots) as Arc<dyn SnapshotStage>
    }

    fn save_state_and_snapshot(
        &mut self,
        batch: &Batch,
        staged: StagedSnapshot,
    ) -> Result<Snapshot, StorageError> {
        self.check_alive()?;
        self.shape.check(batch);
        let last_included = staged.meta.last_included;
        // If there is little space, or most of the state was deleted, the previous snapshot and the log are not kept to
        // replace this snapshot. That is the same as a reset of the log, since the log ends with the snapshot.
        let is_whole_log = batch.entries.is_empty() && self.shape.last() == last_included;
        let resets_log = self.shape.resets_log(batch, last_included)
            || is_whole_log && (!self.has_room() || self.outgrows_state(&staged)?);
        self.have_room(batch)?;
        self.latched(|this| {
            let (snapshot, reference) = snapshot::publish(&this.files, staged, resets_log)?;
            let files: Vec<EntryId> =
                snapshot.parts().iter().map(|part| part.last_included).collect();
            let (_, below) = files.split_last().expect("it has a part");
            assert!(
                below.iter().all(|id| is_kept(&this.files_of, *id)),
                "it goes on from what is gone: {files:?}"
            );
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
        self.directory
    }

    fn renumber(&mut self, directory: StorageId) -> Result<(), StorageError> {
        self.latched(|this| {
            directory::renumber(&this.files, this.identity, directory)?;
            this.directory = directory;
            this.in_place = InPlace::find(&this.files)?;
            Ok(())
        })
    }
}
