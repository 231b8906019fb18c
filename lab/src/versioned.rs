//! What lab 2 of 2025 needs: one server with versioned puts, its clerk, and a lock on top.

use serde::{Deserialize, Serialize};

use crate::net::{End, Handlers};

/// Why a put did not, or may not, take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutError {
    /// The key does not exist, and the put expected a version other than 0.
    NoKey,
    /// The key has another version. The put has certainly not taken effect.
    Version,
    /// The clerk retried the put, and the server refused the retry because the key has a different
    /// version. The first attempt may or may not have taken effect.
    Maybe,
}

/// A server that keeps a value and a version for each key. The value is a handle: its clones share
/// one server. The server never crashes, and must keep no per-clerk state.
pub trait LabVersionedServer: Clone + Send + Sync + 'static {
    /// A server without keys.
    fn start() -> Self;

    /// Adds a handler for each kind of call that clerks make.
    fn serve(&self, handlers: &mut Handlers);
}

/// A client of the server. Each call retries until the server has answered.
pub trait LabVersionedClerk: Send + 'static {
    /// A clerk with an end to the server.
    fn new(server: End) -> Self;

    /// The value and the version of `key`; `None` if the key does not exist.
    fn get(&mut self, key: &str) -> Option<(String, u64)>;

    /// Sets the value of `key` if the key has `version`, and raises the version by one. Version 0
    /// creates the key.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError>;
}

/// One client of a distributed lock. The lock's state is stored on the key-value server.
pub trait LabLock: Send + 'static {
    /// The clerk through which the lock reaches the server.
    type Clerk: LabVersionedClerk;

    /// A contender for the lock `name`, which may use the key `name`.
    fn new(clerk: Self::Clerk, name: &str) -> Self;

    /// Waits until this contender holds the lock.
    fn acquire(&mut self);

    /// Releases the lock, which this contender holds.
    fn release(&mut self);
}
