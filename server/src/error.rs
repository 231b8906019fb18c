//! Why a node failed to start, or has stopped.

use std::io;

use oarlock_kvserver::UnknownLevel;
use oarlock_node::StartError;
use oarlock_raft::{OpenError, Stopped};
use oarlock_storage::StorageError;
use oarlock_sync::threads::LostThread;

/// Why a node failed to start, or has stopped. A message may refer to a field of [`Config`](crate::Config) by its flag
/// of `oarlock serve`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration or a file that it names is invalid, or another program is using the node's HTTP address or
    /// directory. Correct the cause.
    #[error("{0}")]
    Config(String),
    /// An address for clients or for nodes cannot be bound, or the directory cannot be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The operating system has refused something. Remove the cause, and start the node again.
    #[error("{doing}: {reason}")]
    Io {
        /// What could not be done, with the file if there is one.
        doing: String,
        /// The operating system's error.
        reason: io::Error,
    },
    /// The cluster that the node is to join does not answer, or cannot take the node.
    #[error("{0}")]
    Join(String),
    /// The node cannot use its data directory or its id, or the process has less memory than a node needs. Restarting
    /// the node without fixing the cause would fail again.
    #[error("{0}")]
    Unusable(String),
    /// This node's replica of group 1 has stopped, because its disk has failed or because the node was removed from the
    /// cluster.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// This node's replica of a group other than group 1 has failed, or the data directory has disappeared. Remove the
    /// cause, and start the node again.
    #[error("{0}")]
    Failed(String),
    /// A thread that the node needs has panicked or failed. Start the node again, and report the message
    /// as a bug.
    #[error("{0}; the node has stopped")]
    ThreadLost(LostThread),
    /// The cluster can no longer use the directory of this node, which runs with a [list of
    /// members](crate::ListedMembers).
    ///
    /// Start the node again unchanged: it then sets its files aside, and joins as a new node.
    #[error("this node must rejoin the cluster as a new node; start it again")]
    MustRejoin,
    /// The cluster of a [`Gateway`](crate::Gateway) is unreachable, and another cluster answers at most of its `join`
    /// addresses, as after a restore. Start the gateway again to serve that cluster.
    #[error(
        "another cluster now answers at the --join addresses, as after a restore; start the gateway again to serve it"
    )]
    ClusterReplaced,
}

impl Error {
    /// Whether restarting the node with the same directory and the same executable would fail again. That is the case
    /// if the node was removed, if its cluster needs a later version, or if its directory is damaged or belongs to
    /// another node. `oarlock serve` then exits with status 3.
    pub fn is_restart_useless(&self) -> bool {
        let is_permanent = match self {
            Self::Unusable(_) => true,
            Self::Stopped(reason) => *reason == Stopped::removed(),
            Self::Start(StartError::Storage(error)) => {
                matches!(error, StorageError::Damaged { .. } | StorageError::Foreign { .. })
            }
            Self::Start(StartError::Open(error)) => !matches!(error, OpenError::Thread(_)),
            _ => false,
        };
        is_permanent || UnknownLevel::is_reported_in(&self.to_string())
    }

    pub(crate) fn io(doing: impl Into<String>, reason: io::Error) -> Self {
        Self::Io { doing: doing.into(), reason }
    }
}
