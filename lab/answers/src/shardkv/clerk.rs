//! The client's side: sends a request to the group that owns its key, until one has done it.

use std::collections::BTreeMap;

use oarlock_lab::{
    Config, Directory, End, GroupId, LabControllerClerk, LabShardClerk, rt, shard_of,
};

use super::messages::{Operation, Reply, Request};
use crate::rsm::Caller;
use crate::shardctrler;

/// A client of the service.
pub struct Clerk {
    controller: shardctrler::Clerk,
    directory: Directory,
    /// The last configuration that the clerk has seen.
    config: Config,
    /// A `Caller` for each group that the clerk has contacted. The `Caller` remembers which server
    /// leads that group.
    callers: BTreeMap<GroupId, Caller>,
    id: u64,
    requests: u64,
}

impl LabShardClerk for Clerk {
    fn new(controllers: Vec<End>, directory: Directory) -> Self {
        Self {
            controller: shardctrler::Clerk::new(controllers),
            directory,
            config: Config::default(),
            callers: BTreeMap::new(),
            id: rt::random(..),
            requests: 0,
        }
    }

    fn get(&mut self, key: &str) -> String {
        self.request(key, Operation::Get)
    }

    fn put(&mut self, key: &str, value: &str) {
        self.request(key, Operation::Put(value.to_owned()));
    }

    fn append(&mut self, key: &str, value: &str) {
        self.request(key, Operation::Append(value.to_owned()));
    }
}

impl Clerk {
    fn request(&mut self, key: &str, operation: Operation) -> String {
        self.requests += 1;
        let request =
            Request { clerk: self.id, number: self.requests, key: key.to_owned(), operation };
        loop {
            let group = self.config.owners[shard_of(key)];
            let names = self.config.groups.get(&group).map_or(&[][..], Vec::as_slice);
            let connect = || Caller::of(&self.directory, names);
            match self.callers.entry(group).or_insert_with(connect).try_each(&request) {
                Some(Reply::Done(value)) => return value,
                Some(Reply::WrongGroup) => Caller::pause(),
                // The group may have left, and be down for ever.
                None => {}
            }
            self.config = self.controller.query(None);
        }
    }
}
