//! The client's side: finds the leader, and repeats a request until it is answered.

use std::time::Duration;

use oarlock_lab::{End, LabRsmClerk, PutError, rt};

use super::messages::{Reply, Request};

/// The pause before the next server is tried, which leaves time for an election.
const PAUSE: Duration = Duration::from_millis(10);

/// A client of the service.
pub struct Clerk {
    servers: Vec<End>,
    /// The server that answered last.
    leader: usize,
}

impl LabRsmClerk for Clerk {
    fn new(servers: Vec<End>) -> Self {
        Self { servers, leader: 0 }
    }

    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        self.request(&Request::Get { key: key.to_owned() }).expect("only a put is refused")
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let put = Request::Put { key: key.to_owned(), value: value.to_owned(), version };
        self.request(&put).map(drop)
    }
}

impl Clerk {
    fn request(&mut self, request: &Request) -> Reply {
        let mut is_repeat = false;
        loop {
            match self.servers[self.leader].call(request).flatten() {
                // An earlier attempt may have taken effect even if the server refused it, because a
                // deposed leader may have left the put in the log.
                Some(Err(PutError::Version)) if is_repeat => return Err(PutError::Maybe),
                Some(reply) => return reply,
                None => is_repeat = true,
            }
            self.leader = (self.leader + 1) % self.servers.len();
            rt::sleep(PAUSE);
        }
    }
}
