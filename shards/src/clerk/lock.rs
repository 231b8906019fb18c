//! The labs' lock: a versioned key that holds the name of the holder, or nothing.
//!
//! After a put whose result is unknown the client reads the key: it holds the lock if it finds its own name. A late
//! copy of the put changes nothing, since its version has passed.

use std::time::Instant;

use crate::clerk::Clerk;
use crate::error::Error;
use crate::remote::{Tries, new_identity};

/// One contender for a lock. The lock does not expire: a holder that dies keeps it.
#[derive(Debug)]
pub struct Lock {
    key: Vec<u8>,
    name: Vec<u8>,
}

impl Lock {
    /// A new contender for the lock in `key`.
    pub fn new(key: &[u8]) -> Self {
        Self { key: key.to_vec(), name: format!("{:016x}", new_identity()).into_bytes() }
    }

    /// Tries to take the lock until `deadline`. Returns a number that is higher for each new holder. After
    /// [`Error::UnknownResult`] this contender may hold the lock, or still get it: call this again.
    pub fn acquire(&self, clerk: &mut Clerk, deadline: Instant) -> Result<u64, Error> {
        let (tries, mut may_hold) = (Tries::until(deadline), false);
        loop {
            let (holder, version) = self.read(clerk, may_hold, deadline)?;
            may_hold = false;
            if holder == self.name {
                return Ok(version);
            }
            if !holder.is_empty() {
                tries.pause();
                continue;
            }
            match clerk.put_versioned(&self.key, &self.name, version, deadline) {
                Err(Error::WrongVersion) => {}
                Err(Error::UnknownResult) => may_hold = true,
                outcome => return outcome.map(|()| version + 1),
            }
        }
    }

    /// Gives the lock up, if this contender holds it.
    pub fn release(&self, clerk: &mut Clerk, deadline: Instant) -> Result<(), Error> {
        let mut may_have_released = false;
        loop {
            let (holder, version) = self.read(clerk, may_have_released, deadline)?;
            if holder != self.name {
                return Ok(());
            }
            match clerk.put_versioned(&self.key, b"", version, deadline) {
                Err(Error::WrongVersion | Error::UnknownResult) => may_have_released = true,
                outcome => return outcome,
            }
        }
    }

    /// The holder and the version. `is_in_doubt`: whether the result of the last put is unknown.
    fn read(
        &self,
        clerk: &mut Clerk,
        is_in_doubt: bool,
        deadline: Instant,
    ) -> Result<(Vec<u8>, u64), Error> {
        match clerk.get_versioned(&self.key, deadline) {
            Err(_) if is_in_doubt => Err(Error::UnknownResult),
            found => found.map(Option::unwrap_or_default),
        }
    }
}
