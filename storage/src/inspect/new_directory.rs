//! Creates a complete data directory atomically.
//!
//! A copy that was interrupted would look like a valid directory with a shorter log. The directory
//! is therefore built under another name, and renamed once it is complete.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::copy::Copy;
use super::salvage::{BACKUP_END, backup_end_text, resolve_dir};
use super::staging::{Staging, parent_of};
use crate::disk::files::{Files, io_error};
use crate::fs::{Fs as _, RealFs};
use crate::{Entry, Identity, Snapshot, StorageError};

/// Creates `dir` for `identity`, with `snapshot` and the `entries` after it. `dir` may already
/// exist if it is empty.
///
/// The files are written to `DIR.unfinished`, which is renamed once all of them are durable. An
/// interrupted call can be repeated.
///
/// If `is_backup` is set, the index of the last entry is also written to a separate file.
/// [`is_whole_backup`](super::Salvage::is_whole_backup) uses that file to detect a backup that has
/// lost its last entries.
pub fn create_directory(
    dir: &Path,
    identity: Identity,
    current_term: u64,
    snapshot: Option<&Snapshot>,
    entries: &[Entry],
    is_backup: bool,
) -> Result<(), StorageError> {
    if dir.read_dir().is_ok_and(|mut names| names.next().is_some()) {
        return Err(io_error("create", dir, io::ErrorKind::DirectoryNotEmpty.into()));
    }
    let parent = parent_of(dir);
    RealFs.create_dir(parent).map_err(|error| io_error("create", parent, error))?;

    // Verify the input first, because the copy would give corrupt bytes a new, valid checksum.
    snapshot.map_or(Ok(()), |snapshot| snapshot.check(0, snapshot.len()))?;
    entries.iter().try_for_each(|entry| entry.data.check())?;

    let staging = Staging::new(Arc::new(RealFs), &resolve_dir(dir)?)?;
    staging.clear_unfinished(identity)?;
    let write = || {
        let mut copy = Copy::begin(&staging.new_dir, identity, current_term)?;
        if let Some(snapshot) = snapshot {
            copy.write_snapshot(snapshot)?;
        }
        copy.append(entries)?;
        if is_backup {
            let files = Files::new(Arc::new(RealFs), &staging.new_dir);
            files.write_atomically(BACKUP_END, backup_end_text(snapshot, entries).as_bytes())?;
            files.sync_dir()?;
        }
        Ok(())
    };
    // Remove an incomplete copy, which could otherwise fill a node's disk. If the removal fails,
    // the next attempt clears the directory.
    write().inspect_err(|_| _ = std::fs::remove_dir_all(&staging.new_dir))?;
    staging.publish()
}
