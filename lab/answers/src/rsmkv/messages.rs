//! The call from a clerk to a server. The same value is the command in Raft's log.

use oarlock_lab::{PutError, Rpc};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Get { key: String },
    Put { key: String, value: String, version: u64 },
}

/// The reply to a request. For a get, `Ok` holds the key's value and version, if the key exists.
/// For a successful put, it is `Ok(None)`.
pub(super) type Reply = Result<Option<(String, u64)>, PutError>;

impl Rpc for Request {
    const NAME: &'static str = "Request";
    /// `None` if the server does not lead, or has stopped leading.
    type Reply = Option<Reply>;
}
