//! The messages between a clerk and a server. Their fields are yours to choose.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

/// A join, a leave, a move or a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {}

impl Rpc for Request {
    const NAME: &'static str = "Controller";
    type Reply = Reply;
}
