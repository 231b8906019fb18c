//! The calls that a group answers: those of clerks, and those of other groups.

use std::collections::BTreeMap;

use oarlock_lab::Rpc;
use serde::{Deserialize, Serialize};

use crate::rsm::Refusal;

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) clerk: u64,
    /// The sequence number of the request among this clerk's requests. A retry has the same number,
    /// even if it goes to another group.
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

/// Gives a shard to the group that owns it in configuration `num`.
#[derive(Serialize, Deserialize)]
pub(super) struct Install {
    pub(super) num: u64,
    pub(super) shard: usize,
    pub(super) content: Content,
}

/// All that moves with a shard.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) data: BTreeMap<String, String>,
    /// For each clerk, the sequence number of its last write to this shard. This table migrates
    /// with the shard, because the clerk may retry that write at the shard's next group.
    pub(super) last_writes: BTreeMap<u64, u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// The call has taken effect. For a get, this is the value.
    Done(String),
    /// The shard is not this group's, or not yet.
    WrongGroup,
}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Result<Reply, Refusal>;
}

impl Rpc for Install {
    const NAME: &'static str = "Install";
    type Reply = Result<Reply, Refusal>;
}
