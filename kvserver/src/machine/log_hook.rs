//! The hook through which a node archives the logs of its groups, for point-in-time recovery.

use std::fmt::Debug;

use oarlock_raft::Entry;

/// Receives the committed entries of a node's replicas. The appliers make the calls, so the methods must not block.
///
/// When this hook is installed, the leader timestamps every write, and logs a timestamp-only entry at intervals while
/// it is idle. The archived log therefore shows when each write happened, and up to which time the archive is complete.
pub trait LogHook: Debug + Send + Sync {
    /// Receives the next committed `entries` of `group`. After a restart, entries that were already passed may be
    /// passed again. If the replica installs a snapshot from the leader, the entries that the snapshot covers are
    /// skipped.
    fn take(&self, group: u64, entries: &[Entry]);

    /// Asks the hook to archive its queued entries soon. It is called when a snapshot begins, because a restart does
    /// not replay the entries that a snapshot covers, so the hook would not receive them again.
    fn hurry(&self);
}
