//! The messages that a server answers. Their fields are yours to choose.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

/// A get or a put.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Reply;
}
