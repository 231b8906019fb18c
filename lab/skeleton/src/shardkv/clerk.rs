//! The client of the sharded service. Each call goes to the group that owns its key's shard.

use oarlock_lab::{Directory, End, LabControllerClerk, LabShardClerk};

use crate::shardctrler;

pub struct Clerk {
    controller: shardctrler::Clerk,
    /// `directory.end(name)` leads to a server that a configuration names.
    directory: Directory,
}

impl LabShardClerk for Clerk {
    fn new(controllers: Vec<End>, directory: Directory) -> Self {
        Self { controller: shardctrler::Clerk::new(controllers), directory }
    }

    /// The value of `key`, or the empty string if there is none.
    fn get(&mut self, key: &str) -> String {
        panic!("4B: write Clerk::get, which asks the key's group for its value")
    }

    fn put(&mut self, key: &str, value: &str) {
        panic!("4B: write Clerk::put, which replaces a value at the key's group")
    }

    /// Adds `value` to the end of the key's value. A missing key counts as empty.
    fn append(&mut self, key: &str, value: &str) {
        panic!("4B: write Clerk::append, which adds to a value at the key's group")
    }
}
