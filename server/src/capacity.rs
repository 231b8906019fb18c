//! Measures the capacity of a node's machine. The store's limits are derived from the members' capacities.

use std::path::PathBuf;
use std::sync::Arc;

use oarlock_kvserver::Capacity;

use crate::config::Config;
use oarlock_backup::schedule::Schedule;
use oarlock_storage::inspect::bytes_in;

/// The share of the usable disk space that the store's data may occupy, in twelfths. The rest is needed for the reserve
/// that lets queue consumers keep working when the store is full, for obsolete records that are not compacted yet, for
/// the output of one compaction, and for the log.
const STATE_TWELFTHS: u64 = 7;

/// The number of log segment files that a node has even if its log is very short, including the preallocated spare
/// ones.
const SEGMENTS_MIN: u64 = 5;

/// The amount of data that a node writes between two snapshots even if its disk is nearly full.
const CHANGES_BYTES_MIN: u64 = 2 << 20;

/// Measures one node.
#[derive(Clone)]
pub(crate) struct Meter {
    dir: PathBuf,
    segment_bytes: u64,
    schedule: Option<Arc<Schedule>>,
}

impl Meter {
    pub(crate) fn new(config: &Config, schedule: Option<Arc<Schedule>>) -> Self {
        Self { dir: config.dir.clone(), segment_bytes: config.segment_bytes, schedule }
    }

    /// A disk that cannot be measured sets no limit.
    pub(crate) fn measure(&self) -> Capacity {
        let state_bytes = self.disk_bytes().map_or(u64::MAX, |disk_bytes| {
            // Subtract the space for the log, but at most half of the disk. On a very small disk, a snapshot can use
            // the space of the log's spare segment files.
            let room = disk_bytes
                - (SEGMENTS_MIN * self.segment_bytes + CHANGES_BYTES_MIN).min(disk_bytes / 2);
            room / 12 * STATE_TWELFTHS
        });
        Capacity::new(oarlock_raft::memory::last_limit().bytes, state_bytes)
    }

    /// Returns the disk space that is available to the node: the size of its files plus the free space. The archive
    /// and all backups except the newest count as free space if they are on the same disk, because they are deleted
    /// when the node needs the space.
    fn disk_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let own_bytes = bytes_in(&self.dir).ok()?;
        let queue = self.schedule.as_ref().and_then(|schedule| schedule.archive.as_ref());
        let archive = queue.and_then(|queue| queue.yield_to_store_of(own_bytes));
        let archived_bytes = archive.and_then(|dir| bytes_in(&dir).ok()).unwrap_or(0);
        let backup_bytes = self.schedule.as_deref().map_or(0, Schedule::reclaimable_bytes);
        Some(free_bytes.saturating_add(own_bytes + archived_bytes + backup_bytes))
    }
}
