//! The messages that a group answers. Their fields are yours to choose. Add those that move a shard.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

/// A get, a put or an append.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Reply;
}
