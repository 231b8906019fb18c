//! The answer of a server that will not serve a caller.

use std::sync::Arc;

/// Why a call was not executed, and would not be if it were repeated unchanged: a wrong password, a
/// missing right, or a certificate that one side does not accept. It displays as a sentence for the
/// user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Denial {
    sentence: Arc<str>,
    is_of_connection: bool,
}

impl Denial {
    /// A denial for the reason `sentence`, which should also name the cure.
    pub fn new(sentence: impl AsRef<str>) -> Self {
        Self { sentence: sentence.as_ref().into(), is_of_connection: false }
    }

    /// Whether the whole connection was denied, and not this call alone. Another server, with another
    /// certificate or password, may then still take the call.
    pub fn is_of_connection(&self) -> bool {
        self.is_of_connection
    }

    /// The denial of a call by the server at `address`.
    #[doc(hidden)]
    pub fn of_call(address: &str, why: &str) -> Self {
        // The text comes from the remote, and goes to a terminal or a log.
        let why = why.replace(char::is_control, " ");
        Self::new(format!("{address}: {why}"))
    }

    /// The denial of the connection to `address`.
    #[doc(hidden)]
    pub fn of_connection(address: &str, why: &str) -> Self {
        Self { is_of_connection: true, ..Self::of_call(address, why) }
    }
}
