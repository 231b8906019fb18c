//! A defect of a directory.

use std::fmt;
use std::path::PathBuf;

use crate::StorageError;

/// A location at which a file is corrupt or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defect {
    /// The file.
    pub path: PathBuf,
    /// Where in it, in bytes.
    pub offset: u64,
    /// What is wrong there, with the indexes concerned where they are known.
    pub what: String,
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: damaged at offset {}: {}", self.path.display(), self.offset, self.what)
    }
}

impl Defect {
    /// Converts an error about corruption or a foreign file into a defect. Other errors are
    /// returned.
    pub(super) fn from_error(error: StorageError) -> Result<Self, StorageError> {
        match error {
            StorageError::Damaged { path, offset, what, .. } => Ok(Self { path, offset, what }),
            StorageError::Foreign { path, what } => Ok(Self { path, offset: 0, what }),
            error => Err(error),
        }
    }
}
