//! The error with which a server permanently refuses a call or a connection.

use std::sync::Arc;

/// The reason why a call was refused, and would be refused again: a wrong password, a missing permission, or a
/// certificate that one side does not accept.
///
/// The call was not executed. The value displays as a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Denial {
    sentence: Arc<str>,
    is_of_connection: bool,
}

impl Denial {
    /// Creates a denial with the message `sentence`, which should also say how to fix the problem.
    pub fn new(sentence: impl AsRef<str>) -> Self {
        Self { sentence: sentence.as_ref().into(), is_of_connection: false }
    }

    /// Whether the whole connection was denied, and not just this call. Another server, with a different certificate or
    /// password, may then still accept the call.
    pub fn is_of_connection(&self) -> bool {
        self.is_of_connection
    }

    /// The denial of a call by the server at `address`.
    #[doc(hidden)]
    pub fn for_call(address: &str, why: &str) -> Self {
        // The text comes from the remote side and ends up on a terminal or in a log, so remove control characters.
        let why = why.replace(char::is_control, " ");
        Self::new(format!("{address}: {why}"))
    }

    /// The denial of the connection to `address`.
    #[doc(hidden)]
    pub fn for_connection(address: &str, why: &str) -> Self {
        Self { is_of_connection: true, ..Self::for_call(address, why) }
    }
}
