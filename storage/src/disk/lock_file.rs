//! The `LOCK` file, which ensures that a directory has one owner at a time.

use std::io;
use std::path::Path;

use super::files::{Files, io_error};
use crate::StorageError;
use crate::fs::LockGuard;

const LOCK: &str = "LOCK";

/// The directory's lock, held until dropped. The operating system releases it when the process
/// dies, so there are no stale locks.
pub(crate) struct LockFile {
    guard: Box<dyn LockGuard>,
}

impl LockFile {
    /// Takes the exclusive lock. If another process holds the lock, fails at once with an error
    /// that names that process.
    pub(crate) fn acquire(files: &Files) -> Result<Self, StorageError> {
        let guard = files.fs().lock(&files.path(LOCK));
        guard.map(|guard| Self { guard }).map_err(|error| refused(files, error))
    }

    /// Takes a shared lock without writing anything, which keeps a node from starting while a tool
    /// reads the directory. Returns `None` if there is no lock file, and therefore no owner.
    pub(crate) fn acquire_to_read(files: &Files) -> Result<Option<Self>, StorageError> {
        let guard = files.fs().lock_to_read(&files.path(LOCK));
        let guard = guard.map_err(|error| refused(files, error))?;
        Ok(guard.map(|guard| Self { guard }))
    }

    /// Writes this process's id and `node_id` into the lock file. Another process that fails to
    /// take the lock shows this text in its error message.
    pub(crate) fn describe(&self, files: &Files, node_id: u64) -> Result<(), StorageError> {
        let text = format!("process {} (node {node_id})\n", std::process::id());
        match self.guard.describe(&text).map_err(|e| io_error("write", &files.path(LOCK), e)) {
            // On a full disk, the lock works without the text.
            Err(error) if error.is_out_of_space() => Ok(()),
            other => other,
        }
    }

    /// Whether `name` is the lock file's.
    pub(crate) fn is_name(name: &str) -> bool {
        Path::new(name) == Path::new(LOCK)
    }
}

/// The error for a failed attempt to take the lock.
fn refused(files: &Files, error: io::Error) -> StorageError {
    if error.kind() == io::ErrorKind::WouldBlock {
        return StorageError::InUse { path: files.dir().into(), owner: owner(files) };
    }
    io_error("lock", &files.path(LOCK), error)
}

/// The first line of the lock file, if it can be read and is not absurdly long.
fn owner(files: &Files) -> String {
    let text = files.read_small(LOCK, 256).ok().flatten().unwrap_or_default();
    match String::from_utf8_lossy(&text).lines().next() {
        Some(line) if !line.is_empty() => line.to_owned(),
        _ => "another process".to_owned(),
    }
}
