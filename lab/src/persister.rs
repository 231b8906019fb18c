//! The labs' persister: two strings of bytes that survive a crash.

use std::fmt;
use std::sync::Arc;

use crate::raw_mutex::RawMutex;

/// A server's stable storage. A save is complete when it returns, and a crash never tears it.
/// Clones share the storage.
#[derive(Clone, Default)]
pub struct Persister(Arc<RawMutex<Saved>>);

#[derive(Clone, Default)]
struct Saved {
    raft_state: Vec<u8>,
    snapshot: Vec<u8>,
}

impl Persister {
    /// Replaces Raft's state and the snapshot in one step.
    pub fn save(&self, raft_state: Vec<u8>, snapshot: Vec<u8>) {
        *self.0.lock() = Saved { raft_state, snapshot };
    }

    /// Replaces Raft's state, and keeps the snapshot.
    pub fn save_raft_state(&self, raft_state: Vec<u8>) {
        self.0.lock().raft_state = raft_state;
    }

    /// The Raft state that was saved last; empty on a new server.
    pub fn raft_state(&self) -> Vec<u8> {
        self.0.lock().raft_state.clone()
    }

    /// The snapshot that was saved last; empty if there is none.
    pub fn snapshot(&self) -> Vec<u8> {
        self.0.lock().snapshot.clone()
    }

    /// The number of bytes of the Raft state.
    pub fn raft_state_size(&self) -> usize {
        self.0.lock().raft_state.len()
    }

    /// The number of bytes of the snapshot.
    pub fn snapshot_size(&self) -> usize {
        self.0.lock().snapshot.len()
    }

    /// Returns an independent persister with the same content. Later saves to `self` do not change
    /// the copy.
    pub(crate) fn copy(&self) -> Self {
        Self(Arc::new(RawMutex::new(self.0.lock().clone())))
    }
}

impl fmt::Debug for Persister {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Persister")
    }
}
