//! The call from a clerk to a server. The same bytes are the command in Raft's log.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) clerk: u64,
    /// Counts the clerk's requests. A repeat has the same number.
    pub(super) number: u64,
    pub(super) key: String,
    pub(super) operation: Operation,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Operation {
    Get,
    Put(String),
    Append(String),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// The request has taken effect. For a get, this is the value.
    Done(String),
    /// The server does not lead, or could not commit the request in time.
    TryAnother,
}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Reply;
}
