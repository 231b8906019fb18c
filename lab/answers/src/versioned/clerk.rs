//! The client's side: repeats a call until it is answered.

use std::time::Duration;

use oarlock_lab::{End, LabVersionedClerk, PutError, rt};

use super::server::{Get, Put};

/// The pause before a call is repeated.
const PAUSE: Duration = Duration::from_millis(20);

/// A client of the server.
pub struct Clerk {
    server: End,
}

impl LabVersionedClerk for Clerk {
    fn new(server: End) -> Self {
        Self { server }
    }

    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        loop {
            if let Some(found) = self.server.call(&Get { key: key.to_owned() }) {
                return found;
            }
            rt::sleep(PAUSE);
        }
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let put = Put { key: key.to_owned(), value: value.to_owned(), version };
        let mut is_repeat = false;
        loop {
            match self.server.call(&put) {
                // The version may have been raised by an earlier attempt of this put, or by another
                // clerk's put. The clerk cannot tell which.
                Some(Err(PutError::Version)) if is_repeat => return Err(PutError::Maybe),
                Some(result) => return result,
                None => is_repeat = true,
            }
            rt::sleep(PAUSE);
        }
    }
}
