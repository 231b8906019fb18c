//! The client of the groups. Each call goes to the group that owns its key's shard.

use oarlock_lab::{Directory, End, LabGroupClerk, LabStoredController, PutError};

use super::Controller;

pub struct Clerk {
    /// Its `query` tells the owners.
    controller: Controller,
    /// `directory.end(name)` leads to a server that a configuration names.
    directory: Directory,
}

impl LabGroupClerk for Clerk {
    fn new(store: End, directory: Directory) -> Self {
        Self { controller: Controller::new(store, directory.clone()), directory }
    }

    /// The value and the version of `key`, if the key exists.
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        panic!("5A: write Clerk::get, which asks the key's group for its value and version")
    }

    /// Replaces the value if the key has this version. Version 0 creates the key.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        panic!("5A: write Clerk::put, which sends a put until the key's group answers")
    }
}
