//! The client of the key-value service. Each call tries the servers until one has done it.

use oarlock_lab::{End, LabKvClerk};

pub struct Clerk {
    /// The ends to all servers. Each clerk may get them in another order.
    servers: Vec<End>,
}

impl LabKvClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers }
    }

    /// The value of `key`, or the empty string if there is none.
    fn get(&mut self, key: &str) -> String {
        panic!("3A: write Clerk::get, which asks the leader for a key's value")
    }

    fn put(&mut self, key: &str, value: &str) {
        panic!("3A: write Clerk::put, which replaces a key's value")
    }

    /// Adds `value` to the end of the key's value. A missing key counts as empty.
    fn append(&mut self, key: &str, value: &str) {
        panic!("3A: write Clerk::append, which adds to a key's value")
    }
}
