//! Reads a directory that no node is using, without changing a byte of it: `verify` finds every defect, `dump` shows every
//! record. `repair` saves the readable part of a damaged directory in a new one, and `Copy` makes a directory from a backup.
//!
//! A directory in use is refused, with the process that uses it. A directory from which no node would start gives the same
//! error here.

mod copy;
mod defect;
mod dump;
mod repair;
mod salvage;
mod snapshot;
mod staging;
mod verify;
mod walk;

use std::path::Path;
use std::sync::Arc;

pub use copy::Copy;
pub use defect::Defect;
pub use dump::{Record, dump};
pub use repair::repair;
#[cfg(test)]
pub(crate) use repair::repair_on;
/// The former name of [`Salvage`].
pub use salvage::Salvage as Remains;
pub use salvage::{Repaired, Salvage};
pub use snapshot::{SnapshotReport, inspect_snapshot};
pub use verify::{Report, Summary, verify};

use crate::disk::files::Files;
use crate::disk::lock_file::LockFile;
use crate::disk::{directory, segment};
use crate::fs::{Fs, RealFs};
use crate::{Identity, StorageError};

/// A directory that is read, and the lock that keeps a node from starting meanwhile.
struct Reading {
    files: Files,
    _lock: Option<LockFile>,
}

impl Reading {
    fn begin(dir: &Path) -> Result<Self, StorageError> {
        Self::begin_on(Arc::new(RealFs), dir)
    }

    fn begin_on(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self, StorageError> {
        let files = Files::new(fs, dir);
        // First, so that a directory that is not there is said so.
        files.list()?;
        let lock = LockFile::acquire_to_read(&files)?;
        Ok(Self { files, _lock: lock })
    }

    /// The node and cluster that it belongs to; an error if that cannot be told, or there is no log in it.
    fn identity(&self) -> Result<Identity, StorageError> {
        if let Some(identity) = directory::read_identity(&self.files)? {
            return Ok(identity);
        }
        directory::check_nothing_is_lost(&self.files)?;
        Err(self.files.foreign("", "there is no log in it"))
    }

    /// The numbers of the segments, in order.
    fn segments(&self) -> Result<Vec<u64>, StorageError> {
        let names = self.files.list()?;
        Ok(names.iter().filter_map(|name| segment::number_of(name)).collect())
    }
}
