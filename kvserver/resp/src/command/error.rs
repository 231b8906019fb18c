//! The error of a command that a Rust program sends.

use oarlock_keyspace::commands::CommandError;
use oarlock_rpc::Denial;

use crate::error::REQUEST_BYTES_MAX;
use crate::error::{ClerkError, ExecuteError};

/// Why a command has no value, or its value could not be converted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The reply is an error, as a Redis client would get it.
    #[error("{code} {message}")]
    Reply {
        /// The first word, such as `ERR`, `WRONGTYPE` or `NOSCRIPT`.
        code: String,
        /// The rest of the line.
        message: String,
    },
    /// The command is not a data command, or the store's feature level or build lacks it. It was
    /// not executed.
    #[error("{command} is not available: {reason}")]
    Unsupported {
        /// The command's name, in upper case.
        command: String,
        /// The cause, and what to do.
        reason: String,
    },
    /// The store had no leader, or ran out of time or space. The command was not executed, and may
    /// be sent again.
    #[error("{reason}")]
    NotExecuted {
        /// The cause, as far as it is known.
        reason: String,
    },
    /// The servers do not admit the clerk, or do not allow it this command. It was not executed.
    #[error(transparent)]
    Denied(Denial),
    /// No reply came in time, or the store no longer keeps it.
    #[error("no reply to the command; it may or may not take effect")]
    UnknownResult,
    /// The command is larger than [`REQUEST_BYTES_MAX`], and was not executed.
    #[error("the command exceeds {REQUEST_BYTES_MAX} bytes; split it up")]
    TooLarge,
    /// The command was executed, but its reply does not have the wanted type.
    #[error("expected {expected}, but the reply has {found}")]
    UnexpectedReply {
        /// The wanted type.
        expected: &'static str,
        /// What the reply has in its place.
        found: String,
    },
}

impl Error {
    /// The first word of an error reply; `None` for every other error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Reply { code, .. } => Some(code),
            _ => None,
        }
    }

    /// The error reply with this line.
    pub(super) fn from_line(line: &str) -> Self {
        let (code, message) = line.split_once(' ').unwrap_or((line, ""));
        Self::Reply { code: code.to_owned(), message: message.to_owned() }
    }

    pub(super) fn unsupported(name: &str, reason: impl Into<String>) -> Self {
        Self::Unsupported { command: name.replace('|', " ").to_uppercase(), reason: reason.into() }
    }

    /// The error for a command that the store has refused.
    pub(super) fn refused(error: &CommandError) -> Self {
        Self::from_line(&error.to_string())
    }
}

impl From<ClerkError> for Error {
    fn from(error: ClerkError) -> Self {
        match error {
            ClerkError::NotExecuted => Self::NotExecuted { reason: error.to_string() },
            ClerkError::UnknownResult => Self::UnknownResult,
            ClerkError::TooLarge => Self::TooLarge,
            ClerkError::Op(error) => Self::refused(&error.into()),
        }
    }
}

impl From<ExecuteError> for Error {
    fn from(error: ExecuteError) -> Self {
        match error {
            ExecuteError::UnknownResult { .. } => Self::UnknownResult,
            ExecuteError::TooLarge => Self::TooLarge,
            _ => Self::NotExecuted { reason: error.to_string() },
        }
    }
}
