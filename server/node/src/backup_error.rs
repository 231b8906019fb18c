//! Why a node has made no backup.

use oarlock_raft::ReadError;
use oarlock_storage::StorageError;

/// The error of [`Node::backup`](crate::Node::backup).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// This node could not confirm that it has all acknowledged commands. Try again, or use another node.
    #[error("no backup was made: {0}")]
    Read(#[from] ReadError),
    /// The directory is not empty or cannot be written, or a file of this node is damaged.
    #[error("no backup was made: {}", cause_of(.0))]
    Storage(#[from] StorageError),
}

/// Formats `error` without the advice that its message normally includes. That advice is about a failure of the node's
/// own files, and does not apply to a backup: a failed backup does not stop the node, and is not resumed later.
fn cause_of(error: &StorageError) -> String {
    match error {
        StorageError::Io { operation, path, source }
        | StorageError::NoSpace { operation, path, source } => {
            format!("{operation} {}: {source}", path.display())
        }
        other => other.to_string(),
    }
}
