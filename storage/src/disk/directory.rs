//! Creates a data directory, and records which node and cluster it belongs to.
//!
//! The file `IDENTITY` is written last when a directory is created, so its presence means that
//! creation has completed. A directory without it is treated as new only if it contains no data.
//! Otherwise, the loss of this one file would cause a node to start with an empty log and no memory
//! of its votes.

use std::io;

use super::files::Files;
use super::lock_file::LockFile;
use super::segment::{self, ZeroedFile};
use super::{snapshot, vote};
use crate::format::{
    BlockError, HEAD_BYTES, IDENTITY_BYTES, Identity, LogState, SegmentHead, is_zero,
};
use crate::fs::OpenMode;
use crate::{StorageError, StorageId};

const IDENTITY: &str = "IDENTITY";
/// The marker file that exists while this replica's state is known to have diverged from the other
/// replicas. It is empty, so that it needs no data block on a full disk.
pub(crate) const DIVERGED: &str = "DIVERGED";
/// The marker file that permits one bootstrap of a cluster: see `bootstrap_permit.rs`.
pub(crate) const BOOTSTRAP: &str = "BOOTSTRAP";
/// The suffix of temporary files.
pub(crate) const TEMP_SUFFIX: &str = ".tmp";

/// The file in which a new node records its progress while it finds the other nodes and agrees with
/// them on forming a cluster (*discovery*). The node writes it before the log is created. This
/// crate never reads it.
pub const DISCOVERY_FILE: &str = "DISCOVERY";
/// The name prefix of the subdirectories into which a node's old files are moved after the node has
/// been removed from its cluster. This crate ignores those subdirectories.
pub const SET_ASIDE_PREFIX: &str = "set-aside-";

/// The identity stored in the directory; `None` if it has none.
pub(crate) fn read_identity(files: &Files) -> Result<Option<Identity>, StorageError> {
    Ok(read(files)?.map(|(identity, _)| identity))
}

fn read(files: &Files) -> Result<Option<(Identity, StorageId)>, StorageError> {
    // Read one byte too many, to detect a file that is too long.
    let Some(block) = files.read_small(IDENTITY, IDENTITY_BYTES as u64 + 1)? else {
        return Ok(None);
    };
    match Identity::decode(&block) {
        Ok(found) => Ok(Some(found)),
        Err(fault @ BlockError::Newer(_)) => Err(files.foreign(IDENTITY, fault.to_string())),
        Err(fault @ BlockError::Damaged) => Err(files.damaged(IDENTITY, 0, fault.to_string())),
    }
}

/// Returns the directory's identity and its `StorageId`. Fails unless the identity matches
/// `node_id`, and also `cluster_id` if that is given.
///
/// An empty directory is initialised first. The storage id is 0 if the identity file has none.
pub(crate) fn identity_for(
    files: &Files,
    node_id: u64,
    cluster_id: Option<u64>,
    segment_bytes: u64,
) -> Result<(Identity, StorageId), StorageError> {
    let Some((found, storage_id)) = read(files)? else {
        let identity = Identity { cluster_id: cluster_id.unwrap_or(0), node_id };
        check_has_no_data(files)?;
        let storage_id = StorageId::of_new();
        initialise(files, (identity, storage_id), segment_bytes)?;
        return Ok((identity, storage_id));
    };
    if found.node_id != node_id {
        let what = format!("made for node {}, opened for node {node_id}", found.node_id);
        return Err(files.foreign("", what));
    }

    match cluster_id {
        Some(cluster_id) if cluster_id != found.cluster_id => {
            let stored = found.cluster_id;
            Err(files.foreign("", format!("made for cluster {stored}, opened for {cluster_id}")))
        }
        _ => Ok((found, storage_id)),
    }
}

/// Detects that the data directory was removed, moved or unmounted while it was open.
///
/// Writes to a file that is already open keep succeeding in that case, but a restart would not find
/// them at the configured path. This type therefore stores the device and inode numbers of the file
/// `IDENTITY`. As long as that file's path resolves to the same numbers, the directory is still in
/// place.
pub(crate) struct DirectoryAnchor((u64, u64));

