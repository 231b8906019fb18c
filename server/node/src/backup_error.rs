//! Why a node has made no backup.

use oarlock_raft::ReadError;
use oarlock_storage::StorageError;

/// The error of [`Node::backup`](crate::Node::backup).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// This node could not make sure that it has all answered commands. Try again, or at another node.
    #[error("no backup was made: {0}")]
    Read(#[from] ReadError),
    /// The directory is not empty or cannot be written, or a file of this node is damaged.
    #[error("no backup was made: {0}")]
    Storage(#[from] StorageError),
}
