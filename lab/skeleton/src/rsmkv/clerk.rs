//! The client of the service. It does not know which server leads.

use oarlock_lab::{End, LabRsmClerk, PutError};

pub struct Clerk {
    servers: Vec<End>,
}

impl LabRsmClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers }
    }

    /// The value and the version of `key`, if the key exists.
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        panic!("6B: write Clerk::get, which asks the servers until the leader answers")
    }

    /// Replaces the value if the key has this version. Version 0 creates the key.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        panic!("6B: write Clerk::put, which sends a put until the leader answers")
    }
}
