//! The messages between peers. Add the fields of the paper's Figure 2.
//!
//! `peers[i].call(&args)` sends a request and waits. It returns `None` if the request or the reply
//! was lost, which can take seven seconds.

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestVote {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestVoteReply {}

impl Rpc for RequestVote {
    const NAME: &'static str = "RequestVote";
    type Reply = RequestVoteReply;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppendEntries {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppendEntriesReply {}

impl Rpc for AppendEntries {
    const NAME: &'static str = "AppendEntries";
    type Reply = AppendEntriesReply;
}
