//! The state machine of a group: its configuration, and the state of each shard.
//!
//! Any command may be in the log twice, or come late. So each is checked when it is applied.

use oarlock_lab::{Config, GroupId, SHARDS, shard_of};
use serde::{Deserialize, Serialize};

use super::messages::{Content, Install, Operation, Reply, Request};
use crate::rsm::Machine;

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Request(Request),
    Reconfigure(Config),
    Install(Install),
    /// The group that owns `shard` in configuration `num` has got it.
    Delete {
        num: u64,
        shard: usize,
    },
    /// Commits the entries of earlier terms.
    Nothing,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Status {
    #[default]
    Absent,
    Awaited,
    Served,
    Leaving,
}

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    status: Status,
    content: Content,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Store {
    group: GroupId,
    pub(super) config: Config,
    shards: [Shard; SHARDS],
}

impl Store {
    pub(super) fn new(group: GroupId) -> Self {
        Self { group, config: Config::default(), shards: Default::default() }
    }

    /// Whether no shard is on its way to this group or from it.
    pub(super) fn is_settled(&self) -> bool {
        self.shards.iter().all(|shard| matches!(shard.status, Status::Absent | Status::Served))
    }

    /// The shards that must go to other groups, each with the servers of its new group.
    pub(super) fn leaving(&self) -> Vec<(Install, Vec<String>)> {
        let parcel = |shard: usize| {
            let content = self.shards[shard].content.clone();
            let servers = self.config.groups[&self.config.owners[shard]].clone();
            (Install { num: self.config.num, shard, content }, servers)
        };
        (0..SHARDS)
            .filter(|&shard| self.shards[shard].status == Status::Leaving)
            .map(parcel)
            .collect()
    }

    fn request(&mut self, request: Request) -> Reply {
        let Request { clerk, number, key, operation } = request;
        let is_served = self.shards[shard_of(&key)].status == Status::Served;
        if !is_served {
            return Reply::WrongGroup;
        }
        let Content { data, last_writes } = &mut self.shards[shard_of(&key)].content;
        let is_repeat = last_writes.get(&clerk).is_some_and(|&last| number <= last);
        match operation {
            Operation::Get => return Reply::Done(data.get(&key).cloned().unwrap_or_default()),
            _ if is_repeat => return Reply::Done(String::new()),
            Operation::Put(value) => _ = data.insert(key, value),
            Operation::Append(value) => data.entry(key).or_default().push_str(&value),
        }
        last_writes.insert(clerk, number);
        Reply::Done(String::new())
    }

    fn reconfigure(&mut self, next: Config) {
        if next.num != self.config.num + 1 || !self.is_settled() {
            return;
        }
        for (number, shard) in self.shards.iter_mut().enumerate() {
            let from = self.config.owners[number];
            let to = next.owners[number];
            match (from == self.group, to == self.group) {
                // Owner 0 means that there is no group. A shard without a previous owner starts
                // empty, and a shard without a next owner is discarded.
                (false, true) if from == 0 => shard.status = Status::Served,
                (true, false) if to == 0 => *shard = Shard::default(),
                (false, true) => shard.status = Status::Awaited,
                (true, false) => shard.status = Status::Leaving,
                _ => {}
            }
        }
        self.config = next;
    }

    fn install(&mut self, install: Install) -> Reply {
        let Install { num, shard, content } = install;
        if num > self.config.num {
            return Reply::WrongGroup;
        }
        // Install the shard only if the group is waiting for it in this configuration. Otherwise
        // the request is a duplicate, and must not overwrite the writes that the shard has had
        // since.
        let is_current = num == self.config.num;
        let is_awaited = self.shards[shard].status == Status::Awaited;
        if is_current && is_awaited {
            self.shards[shard] = Shard { status: Status::Served, content };
        }
        Reply::Done(String::new())
    }

    fn delete(&mut self, num: u64, shard: usize) {
        if num == self.config.num {
            self.shards[shard] = Shard::default();
        }
    }
}

impl Machine for Store {
    type Command = Command;
    type Output = Reply;

    fn apply(&mut self, command: Command) -> Reply {
        match command {
            Command::Request(request) => return self.request(request),
            Command::Install(install) => return self.install(install),
            Command::Reconfigure(next) => self.reconfigure(next),
            Command::Delete { num, shard } => self.delete(num, shard),
            Command::Nothing => {}
        }
        Reply::Done(String::new())
    }
}
