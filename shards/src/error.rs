//! Why a call has no result.

use oarlock_kvserver::OpError;
use serde::{Deserialize, Serialize};

/// Why a call has no result. Only after [`UnknownResult`](Self::UnknownResult) may it have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No server executed the request by the deadline, and none will.
    #[error("no server accepted the request in time; it has no effect")]
    NotExecuted,
    /// No answer came by the deadline, or the answer is not remembered. The labs' `ErrMaybe`.
    #[error("no answer to the request; it may or may not take effect")]
    UnknownResult,
    /// The request is wrong in this way; to repeat it is of no use.
    #[error("{0}")]
    Invalid(String),
    /// The store refused the operation.
    #[error(transparent)]
    Op(#[from] OpError),
    /// A versioned put named a version above 0 of a key that does not exist.
    #[error("the key does not exist; put version 0 to create it")]
    NoKey,
    /// A versioned put named another version than the key has.
    #[error("the key has another version; read it again")]
    WrongVersion,
    /// Another controller changed the configuration first.
    #[error("the configuration does not follow the current one; query that, and change it")]
    Superseded,
}

impl Error {
    /// The error of a request whose deadline has passed.
    pub(crate) fn timed_out(may_have_taken_effect: bool) -> Self {
        if may_have_taken_effect { Self::UnknownResult } else { Self::NotExecuted }
    }
}
