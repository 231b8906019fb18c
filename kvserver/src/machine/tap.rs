//! The hook through which a node archives the logs of its groups, for point-in-time recovery.

use std::fmt::Debug;

use oarlock_raft::Entry;

/// Receives the committed entries of a node's replicas. The appliers make the calls, so the methods must not block.
///
/// A leader with this hook timestamps every write, and appends clock ticks while it is idle. So the log shows when each
/// write happened, and up to which time it is complete.
pub trait LogTap: Debug + Send + Sync {
    /// Receives the next `entries` of `group`. Some entries are repeated after a restart, and a snapshot from the
    /// leader skips some.
    fn take(&self, group: u64, entries: &[Entry]);

    /// Called when a snapshot begins. After that snapshot, a restart will not replay the entries so far.
    fn hurry(&self);
}
