//! Reads the newest intact snapshot and the readable log after it from a node's directory, and
//! builds a replacement directory with that data for a new node.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::copy::Copy;
use super::staging::Staging;
use super::verify::verify_in;
use super::walk::{Item, walk};
use super::{Defect, LockedDirectory};
use crate::disk::files::{Files, io_error};
use crate::disk::reading::log_reader::{self, SalvagedLog};
use crate::disk::{DiskOptions, directory, segment, snapshot};
use crate::fs::{Fs, RealFs};
use crate::{Entry, EntryId, Identity, Snapshot, StorageError};

/// The file in which a backup records its last index. Without it, a backup that has lost its last
/// batch could not be distinguished from a log that ends in a torn write.
pub(super) const BACKUP_END: &str = "BACKUP_END";

/// The content of the [`BACKUP_END`] file for a backup of `snapshot` and `entries`.
pub(super) fn backup_end_text(snapshot: Option<&Snapshot>, entries: &[Entry]) -> String {
    let base = snapshot.map_or(0, |snapshot| snapshot.meta.last_included.index);
    format!("{}\n", entries.last().map_or(base, |entry| entry.id.index))
}

/// The readable part of a directory. No node can use the directory while this value exists.
///
/// The caller may change the fields, for example to append entries, before it writes the new
/// directory and [puts it in place](Self::put_in_place) of the old one.
pub struct Salvage {
    /// The node and cluster that the directory belongs to.
    pub identity: Identity,
    /// The newest term that is known.
    pub current_term: u64,
    /// The newest intact snapshot.
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, up to the first defect. Some may be uncommitted.
    pub entries: Vec<Entry>,
    /// Descriptions of the lost data; empty if a node could start from the directory as it is.
    pub given_up: Vec<String>,
    fs: Arc<dyn Fs>,
    staging: Staging,
    reading: LockedDirectory,
}

/// The result of a repair.
#[derive(Debug)]
pub struct Repaired {
    /// The new path of the old directory, whose content is unchanged.
    pub evidence: PathBuf,
    /// The owner of the new directory.
    pub identity: Identity,
    /// The last entry of the saved snapshot.
    pub snapshot: Option<EntryId>,
    /// The first and last of the entries that were saved.
    pub entries: Option<(EntryId, EntryId)>,
    /// Descriptions of the lost data; empty if the old directory was not corrupt.
    pub given_up: Vec<String>,
}

impl Salvage {
    /// Reads all of `dir` without changing it. Fails if nothing can be saved
    /// ([`StorageError::Foreign`]), or if the directory is a mount point and so cannot be replaced.
    pub fn read(dir: &Path) -> Result<Self, StorageError> {
        Self::read_on(&(Arc::new(RealFs) as Arc<dyn Fs>), &resolve_dir(dir)?)
    }

    /// Like [`read`](Self::read), for a directory that will not be replaced, and may therefore be a
    /// mount point.
    #[doc(hidden)]
    pub fn read_only(dir: &Path) -> Result<Self, StorageError> {
        Self::read_on(
            &(Arc::new(RealFs) as Arc<dyn Fs>),
            &resolve_dir(dir).unwrap_or_else(|_| dir.into()),
        )
    }

    /// Whether the directory is a backup, and all its entries were read.
    #[doc(hidden)]
    pub fn is_whole_backup(&self) -> Result<bool, StorageError> {
        let end = backup_end_text(self.snapshot.as_ref(), &self.entries);
        Ok(self.reading.files.read_small(BACKUP_END, 32)?.is_some_and(|it| it == end.as_bytes()))
    }

    /// The path of the marker file which records that this replica's data differed from that of the
    /// other replicas. `None` if the directory has no such marker.
    #[doc(hidden)]
    pub fn divergence_mark(&self) -> Result<Option<PathBuf>, StorageError> {
        let files = &self.reading.files;
        Ok(directory::is_diverged(files)?.then(|| files.path(directory::DIVERGED)))
    }

    /// [`read`](Self::read), on any file system.
    pub(crate) fn read_on(fs: &Arc<dyn Fs>, dir: &Path) -> Result<Self, StorageError> {
        let staging = Staging::new(Arc::clone(fs), dir)?;
        let reading = LockedDirectory::begin_on(Arc::clone(fs), staging.old())?;
        let is_damaged = verify_in(&reading)?.refusal.is_some();
        let identity = reading.identity()?;
        let SalvagedState { current_term, snapshot, entries } =
            read_salvageable(&reading.files, identity, u64::MAX)?;
        let mut salvage = Self {
            identity,
            current_term,
            snapshot,
            entries,
            given_up: Vec::new(),
            fs: Arc::clone(fs),
            staging,
            reading,
        };
        if is_damaged {
            salvage.given_up = given_up(&salvage.reading.files, identity, salvage.last().index)?;
        }
        Ok(salvage)
    }

    /// The directory that was read. An interrupted repair may have moved it from its place.
    pub fn dir(&self) -> &Path {
        self.staging.old()
    }

    /// The last entry that was saved.
    pub fn last(&self) -> EntryId {
        let base = self.snapshot.as_ref().map(|snapshot| snapshot.meta.last_included);
        self.entries.last().map_or(base.unwrap_or_default(), |entry| entry.id)
    }

    /// Replaces the old directory with a new one for `identity`, which holds the salvaged data. The
    /// old directory is kept next to it.
    ///
    /// If this is interrupted, repeat it from the beginning with the same node id.
    pub fn put_in_place(self, identity: Identity) -> Result<Repaired, StorageError> {
        let usual = DiskOptions::new(identity.node_id);
        self.put_in_place_with(identity, &DiskOptions { prepare_spares: false, ..usual })
    }

