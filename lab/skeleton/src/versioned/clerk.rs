//! The client of the server. `server.call(&args)` is `None` if the request or the reply was lost.

use oarlock_lab::{End, LabVersionedClerk, PutError};

pub struct Clerk {
    server: End,
}

impl LabVersionedClerk for Clerk {
    fn new(server: End) -> Self {
        Self { server }
    }

    /// The value and the version of `key`, if the key exists.
    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        panic!("2: write Clerk::get, which asks the server until it answers")
    }

    /// Replaces the value if the key has this version. Version 0 creates the key.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        panic!("2: write Clerk::put, which sends a put until the server answers")
    }
}
