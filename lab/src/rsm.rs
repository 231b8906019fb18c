//! The traits that a student implements for lab 4 of the course's 2025 edition. One is a replicated
//! state machine that works for any service. Another is the clerk of a key-value service with
//! versioned puts, which is built on that state machine. That service's server is a
//! [`LabKvServer`](crate::LabKvServer).

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::net::End;
use crate::persister::Persister;
use crate::raft::LabRaft;
use crate::versioned::PutError;

/// The state of a service. A snapshot is the whole value.
pub trait LabMachine: Serialize + DeserializeOwned + Send + 'static {
    /// What the log holds.
    type Command: Clone + Serialize + DeserializeOwned + Send + 'static;
    /// What the sender of a command learns.
    type Output: Clone + Send + 'static;

    /// Executes a command. The result must depend on nothing but the state and the command.
    fn apply(&mut self, command: Self::Command) -> Self::Output;
}

/// One replica of the machine `M`. The value is a handle: its clones share one replica.
pub trait LabRsm<M: LabMachine>: Clone + Send + Sync + 'static {
    /// The Raft that the replica runs on.
    type Raft: LabRaft;

    /// Starts replica `me` from its persisted snapshot. If there is no snapshot, `first` is the
    /// initial state. The other arguments are those of
    /// [`LabKvServer::start`](crate::LabKvServer::start).
    fn start(
        first: M,
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self;

    /// Puts `command` into the log, and returns its output once it is applied.
    ///
    /// Returns `None` if the replica does not lead, or has stopped leading meanwhile. In the second
    /// case the command may still be applied. The call keeps waiting while the replica leads.
    fn submit(&self, command: M::Command) -> Option<M::Output>;

    /// Looks at this replica's machine, which may be outdated.
    fn peek<T>(&self, look: impl FnOnce(&M) -> T) -> T;

    /// The replica's Raft peer.
    fn raft(&self) -> &Self::Raft;
}

/// A client of replicated servers. Its calls are those of
/// [`LabVersionedClerk`](crate::LabVersionedClerk), and each retries until a leader has answered.
pub trait LabRsmClerk: Send + 'static {
    /// Creates a clerk with an end to each server. The order of `servers` differs from clerk to
    /// clerk.
    fn new(servers: Vec<End>) -> Self;

    /// The value and the version of `key`; `None` if the key does not exist.
    fn get(&mut self, key: &str) -> Option<(String, u64)>;

    /// Sets the value of `key` if the key has `version`, and raises the version by one.
    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError>;
}
