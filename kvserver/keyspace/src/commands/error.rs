//! The error that a command replies with.

use std::borrow::Cow;
use std::fmt;

use crate::level::Rules;
use crate::operation::OpError;
use crate::size_limits::SizeLimits;

/// An error message quotes at most this many bytes of a client's arguments.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// Why a command failed. It displays as the line that the client gets, such as `ERR syntax error`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandError {
    /// The arguments do not have the command's form.
    Syntax,
    /// The command of this name got too few or too many arguments.
    WrongArity(&'static str),
    /// The store refused the command.
    Store(OpError),
    /// Any other error. The server does not act on it, and only passes it to the client.
    Other {
        /// The first word of the line, by which clients tell errors apart.
        code: Cow<'static, str>,
        /// The rest of the line.
        message: Cow<'static, str>,
    },
}

impl CommandError {
    /// An error with the general code `ERR`.
    pub fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self::with_code("ERR", message)
    }

    /// An error with a code of its own, such as `NOSCRIPT`.
    pub fn with_code(code: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self::Other { code: code.into(), message: message.into() }
    }

    /// Adapts the error's message for the client. The feature level's `rules` may prescribe a different text, and an
    /// error about a size limit states the value that is configured in `limits`.
    pub(crate) fn reworded_for(self, rules: &Rules, limits: &SizeLimits) -> Self {
        match (self, rules.value_too_long) {
            (Self::Store(OpError::ValueTooLong), Some(message)) => Self::new(message),
            (Self::Store(error), _) => Self::at_limit(error, limits),
            (error, _) => error,
        }
    }

    /// Converts an `error` of the store into a command error. If a size limit was exceeded, the message states the
    /// configured value of that limit, which is taken from `limits`.
    pub fn at_limit(error: OpError, limits: &SizeLimits) -> Self {
        limits.reword(error).map_or(Self::Store(error), Self::new)
    }

    /// The first word of the error's line.
    pub fn code(&self) -> &str {
        match self {
            Self::Store(error) => error.code(),
            Self::Other { code, .. } => code,
            Self::Syntax | Self::WrongArity(_) => "ERR",
        }
    }

    /// The error's line without its code.
    pub fn message(&self) -> Cow<'_, str> {
        match self {
            Self::Syntax => "syntax error".into(),
            Self::WrongArity(name) => {
                format!("wrong number of arguments for '{name}' command").into()
            }
            Self::Store(error) => error.to_string().into(),
            Self::Other { message, .. } => message.as_ref().into(),
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.message();
        let space = if message.is_empty() { "" } else { " " };
        write!(f, "{}{space}{message}", self.code())
    }
}

impl std::error::Error for CommandError {}

impl From<OpError> for CommandError {
    fn from(error: OpError) -> Self {
        Self::Store(error)
    }
}

/// The beginning of an argument, to be quoted in an error message.
pub fn quoted(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(QUOTED_BYTES_MAX)])
}
