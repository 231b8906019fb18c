//! The labs' lock: a versioned key whose value is the holder's name, or empty if the lock is free.
//!
//! After a put with an unknown result, the client reads the key, and holds the lock if it finds its
//! own name there. A late duplicate of the put has no effect once the key's version has moved on.

use std::time::Instant;

use crate::clerk::Clerk;
use crate::error::Error;
use crate::remote::{Retries, new_identity};

/// One contender for a lock. The lock does not expire: a holder that dies keeps it.
#[derive(Debug)]
pub struct Lock {
    key: Vec<u8>,
    /// A random name, which the key holds while this contender has the lock.
    name: Vec<u8>,
}

impl Lock {
    /// A new contender for the lock in `key`.
    pub fn new(key: &[u8]) -> Self {
        let name = format!("{:016x}", new_identity()).into_bytes();
        Self { key: key.to_vec(), name }
    }

    /// Retries to take the lock until `deadline`. Returns a fencing number, which is higher for
    /// each new holder.
    ///
    /// After [`Error::UnknownResult`], this contender may hold the lock or may still get it. Call
    /// `acquire` again to find out.
    pub fn acquire(&self, clerk: &mut Clerk, deadline: Instant) -> Result<u64, Error> {
        let retries = Retries::until(deadline);
        let mut may_hold = false;
        loop {
            let (holder, version) = self.read(clerk, may_hold, deadline)?;
            may_hold = false;
            if holder == self.name {
                return Ok(version);
            }
            if !holder.is_empty() {
                retries.pause();
                continue;
            }

            match clerk.put_versioned(&self.key, &self.name, version, deadline) {
                Err(Error::WrongVersion) => {}
                Err(Error::UnknownResult) => may_hold = true,
                result => return result.map(|()| version + 1),
            }
        }
    }

    /// Releases the lock, if this contender holds it.
    pub fn release(&self, clerk: &mut Clerk, deadline: Instant) -> Result<(), Error> {
        let mut may_have_released = false;
        loop {
            let (holder, version) = self.read(clerk, may_have_released, deadline)?;
            if holder != self.name {
                return Ok(());
            }

            match clerk.put_versioned(&self.key, b"", version, deadline) {
                Err(Error::WrongVersion | Error::UnknownResult) => may_have_released = true,
                result => return result,
            }
        }
    }

    /// Reads the holder's name and the key's version. `is_in_doubt` says that the result of the last put is unknown. If
    /// the read then fails, that result is still unknown, so the error is [`Error::UnknownResult`].
    fn read(
        &self,
        clerk: &mut Clerk,
        is_in_doubt: bool,
        deadline: Instant,
    ) -> Result<(Vec<u8>, u64), Error> {
        match clerk.get_versioned(&self.key, deadline) {
            Err(_) if is_in_doubt => Err(Error::UnknownResult),
            result => result.map(Option::unwrap_or_default),
        }
    }
}
