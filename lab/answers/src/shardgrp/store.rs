//! The state machine of a group: versioned keys in shards, and a fence for each shard.

use oarlock_lab::{PutError, SHARDS, shard_of};
use serde::{Deserialize, Serialize};

use super::messages::{Keys, Reply, Request, Step};
use crate::rsm::Machine;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Status {
    #[default]
    Absent,
    Served,
    Frozen,
}

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    /// The highest configuration number in any migration step for this shard so far. Steps with a
    /// lower number are ignored. The number is kept when the shard's keys are deleted.
    fence: u64,
    status: Status,
    keys: Keys,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Store([Shard; SHARDS]);

impl Machine for Store {
    type Command = Request;
    type Output = Reply;

    fn apply(&mut self, request: Request) -> Reply {
        match request {
            Request::Get { key } => match self.served(&key) {
                Some(keys) => Reply::Found(keys.get(&key).cloned()),
                None => Reply::WrongGroup,
            },
            Request::Put { key, value, version } => match self.served(&key) {
                Some(keys) => Reply::Put(put(keys, key, value, version)),
                None => Reply::WrongGroup,
            },
            Request::Move { num, shard, step } => self.0[shard].step(num, step),
        }
    }
}

impl Store {
    /// The keys of the shard of `key`, if the group serves that shard. A frozen shard refuses gets
    /// too: its new group may have newer values already.
    fn served(&mut self, key: &str) -> Option<&mut Keys> {
        let shard = &mut self.0[shard_of(key)];
        (shard.status == Status::Served).then_some(&mut shard.keys)
    }
}

fn put(keys: &mut Keys, key: String, value: String, version: u64) -> Result<(), PutError> {
    match keys.get(&key) {
        None if version != 0 => return Err(PutError::NoKey),
        Some((_, current)) if version != *current => return Err(PutError::Version),
        _ => {}
    }
    keys.insert(key, (value, version + 1));
    Ok(())
}

impl Shard {
    fn step(&mut self, num: u64, step: Step) -> Reply {
        if num < self.fence {
            return Reply::Done;
        }
        let is_repeat = num == self.fence;
        self.fence = num;
        match step {
            Step::Freeze if self.status == Status::Absent => {}
            Step::Freeze => {
                self.status = Status::Frozen;
                return Reply::Frozen(self.keys.clone());
            }
            // Clerks may have changed the keys since the first time.
            Step::Install(_) if is_repeat => {}
            Step::Install(keys) => (self.status, self.keys) = (Status::Served, keys),
            Step::Delete => (self.status, self.keys) = (Status::Absent, Keys::new()),
        }
        Reply::Done
    }
}
