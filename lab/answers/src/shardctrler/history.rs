//! The controller's state machine, and its request type. A request is both the argument of the RPC
//! and the command in Raft's log.

use std::collections::BTreeMap;

use oarlock_lab::{Config, GroupId, Groups, Rpc};
use serde::{Deserialize, Serialize};

use super::balance::balance;
use crate::rsm::{Machine, Refusal};

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Query(Option<u64>),
    /// `number` counts the clerk's changes. A repeat has the same number.
    Change {
        clerk: u64,
        number: u64,
        change: Change,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    Join(Groups),
    Leave(Vec<GroupId>),
    Move { shard: usize, to: GroupId },
}

impl Rpc for Request {
    const NAME: &'static str = "Controller";
    /// The configuration that was asked for; after a change, the newest.
    type Reply = Result<Config, Refusal>;
}

#[derive(Serialize, Deserialize)]
pub(super) struct History {
    /// All configurations, indexed by their numbers.
    configs: Vec<Config>,
    /// For each clerk, the number of its last change.
    last_changes: BTreeMap<u64, u64>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { configs: vec![Config::default()], last_changes: BTreeMap::new() }
    }

    fn get(&self, num: Option<u64>) -> Config {
        let found = num.and_then(|num| self.configs.get(num as usize));
        found.unwrap_or(&self.configs[self.configs.len() - 1]).clone()
    }

    fn change(&mut self, change: Change) {
        let mut config = self.get(None);
        config.num += 1;
        match change {
            Change::Join(groups) => {
                config.groups.extend(groups);
                balance(&mut config);
            }
            Change::Leave(groups) => {
                config.groups.retain(|group, _| !groups.contains(group));
                balance(&mut config);
            }
            Change::Move { shard, to } => config.owners[shard] = to,
        }
        self.configs.push(config);
    }
}

impl Machine for History {
    type Command = Request;
    type Output = Config;

    fn apply(&mut self, request: Request) -> Config {
        match request {
            Request::Query(num) => self.get(num),
            Request::Change { clerk, number, change } => {
                let is_new = self.last_changes.get(&clerk).is_none_or(|&last| number > last);
                if is_new {
                    self.last_changes.insert(clerk, number);
                    self.change(change);
                }
                self.get(None)
            }
        }
    }
}
