//! The messages that a group answers. Their fields are yours to choose.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

/// A get or a put of a clerk, or a step of a controller: freeze, install or delete a shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Reply;
}
