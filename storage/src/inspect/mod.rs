//! Offline tools for the data directory of a stopped node.
//!
//! [`verify()`] reports every defect and [`dump()`] lists every record, without modifying anything.
//! [`repair()`] copies the readable part of a corrupt directory into a new one, and
//! [`Copy`](struct@Copy) creates a directory from a backup. The commands `oarlock log verify`,
//! `dump`, `repair` and `new-cluster` are built on this module.
//!
//! The tools reject a directory that is in use, with an error that names the owning process.
//! Verification runs the same code as recovery, so it reports the same error with which a node
//! would refuse to start.

mod copy;
mod defect;
mod dump;
mod history;
mod new_directory;
mod repair;
mod salvage;
mod scratch;
mod snapshot;
mod staging;
mod verify;
mod walk;

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

pub use copy::Copy;
pub use defect::Defect;
pub use dump::{Record, dump, dump_with_data};
#[doc(hidden)]
pub use history::History;
#[doc(hidden)]
pub use new_directory::create_directory;
pub use repair::repair;
#[cfg(test)]
pub(crate) use repair::repair_on;
pub use salvage::{Repaired, Salvage};
pub use scratch::Scratch;
pub use snapshot::{SnapshotReport, inspect_snapshot, snapshot_bytes_in};
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use verify::verify_simulated;
pub use verify::{Report, Summary, verify};

use crate::disk::files::Files;
use crate::disk::lock_file::LockFile;
use crate::disk::{directory, segment};
use crate::fs::{Fs, RealFs};
use crate::{Identity, StorageError};

/// A directory that is being read, with the lock that keeps a node from starting on it.
struct LockedDirectory {
    files: Files,
    _lock: Option<LockFile>,
}

impl LockedDirectory {
    fn begin(dir: &Path) -> Result<Self, StorageError> {
        Self::begin_on(Arc::new(RealFs), dir)
    }

    fn begin_on(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self, StorageError> {
        let files = Files::new(fs, dir);
        // List the directory first, so that a missing one is reported as missing.
        files.list()?;
        let lock = LockFile::acquire_to_read(&files)?;
        Ok(Self { files, _lock: lock })
    }

    /// The node and cluster that the directory belongs to. Fails if they are unreadable, or there
    /// is no log.
    fn identity(&self) -> Result<Identity, StorageError> {
        if let Some(identity) = directory::read_identity(&self.files)? {
            return Ok(identity);
        }
        directory::check_has_no_data(&self.files)?;
        Err(self.files.foreign("", "there is no log in it"))
    }

    /// The numbers of the segments, in order.
    fn segments(&self) -> Result<Vec<u64>, StorageError> {
        let names = self.files.list()?;
        Ok(names.iter().filter_map(|name| segment::number_of(name)).collect())
    }
}

/// The length of all files below `dir`. Files that are deleted meanwhile are left out.
#[doc(hidden)]
pub fn bytes_in(dir: &Path) -> io::Result<u64> {
    let bytes_of = |entry: io::Result<fs::DirEntry>| {
        let path = entry?.path();
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_dir() { bytes_in(&path) } else { Ok(metadata.len()) }
    };
    Ok(fs::read_dir(dir)?.flat_map(bytes_of).sum())
}
