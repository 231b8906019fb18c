//! The client's side: finds the leader, and repeats a request until it is answered.

use std::time::Duration;

use oarlock_lab::{End, LabKvClerk, rt};

use super::request::{Operation, Reply, Request};

/// The pause after all servers have refused, which leaves them time for an election.
const PAUSE: Duration = Duration::from_millis(100);

/// A client of the service.
pub struct Clerk {
    servers: Vec<End>,
    id: u64,
    requests: u64,
    /// The server that answered last.
    leader: usize,
}

impl LabKvClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers, id: rt::random(..), requests: 0, leader: 0 }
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
            for _ in 0..self.servers.len() {
                if let Some(Reply::Done(value)) = self.servers[self.leader].call(&request) {
                    return value;
                }
                self.leader = (self.leader + 1) % self.servers.len();
            }
            rt::sleep(PAUSE);
        }
    }
}
