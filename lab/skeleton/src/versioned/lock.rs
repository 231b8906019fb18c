//! A lock that clients share through the server. It has nothing to use but its clerk.

use oarlock_lab::LabLock;

use super::Clerk;

/// One client's handle on the lock `name`.
pub struct Lock {
    clerk: Clerk,
    name: String,
}

impl LabLock for Lock {
    type Clerk = Clerk;

    fn new(clerk: Clerk, name: &str) -> Self {
        Self { clerk, name: name.to_owned() }
    }

    fn acquire(&mut self) {
        panic!("2: write Lock::acquire, which returns once this client alone holds the lock")
    }

    fn release(&mut self) {
        panic!("2: write Lock::release, which lets the next client have the lock")
    }
}
