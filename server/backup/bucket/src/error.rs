//! Why a request to a bucket failed.

/// Why a bucket operation failed. Each message names the object or the setting concerned.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An address or an option is wrong, and no request was sent.
    #[error("{0}")]
    Setting(String),
    /// The bucket has no object at this address.
    #[error("{0} is missing")]
    Missing(String),
    /// The bucket has not answered, or has refused the request.
    #[error("{0}")]
    Failed(String),
}

/// Why one attempt at a request has failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The object to be read does not exist.
    Missing,
    /// The same request may succeed later.
    Transient(String),
    /// The server does not accept the credentials. The request may succeed with new ones.
    Credentials(String),
    /// The server does not implement this kind of request.
    Unsupported(String),
    Permanent(String),
}

impl Failure {
    /// The error for the caller, in the form "cannot VERB ADDRESS: reason".
    pub(crate) fn into_error(self, verb: &str, address: &str) -> Error {
        match self {
            Self::Missing => Error::Missing(address.to_owned()),
            Self::Transient(why)
            | Self::Credentials(why)
            | Self::Unsupported(why)
            | Self::Permanent(why) => Error::Failed(format!("cannot {verb} {address}: {why}")),
        }
    }
}
