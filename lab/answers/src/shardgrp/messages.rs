//! The call that a group answers. The same value is the command in Raft's log.

use std::collections::BTreeMap;

use oarlock_lab::{PutError, Rpc};
use serde::{Deserialize, Serialize};

use crate::rsm::Refusal;

/// The keys of one shard, each with its value and its version.
pub(super) type Keys = BTreeMap<String, (String, u64)>;

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Get {
        key: String,
    },
    Put {
        key: String,
        value: String,
        version: u64,
    },
    /// A step of the move that leads to configuration `num`.
    Move {
        num: u64,
        shard: usize,
        step: Step,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Freeze,
    Install(Keys),
    Delete,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Found(Option<(String, u64)>),
    Put(Result<(), PutError>),
    /// The group does not serve the key's shard.
    WrongGroup,
    Frozen(Keys),
    /// The migration step has been carried out, by this request or by an earlier one. As the reply
    /// to a freeze, it means that the shard's whole migration has already finished.
    Done,
}

impl Rpc for Request {
    const NAME: &'static str = "Request";
    type Reply = Result<Reply, Refusal>;
}