    /// Like [`put_in_place`](Self::put_in_place), with these options for the new directory.
    pub(super) fn put_in_place_with(
        self,
        identity: Identity,
        options: &DiskOptions,
    ) -> Result<Repaired, StorageError> {
        self.staging.clear_unfinished(identity)?;
        let options = DiskOptions { cluster_id: Some(identity.cluster_id), ..options.clone() };
        self.write(&options)?;
        self.staging.exchange()?;
        let ends = self.entries.first().zip(self.entries.last());
        Ok(Repaired {
            evidence: self.staging.evidence.clone(),
            identity,
            snapshot: self.snapshot.as_ref().map(|snapshot| snapshot.meta.last_included),
            entries: ends.map(|(first, last)| (first.id, last.id)),
            given_up: self.given_up,
        })
    }

    /// An error that names the directory.
    pub(super) fn refused(&self, what: impl Into<String>) -> StorageError {
        self.reading.files.foreign("", what)
    }

    /// Writes the salvaged data to the staging directory.
    fn write(&self, options: &DiskOptions) -> Result<(), StorageError> {
        let fs = Arc::clone(&self.fs);
        let new_dir = &self.staging.new_dir;
        let mut copy = Copy::begin_on(fs, new_dir, options, self.current_term)?;
        if let Some(snapshot) = &self.snapshot {
            copy.write_snapshot(snapshot)?;
        }
        copy.append(&self.entries)
    }
}

/// Resolves symbolic links in `dir`. A mount point cannot be renamed, so it is refused here, before
/// anything is copied.
pub(super) fn resolve_dir(dir: &Path) -> Result<PathBuf, StorageError> {
    let Ok(place) = dir.canonicalize() else {
        // The path does not resolve, perhaps because an interrupted repair has renamed the
        // directory. That is not an error here. Any other cause is reported when the directory is
        // read.
        let parent = dir.parent().unwrap_or(Path::new(""));
        return Ok(dir.read_link().map_or_else(|_| dir.into(), |place| parent.join(place)));
    };
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
    if place.parent().is_none_or(|parent| device(parent) != device(&place)) {
        let what = "a file system is mounted there: move its contents into a subdirectory, and give the path of that \
             subdirectory";
        return Err(io_error("replace", &place, io::Error::new(io::ErrorKind::ResourceBusy, what)));
    }
    Ok(place)
}

pub(super) struct SalvagedState {
    current_term: u64,
    pub(super) snapshot: Option<Snapshot>,
    pub(super) entries: Vec<Entry>,
}

/// Reads the newest intact snapshot that ends at or before `index_max`, and the entries that follow
/// it, up to the first defect.
///
/// Snapshots are found by file name, because the log that refers to them may be corrupt. If the log
/// lacks the snapshot's last entry, or has a different term at that index, no entries are returned.
pub(super) fn read_salvageable(
    files: &Files,
    identity: Identity,
    index_max: u64,
) -> Result<SalvagedState, StorageError> {
    let mut ids: Vec<EntryId> =
        files.list()?.iter().filter_map(|name| snapshot::id_of(name)).collect();
    ids.sort_unstable_by_key(|id| id.index);
    let mut newest = None;
    for id in ids.into_iter().rev().filter(|id| id.index <= index_max) {
        match snapshot::open_alone(files, id, identity.cluster_id) {
            Ok(found) => {
                newest = Some(found);
                break;
            }
            Err(StorageError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }

    let base = newest.as_ref().map_or(EntryId::default(), |found| found.meta.last_included);
    let SalvagedLog { entries, start_index, start_term, current_term } =
        log_reader::salvage(files, identity, base.index)?;
    let term_at = |index: u64| {
        let nth = usize::try_from(index.checked_sub(start_index + 1)?).ok()?;
        entries.get(nth).map(|entry: &Entry| entry.id.term)
    };
    let follows = if base.index == start_index {
        start_term.is_none_or(|term| term == base.term)
    } else {
        term_at(base.index) == Some(base.term)
    };

    let entries = if follows {
        entries.into_iter().filter(|entry| entry.id.index > base.index).collect()
    } else {
        Vec::new()
    };

    if newest.is_none() && entries.is_empty() {
        let what = "nothing in it can be saved: start a new node with an empty directory";
        return Err(files.foreign("", what));
    }
    let current_term = current_term.max(base.term);
    Ok(SalvagedState { current_term, snapshot: newest, entries })
}

/// Describes, for the operator, the entries and votes that the repair loses. `kept` is the index of
/// the last entry that is saved.
fn given_up(files: &Files, identity: Identity, kept: u64) -> Result<Vec<String>, StorageError> {
    let mut last_index = 0;
    let mut has_votes = false;
    let mut lost = Vec::new();
    for number in files.list()?.iter().filter_map(|name| segment::number_of(name)) {
        walk(files, identity, number, &mut |item| match item {
            Item::Head(head) => last_index = last_index.max(head.state.last_index),
            Item::Batch(_, header, _) => {
                let count = u64::from(header.entry_count);
                let end = header.first.index.saturating_add(count);
                last_index = last_index.max(end.saturating_sub(1));
                has_votes |= header.changes.hard_state.is_some();
            }
            Item::Defect(Defect { path, offset, .. }) => {
                lost.push(format!("what {} held at offset {offset}", path.display()));
            }
            Item::End(..) => {}
        })?;
    }

    if last_index > kept {
        lost.insert(0, format!("entries {} to {last_index}, at least", kept + 1));
    } else {
        lost.insert(0, format!("entries after {kept}, if there were any"));
    }

    if has_votes {
        lost.push("the votes of the old node id, which must not vote again".to_owned());
    }
    Ok(lost)
}
