//! The one-time permission to bootstrap a cluster, which an operator leaves in a data directory.
//!
//! The permission is stored with the data, and not with the settings, so that it is lost whenever the data is lost. A
//! machine that is rebuilt from its settings therefore never inherits it.

use std::path::Path;
use std::sync::Arc;

use super::directory::{BOOTSTRAP, check_has_no_data, read_identity};
use super::files::Files;
use crate::StorageError;
use crate::fs::{OpenMode, RealFs};

/// The marker file that holds the permission for one data directory. The directory need not be open.
pub struct BootstrapPermit(Files);

impl BootstrapPermit {
    /// The marker file in `dir`, which may or may not exist.
    pub fn in_dir(dir: &Path) -> Self {
        Self(Files::new(Arc::new(RealFs), dir))
    }

    /// Creates the marker, and the directory if it is missing. Fails if the directory holds another program's files.
    pub fn grant(&self) -> Result<(), StorageError> {
        let files = &self.0;
        files.create_dir()?;
        if read_identity(files)?.is_none() {
            check_has_no_data(files)?;
        }
        files.open(BOOTSTRAP, OpenMode::Create)?.sync()?;
        files.sync_dir()
    }

    /// Whether the marker exists. The file is never opened, because root may have created it.
    pub fn is_granted(&self) -> bool {
        self.0.fs().file_id(&self.0.path(BOOTSTRAP)).is_ok()
    }

    /// Removes the marker, and returns whether it existed.
    pub fn take(&self) -> Result<bool, StorageError> {
        let is_granted = self.is_granted();
        if is_granted {
            self.0.unlink(BOOTSTRAP)?;
            self.0.sync_dir()?;
        }
        Ok(is_granted)
    }
}

impl std::fmt::Debug for BootstrapPermit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BootstrapPermit").field(&self.0.path(BOOTSTRAP)).finish()
    }
}
