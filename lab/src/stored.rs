//! The traits that a student implements for labs 5A to 5C of the 2025 edition: a shard controller,
//! and a clerk of the replica groups. The controller migrates the shards itself. It keeps the
//! configuration in the key-value server of lab 2, which is called the *store* here.
//!
//! A group's server is a [`LabKvServer`](crate::LabKvServer). It knows no other group, and begins
//! without shards.

use crate::net::{Directory, End};
use crate::shards::Config;
use crate::versioned::PutError;

/// A shard controller. It is a client of the store and of the groups. It must keep all durable
/// state in the store, because the tests create many controllers, and disconnect some in the middle
/// of a call.
pub trait LabStoredController: Send + 'static {
    /// A controller with an end to the store. It makes no call yet.
    fn new(store: End, directory: Directory) -> Self
    where
        Self: Sized;

    /// Stores configuration 1, and gives its groups their shards, which are empty. A test calls this
    /// once, before anything else.
    fn init(&mut self, first: Config);

    /// The current configuration: the last one whose moves are all done.
    fn query(&mut self) -> Config;

    /// Migrates the shards to their owners in `next`, and then makes `next` the current
    /// configuration.
    ///
    /// If another controller has already begun a change with the same configuration number, `next`
    /// is discarded.
    fn change_to(&mut self, next: Config);

    /// Finishes the change that another controller has begun, if there is one.
    fn recover(&mut self);
}

/// A client of the groups. Its calls are those of [`LabVersionedClerk`](crate::LabVersionedClerk),
/// and each retries until the owner of its key has answered.
pub trait LabGroupClerk: Send + 'static {
    /// A clerk with an end to the store.
    fn new(store: End, directory: Directory) -> Self
    where
        Self: Sized;

    /// The value and the version of `key`; `None` if the key does not exist.
    fn get(&mut self, key: &str) -> Option<(String, u64)>;

    /// Sets the value of `key` if the key has `version`, and raises the version by one.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError>;
}
