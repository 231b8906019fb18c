//! The error of calls to groups and to the controller.

use oarlock_kvserver::OpError;
use serde::{Deserialize, Serialize};

/// Why a call failed. A failed call has had no effect, unless the error is
/// [`UnknownResult`](Self::UnknownResult).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No server executed the request by the deadline, and none will.
    #[error("no server accepted the request in time; it has no effect")]
    NotExecuted,
    /// No answer came by the deadline, or the servers no longer remember the answer. The labs call
    /// this `ErrMaybe`.
    #[error("no answer to the request; it may or may not take effect")]
    UnknownResult,
    /// The request is invalid for the given reason. A retry would fail in the same way.
    #[error("{0}")]
    Invalid(String),
    /// The store refused the operation.
    #[error(transparent)]
    Op(#[from] OpError),
    /// A versioned put expected a version above 0, but the key does not exist.
    #[error("the key does not exist; put version 0 to create it")]
    NoKey,
    /// A versioned put expected a version other than the key's current one.
    #[error("the key has another version; read it again")]
    WrongVersion,
    /// Another controller changed the configuration first.
    #[error("the configuration does not follow the current one; query that, and change it")]
    Superseded,
}

impl Error {
    /// The error for a request whose deadline has passed.
    pub(crate) fn timed_out(may_have_taken_effect: bool) -> Self {
        if may_have_taken_effect { Self::UnknownResult } else { Self::NotExecuted }
    }
}
