//! Tests that span several modules, most of them on the simulated disk. The tests of a single
//! module are at the end of its file.

mod compactions;
mod crash;
mod damage;
mod directory;
mod failure;
mod full;
mod golden;
mod hostile;
mod inspect;
#[cfg(feature = "interleavings")]
mod interleavings;
mod model;
mod reading;
mod removal;
mod repair;
mod repair_crash;
mod restart;
mod scrub;
mod segment_pool;
mod snapshot_files;
mod spill;
mod standby;
mod torn_blocks;
mod tree;
mod workload;

use std::path::Path;
use std::sync::Arc;

use super::{DiskOptions, DiskPersister};
use crate::StorageError;
use crate::fs::simulation::SimFs;

/// The one directory of a simulated disk.
pub(crate) const DIR: &str = "dir";

/// Options with segments so small that a few batches fill one, and without the spare thread.
pub(crate) fn options() -> DiskOptions {
    DiskOptions { segment_bytes: 8192, prepare_spares: false, ..DiskOptions::new(1) }
}

/// Opens a simulated disk's directory.
pub(crate) fn open(fs: &SimFs) -> Result<DiskPersister, StorageError> {
    open_with(fs, &options())
}

/// Opens a simulated disk's directory with `options`.
fn open_with(fs: &SimFs, options: &DiskOptions) -> Result<DiskPersister, StorageError> {
    DiskPersister::open_on(Arc::new(fs.clone()), Path::new(DIR), options)
}