impl DirectoryAnchor {
    /// Records the directory to which the path of `files` currently resolves.
    pub(crate) fn find(files: &Files) -> Result<Self, StorageError> {
        let found = files.fs().file_id(&files.path(IDENTITY));
        found.map(Self).map_err(|error| files.io("find", error))
    }

    /// Fails if the path does not resolve to the recorded directory any more.
    pub(crate) fn check(&self, files: &Files) -> Result<(), StorageError> {
        if files.fs().file_id(&files.path(IDENTITY)).is_ok_and(|found| found == self.0) {
            return Ok(());
        }
        let what = "it was removed, moved away or unmounted while the node ran";
        Err(files.io("write to", io::Error::new(io::ErrorKind::NotFound, what)))
    }
}

/// Durably writes the identity file with this storage id.
pub(crate) fn write_identity(
    files: &Files,
    identity: Identity,
    storage_id: StorageId,
) -> Result<(), StorageError> {
    files.write_atomically(IDENTITY, &identity.encode(storage_id))?;
    files.sync_dir()
}

/// Whether the directory is marked as diverged.
pub(crate) fn is_diverged(files: &Files) -> Result<bool, StorageError> {
    Ok(files.open_existing(DIVERGED)?.is_some())
}

/// Durably creates or removes the [`DIVERGED`] marker file.
pub(crate) fn set_diverged(files: &Files, diverged: bool) -> Result<(), StorageError> {
    if diverged {
        files.open(DIVERGED, OpenMode::Create)?.sync()?;
    } else if is_diverged(files)? {
        files.unlink(DIVERGED)?;
    }
    files.sync_dir()
}

/// Checks a directory without an identity file. It must be empty, or hold only the files that a
/// crash during [`initialise`] can leave.
pub(crate) fn check_has_no_data(files: &Files) -> Result<(), StorageError> {
    for name in files.list()? {
        if LockFile::is_name(&name) || name.ends_with(TEMP_SUFFIX) || name == "lost+found" {
            continue;
        }
        if name == DISCOVERY_FILE || name == BOOTSTRAP || name.starts_with(SET_ASIDE_PREFIX) {
            continue;
        }
        let is_blank = match name.as_str() {
            vote::VOTE => vote::read(files)?.is_none(),
            name if name == segment::name(1) => is_blank_segment(files, name)?,
            name if segment::number_of(name).is_some() || snapshot::file_id_of(name).is_some() => {
                false
            }
            _ => return Err(files.foreign("", format!("holds {name}, which is not Oarlock's"))),
        };
        if !is_blank {
            return Err(files.damaged(IDENTITY, 0, format!("it is missing, but {name} is there")));
        }
    }
    Ok(())
}

/// Whether nothing was ever written to the segment.
fn is_blank_segment(files: &Files, name: &str) -> Result<bool, StorageError> {
    let Some(file) = files.open_existing(name)? else { return Ok(true) };
    let len = file.len()?;
    let mut at = HEAD_BYTES as u64;
    while at < len {
        let piece = file.read_at(at, (len - at).min(1 << 20))?;
        if !is_zero(&piece) {
            return Ok(false);
        }
        at += piece.len() as u64;
    }
    Ok(true)
}

/// Initialises a new directory: creates the first log segment, and then the identity file. Until
/// the identity file exists, the directory counts as new.
fn initialise(
    files: &Files,
    (identity, storage_id): (Identity, StorageId),
    segment_bytes: u64,
) -> Result<(), StorageError> {
    let temp_name = format!("{}{TEMP_SUFFIX}", segment::name(1));
    let ZeroedFile { file, .. } = ZeroedFile::make(files, temp_name.clone(), segment_bytes)?;
    let head = SegmentHead {
        identity,
        number: 1,
        salt: fastrand::u64(..),
        file_bytes: segment_bytes,
        first_batch: 1,
        previous_chain: 0,
        born_batches: 0,
        sums_crc: None,
        block_bytes: files.block_bytes() as u32,
        state: LogState { last_term: Some(0), ..LogState::default() },
    };
    segment::publish(files, &temp_name, file, &head)?;
    write_identity(files, identity, storage_id)
}
