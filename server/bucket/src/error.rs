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
