//! Why a backup was not made.

use std::io;

use oarlock_rpc::Denial;
use oarlock_storage::StorageError;

/// Why a backup was not made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node does not answer, or reaches no leader.
    #[error("{0}")]
    NoAnswer(String),
    /// A node serves one backup at a time.
    #[error(
        "a backup of that node is under way, or was broken off less than a minute ago; ask another"
    )]
    Busy,
    /// A node cannot send the rest of the state that it has pinned.
    #[error("{0}")]
    BrokenOff(String),
    /// The node whose schedule makes the backup has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// A source or destination is currently unavailable. Unlike damage, this is not a reason to fall back to another
    /// backup.
    #[error("{0}")]
    Unavailable(String),
    /// Any other failure, of the node or of the disk to which the backup is written.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(super) fn io(doing: String, reason: io::Error) -> Self {
        Self::Failed(format!("{doing}: {reason}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::InUse { .. } => Self::Unavailable(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<oarlock_bucket::Error> for Error {
    fn from(error: oarlock_bucket::Error) -> Self {
        match error {
            oarlock_bucket::Error::Missing(_) => Self::Failed(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Self {
        Self::Failed(denial.to_string())
    }
}
