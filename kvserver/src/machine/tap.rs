//! The hook by which a node archives the logs of its groups.

use std::fmt::Debug;

use oarlock_raft::Entry;

/// Gets the committed entries of a node's replicas. The appliers make the calls, so these must not wait.
///
/// A leader with a tap stamps every write, and ticks while it is idle. So the log tells the time of each write, and
/// up to which time it is complete.
pub trait LogTap: Debug + Send + Sync {
    /// Takes the next `entries` of `group`. After a start some come again, and a received snapshot skips some.
    fn take(&self, group: u64, entries: &[Entry]);

    /// A snapshot begins, after which a start would not give the entries so far again.
    fn hurry(&self);
}
