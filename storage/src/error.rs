//! The errors of the storage engine.

use std::io;
use std::path::PathBuf;

/// An operating error of the storage engine. Each message names the file, the problem and the
/// remedy.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A file operation failed. The persister refuses all further calls.
    #[error("{operation} {path}: {source}; fix the cause and start the node again")]
    Io {
        /// The operation that failed: `write`, `sync`, `rename`…
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// There is no space for a new segment or snapshot. Nothing was changed, the persister still
    /// works, and the same call may succeed later.
    #[error("{operation} {path}: {source}; free some space, and it goes on by itself")]
    NoSpace {
        /// The operation that failed.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The call was rejected because an earlier call failed. The directory must be opened again.
    #[error("the storage failed earlier and accepts nothing more: {0}; start the node again")]
    Latched(String),
    /// A file is corrupt or missing, in a way that an interrupted write does not explain.
    #[error("{path}: damaged at offset {offset}: {what}; nothing was changed: {cure}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where in the file, in bytes.
        offset: u64,
        /// What is wrong there, with the indexes concerned where they are known.
        what: String,
        /// What the operator can do.
        cure: &'static str,
    },
    /// The directory is in use by another process (or by this one, a second time).
    #[error("{path}: in use by {owner}; stop that process, or use another directory")]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The owner, as described in the lock file.
        owner: String,
    },
    /// The directory belongs to another node or cluster, or to a newer format.
    #[error(
        "{path}: {what}; use the directory that was made for this node, and a version of the program at least as \
         new as the last one that used it; only a node with a new ID may start with an empty directory"
    )]
    Foreign {
        /// The directory or file.
        path: PathBuf,
        /// The owner or format that was found, and the one that was expected.
        what: String,
    },
}

impl StorageError {
    /// Whether there was no space left on the disk, or within the quota.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let (Self::Io { source, .. } | Self::NoSpace { source, .. }) = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Turns an out-of-space error into [`StorageError::NoSpace`], which tells the caller that it
    /// may retry. Use this only for operations on which no acknowledged data depends, such as
    /// preallocating a segment.
    pub(crate) fn into_retryable(self) -> Self {
        if !self.is_out_of_space() {
            return self;
        }
        match self {
            Self::Io { operation, path, source } => Self::NoSpace { operation, path, source },
            other => other,
        }
    }
}
