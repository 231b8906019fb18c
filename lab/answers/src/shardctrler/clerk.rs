//! The client's side: repeats a request until it is answered.

use oarlock_lab::{Config, End, GroupId, Groups, LabControllerClerk, rt};

use super::history::{Change, Request};
use crate::rsm::Caller;

/// A client of the controller.
pub struct Clerk {
    servers: Caller,
    id: u64,
    changes: u64,
}

impl LabControllerClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers: Caller::new(servers), id: rt::random(..), changes: 0 }
    }

    fn join(&mut self, groups: Groups) {
        self.change(Change::Join(groups));
    }

    fn leave(&mut self, groups: &[GroupId]) {
        self.change(Change::Leave(groups.to_vec()));
    }

    fn move_shard(&mut self, shard: usize, to: GroupId) {
        self.change(Change::Move { shard, to });
    }

    fn query(&mut self, num: Option<u64>) -> Config {
        self.request(&Request::Query(num))
    }
}

impl Clerk {
    fn change(&mut self, change: Change) {
        self.changes += 1;
        self.request(&Request::Change { clerk: self.id, number: self.changes, change });
    }

    fn request(&mut self, request: &Request) -> Config {
        loop {
            if let Some(config) = self.servers.try_each(request) {
                return config;
            }
        }
    }
}
