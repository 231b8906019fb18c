//! The newest state and log that can be read in the directory of a node, to be given to another node.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::copy::Copy;
use super::staging::Staging;
use super::verify::verify_in;
use super::walk::{Item, walk};
use super::{Defect, Reading};
use crate::disk::files::{Files, io_error};
use crate::disk::reading::log_reader::{self, SalvagedLog};
use crate::disk::{DiskOptions, segment, snapshot};
use crate::fs::{Fs, RealFs};
use crate::{Entry, EntryId, Identity, Snapshot, StorageError};

/// The readable part of a directory. No node can use the directory while this exists.
///
/// It may be changed before it is [put in place](Self::put_in_place): entries put behind the last, say.
pub struct Salvage {
    /// The node and cluster that they belong to.
    pub identity: Identity,
    /// The newest term that is known.
    pub current_term: u64,
    /// The newest snapshot that is whole.
    pub snapshot: Option<Snapshot>,
    /// The log behind it, up to the first defect. They may not all have been committed.
    pub entries: Vec<Entry>,
    /// What is lost, in sentences; nothing, if a node would start from the directory as it is.
    pub given_up: Vec<String>,
    fs: Arc<dyn Fs>,
    staging: Staging,
    reading: Reading,
}

/// The result of a repair.
#[derive(Debug)]
pub struct Repaired {
    /// Where the old directory is now, as it was.
    pub evidence: PathBuf,
    /// Whose directory the new one is.
    pub identity: Identity,
    /// What it holds: the snapshot's last entry, and the entries behind it.
    pub snapshot: Option<EntryId>,
    /// The first and last of the entries that were saved.
    pub entries: Option<(EntryId, EntryId)>,
    /// What is lost, in sentences; nothing, if the old directory was not damaged.
    pub given_up: Vec<String>,
}

impl Salvage {
    /// Reads all of `dir`, and changes nothing. [`StorageError::Foreign`] if there is nothing to be saved, or no other
    /// directory could take its place.
    pub fn read(dir: &Path) -> Result<Self, StorageError> {
        Self::read_on(&(Arc::new(RealFs) as Arc<dyn Fs>), &place_of(dir)?)
    }

    /// [`read`](Self::read), on any file system.
    pub(crate) fn read_on(fs: &Arc<dyn Fs>, dir: &Path) -> Result<Self, StorageError> {
        let staging = Staging::of(Arc::clone(fs), dir)?;
        let reading = Reading::begin_on(Arc::clone(fs), staging.old())?;
        let is_damaged = verify_in(&reading)?.refusal.is_some();
        let identity = reading.identity()?;
        let Saved { current_term, snapshot, entries } = save(&reading.files, identity)?;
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

    /// Makes a directory of them for `identity`, in the place of the old one, which is kept beside it. If that is
    /// interrupted, it is repeated from the beginning, for a node with the same id.
    pub fn put_in_place(self, identity: Identity) -> Result<Repaired, StorageError> {
        let usual = DiskOptions::new(identity.node_id);
        self.put_in_place_with(identity, &DiskOptions { prepare_spares: false, ..usual })
    }

    /// [`put_in_place`](Self::put_in_place), with these options for what is written.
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

    /// Makes a directory that holds what could be read.
    fn write(&self, options: &DiskOptions) -> Result<(), StorageError> {
        let (fs, new_dir) = (Arc::clone(&self.fs), &self.staging.new_dir);
        let mut copy = Copy::begin_on(fs, new_dir, options, self.current_term)?;
        if let Some(snapshot) = &self.snapshot {
            let mut writer = copy.snapshot(snapshot.meta.clone())?;
            for part in snapshot.parts() {
                writer.write(part)?;
            }
            copy.keep(writer)?;
        }
        copy.append(&self.entries)
    }
}

/// The directory itself, behind links. A directory on which a file system is mounted cannot be renamed, which is refused
/// before everything is copied.
pub(super) fn place_of(dir: &Path) -> Result<PathBuf, StorageError> {
    let Ok(place) = dir.canonicalize() else {
        // An interrupted repair may have moved it. Reading it tells what else is wrong.
        let parent = dir.parent().unwrap_or(Path::new(""));
        return Ok(dir.read_link().map_or_else(|_| dir.into(), |place| parent.join(place)));
    };
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
    if place.parent().is_none_or(|parent| device(parent) != device(&place)) {
        let what = "a file system is mounted there: move what it holds into a directory within, and name that";
        return Err(io_error("replace", &place, io::Error::new(io::ErrorKind::ResourceBusy, what)));
    }
    Ok(place)
}

struct Saved {
    current_term: u64,
    snapshot: Option<Snapshot>,
    entries: Vec<Entry>,
}

/// The newest snapshot that is whole, and the log up to the first defect, as far as it follows it.
fn save(files: &Files, identity: Identity) -> Result<Saved, StorageError> {
    let mut ids: Vec<EntryId> =
        files.list()?.iter().filter_map(|name| snapshot::id_of(name)).collect();
    ids.sort_unstable_by_key(|id| id.index);
    let mut newest = None;
    for id in ids.into_iter().rev() {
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
    Ok(Saved { current_term, snapshot: newest, entries })
}

/// The entries and votes that the directory held and that are lost, in sentences. Entries up to `kept` are saved.
fn given_up(files: &Files, identity: Identity, kept: u64) -> Result<Vec<String>, StorageError> {
    let (mut last_index, mut has_votes) = (0, false);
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
        lost.insert(0, format!("entries behind {kept}, if there were any"));
    }
    if has_votes {
        lost.push("the votes of the old node id, which must not vote again".to_owned());
    }
    Ok(lost)
}
