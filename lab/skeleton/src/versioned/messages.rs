//! The messages between a clerk and the server. Their fields are yours to choose.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Get {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GetReply {}

impl Rpc for Get {
    const NAME: &'static str = "Get";
    type Reply = GetReply;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PutReply {}

impl Rpc for Put {
    const NAME: &'static str = "Put";
    type Reply = PutReply;
}
