//! The call from a clerk to a server. The same value is the command in Raft's log.

use oarlock_lab::{PutError, Rpc};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Request {
    Get { key: String },
    Put { key: String, value: String, version: u64 },
}

/// What a get has found, or the result of a put, which finds nothing.
pub(super) type Reply = Result<Option<(String, u64)>, PutError>;

impl Rpc for Request {
    const NAME: &'static str = "Request";
    /// `None` if the server does not lead, or has stopped leading.
    type Reply = Option<Reply>;
}
