//! The time limits and intervals on which several parts of the service must agree.

use std::time::Duration;

/// The longest time from the arrival of a write in the leader's [queue](super::queue) to its execution.
pub(super) const QUEUE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The [leader watcher](super::watcher) runs, and wakes the leader's queue, at least this often.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// An election and the first entries of the new leader take less than this. A longer gap in service is an outage.
pub(super) const FAILOVER_MAX: Duration = Duration::from_secs(2);

/// The time from a failed attempt to the next one, unless a new leader appears sooner.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(30);
