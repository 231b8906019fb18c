//! What the suites 3A and 3B need of a key-value service.

use crate::net::{End, Handlers};
use crate::persister::Persister;
use crate::raft::LabRaft;

/// A server of the key-value service. The value is a handle: its clones share one server.
pub trait LabKvServer: Clone + Send + Sync + 'static {
    /// The Raft that the server runs on.
    type Raft: LabRaft;

    /// Starts server `me` and its Raft from the state in `persister`, and returns at once.
    ///
    /// The server takes a snapshot when Raft's persisted state reaches `maxraftstate` bytes. With
    /// `None` it must take none.
    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self;

    /// Adds a handler for each kind of call that clerks make. The harness adds Raft's handlers.
    fn serve(&self, handlers: &mut Handlers);

    /// The server's Raft peer.
    fn raft(&self) -> &Self::Raft;
}

/// A client of the key-value service. It makes one call at a time, and each call retries until it
/// has taken effect, exactly once.
pub trait LabKvClerk: Send + 'static {
    /// Creates a clerk with an end to each server. The order of `servers` differs from clerk to
    /// clerk, so a server's own number is not an index into `servers`.
    fn new(servers: Vec<End>) -> Self;

    /// The value of `key`; the empty string if the key does not exist.
    fn get(&mut self, key: &str) -> String;

    /// Sets the value of `key`.
    fn put(&mut self, key: &str, value: &str);

    /// Appends to the value of `key`. A key that does not exist counts as empty.
    fn append(&mut self, key: &str, value: &str);
}
