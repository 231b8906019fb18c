//! The lock: a key whose value is the holder's id, or empty if the lock is free.
//!
//! The result of a put is never needed. The contender reads the key again, and so also learns
//! whether a put that ended with `Maybe` took effect.

use std::time::Duration;

use oarlock_lab::{LabLock, LabVersionedClerk, rt};

use super::clerk::Clerk;

/// The pause between two polls of a lock that another contender holds.
const PAUSE: Duration = Duration::from_millis(20);

/// One contender for a lock.
pub struct Lock {
    clerk: Clerk,
    key: String,
    id: String,
}

impl LabLock for Lock {
    type Clerk = Clerk;

    fn new(clerk: Clerk, name: &str) -> Self {
        Self { clerk, key: name.to_owned(), id: rt::random(..).to_string() }
    }

    fn acquire(&mut self) {
        loop {
            let (holder, version) = self.clerk.get(&self.key).unwrap_or_default();
            if holder == self.id {
                return;
            }
            if holder.is_empty() {
                _ = self.clerk.put(&self.key, &self.id, version);
            } else {
                rt::sleep(PAUSE);
            }
        }
    }

    fn release(&mut self) {
        while let Some((holder, version)) = self.clerk.get(&self.key)
            && holder == self.id
        {
            _ = self.clerk.put(&self.key, "", version);
        }
    }
}
