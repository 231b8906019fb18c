//! Measures the capacity of a node's machine. The store's limits are derived from the members' capacities.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use oarlock_kvserver::Capacity;

use crate::backup::archive::queue::Queue;
use crate::config::Config;

/// The state may take this many twelfths of the room. The rest is for the reserve above that limit, for dead records,
/// for the result of one merge, and for the log.
const STATE_TWELFTHS: u64 = 7;

/// The segments of a log that are in use or spare, however short it is.
const SEGMENTS_MIN: u64 = 5;

/// What is written between two snapshots, however little is free.
const CHANGES_BYTES_MIN: u64 = 2 << 20;

/// Measures one node.
#[derive(Clone)]
pub(crate) struct Meter {
    dir: PathBuf,
    segment_bytes: u64,
    archive: Option<Arc<Queue>>,
}

impl Meter {
    pub(crate) fn new(config: &Config, archive: Option<Arc<Queue>>) -> Self {
        Self { dir: config.dir.clone(), segment_bytes: config.segment_bytes, archive }
    }

    /// A disk that cannot be measured sets no limit.
    pub(crate) fn measure(&self) -> Capacity {
        let state_bytes = self.disk_bytes().map_or(u64::MAX, |disk_bytes| {
            // On a very small disk a snapshot borrows the room of the spare segments.
            let room = disk_bytes
                - (SEGMENTS_MIN * self.segment_bytes + CHANGES_BYTES_MIN).min(disk_bytes / 2);
            room / 12 * STATE_TWELFTHS
        });
        Capacity::new(oarlock_raft::memory::limit().bytes, state_bytes)
    }

    /// The bytes that the node's files take, and could take in addition. An archive on the same disk yields to them.
    fn disk_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let own_bytes = bytes_in(&self.dir).ok()?;
        let archive = self.archive.as_ref().and_then(|queue| queue.yield_to_store_of(own_bytes));
        let archived_bytes = archive.and_then(|dir| bytes_in(&dir).ok()).unwrap_or(0);
        Some(free_bytes.saturating_add(own_bytes + archived_bytes))
    }
}

/// The length of all files below `dir`. Files that are deleted meanwhile are left out.
fn bytes_in(dir: &Path) -> io::Result<u64> {
    let bytes_of = |entry: io::Result<fs::DirEntry>| {
        let path = entry?.path();
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_dir() { bytes_in(&path) } else { Ok(metadata.len()) }
    };
    Ok(fs::read_dir(dir)?.flat_map(bytes_of).sum())
}
