//! The errors of the two clients: [`ExecuteError`] inside a node, and [`ClerkError`] outside.

use oarlock_keyspace::{Answers, OpError};
use oarlock_raft::{EntryId, Term};

/// The size limit, in bytes, of a log entry and of an encoded request from a `Clerk` (the Rust
/// client). A request that a node builds for its Redis clients may be as long as the node's
/// [`SizeLimits`](oarlock_keyspace::SizeLimits) allow.
pub const REQUEST_BYTES_MAX: usize = 8 << 20;

/// The callback that receives the result of a request.
pub type Done = Box<dyn FnOnce(Result<Answers, ExecuteError>) + Send>;

/// The result of a request with the commands of several clients.
#[derive(Debug, PartialEq, Eq)]
pub enum BatchResult {
    /// The request was answered, or has failed as a whole.
    Whole(Result<Answers, ExecuteError>),
    /// The request was split among several Raft groups, and one of them has failed. There is one
    /// result for each client's commands in the batch.
    ByClient(Vec<Result<Answers, ExecuteError>>),
}

impl BatchResult {
    /// The result of a request that has only one client's commands.
    pub(crate) fn into_single_client(self) -> Result<Answers, ExecuteError> {
        match self {
            Self::Whole(result) => result,
            Self::ByClient(mut results) => results.pop().expect("the batch has a part"),
        }
    }
}

/// The callback that receives a [`BatchResult`].
pub type BatchDone = Box<dyn FnOnce(BatchResult) + Send>;

/// The callback of [`Store::catch_up`](crate::resp::Store::catch_up).
pub type CaughtUp = Box<dyn FnOnce(Result<(), ExecuteError>) + Send>;

/// Why a request to a store got no answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecuteError {
    /// No leader was available. The request was not executed, and never will be.
    #[error("no leader: {reason}")]
    NoLeader {
        /// The cause, as far as this node can tell.
        reason: String,
    },
    /// The request was sent to a leader, and no answer came in time. The request may have been
    /// executed, or may be executed later.
    #[error(
        "the command may or may not take effect ({}term {term}); \
         repeat it only if it is idempotent",
        .id.map_or_else(String::new, |id| format!("index {}, ", id.index))
    )]
    UnknownResult {
        /// The request's log entry, if it is known.
        id: Option<EntryId>,
        /// The term of the leader to which the last attempt went.
        term: Term,
    },
    /// Too many requests are waiting, or the leader was too busy to answer in time. The request was
    /// not executed.
    #[error("the node is busy: too many requests are waiting to be replicated or executed")]
    Busy,
    /// The disks of a majority are full. The request was not executed. Reads still succeed.
    #[error(
        "no room on the disks of a majority of the nodes: writes are refused, reads go on; free \
         some space, and writes go on by themselves"
    )]
    NoSpace,
    /// The request is larger than a log entry may be, and was not executed.
    #[error("the command exceeds {REQUEST_BYTES_MAX} bytes; split it up")]
    TooLarge,
    /// This node has stopped. The request was not executed.
    #[error("this node is shutting down")]
    Stopped,
}

impl ExecuteError {
    /// Whether the operations may have been executed, or may still be.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::UnknownResult { .. })
    }

    /// Whether the same operations may succeed later without being changed.
    pub fn is_retry_useful(&self) -> bool {
        !matches!(self, Self::TooLarge)
    }
}

/// Why a call of a `Clerk` failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClerkError {
    /// No server executed the request by the deadline, and none will. Or the servers have
    /// denied it.
    #[error("no server accepted the request in time; it has no effect")]
    NotExecuted,
    /// No answer came by the deadline, or the store no longer keeps the answer. The request may
    /// have been executed.
    #[error("no answer to the request; it may or may not take effect")]
    UnknownResult,
    /// The request exceeds [`REQUEST_BYTES_MAX`], and was not executed.
    #[error("the request exceeds {REQUEST_BYTES_MAX} bytes")]
    TooLarge,
    /// The operation was executed, but failed for this reason and had no effect.
    #[error("{0}")]
    Op(#[from] OpError),
}

impl ClerkError {
    /// Whether the request may have taken effect, or may still do so.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::UnknownResult)
    }

    /// Whether the same request may succeed later without being changed.
    pub fn is_retry_useful(&self) -> bool {
        matches!(self, Self::NotExecuted | Self::UnknownResult)
    }
}
