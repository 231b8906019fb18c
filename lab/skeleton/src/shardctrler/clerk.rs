//! The client of the controller. Each call tries the servers until one has done it.

use oarlock_lab::{Config, End, GroupId, Groups, LabControllerClerk};

pub struct Clerk {
    servers: Vec<End>,
}

impl LabControllerClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers }
    }

    fn join(&mut self, groups: Groups) {
        panic!("4A: write Clerk::join, which adds groups to the configuration")
    }

    fn leave(&mut self, groups: &[GroupId]) {
        panic!("4A: write Clerk::leave, which takes groups out of the configuration")
    }

    fn move_shard(&mut self, shard: usize, to: GroupId) {
        panic!("4A: write Clerk::move_shard, which gives one shard to a group")
    }

    /// The configuration `num`; the newest for `None`, or if there is no such number yet.
    fn query(&mut self, num: Option<u64>) -> Config {
        panic!("4A: write Clerk::query, which asks the leader for a configuration")
    }
}
