//! Measures what a node's machine has room for. The store's limits follow the members' capacities.

use std::path::{Path, PathBuf};
use std::{fs, io};

use oarlock_kvserver::Capacity;

use crate::config::Config;

/// The snapshots take the room of this many states: the last two, the next one, and their replaced values.
const SNAPSHOT_COPIES: u64 = 4;

/// The log takes the room of one more state, but no more than this.
const LOG_BYTES_MAX: u64 = 1200 << 20;

/// The segments of a log that are in use or spare, however short it is.
const SEGMENTS_MIN: u64 = 5;

/// Measures one node.
#[derive(Clone)]
pub(crate) struct Meter {
    dir: PathBuf,
    segment_bytes: u64,
}

impl Meter {
    pub(crate) fn new(config: &Config) -> Self {
        Self { dir: config.dir.clone(), segment_bytes: config.segment_bytes }
    }

    /// A disk that cannot be measured sets no limit.
    pub(crate) fn measure(&self) -> Capacity {
        let state_bytes = self.disk_bytes().map_or(u64::MAX, |disk_bytes| {
            // On a very small disk a snapshot borrows the room of the spare segments.
            let room = disk_bytes - (SEGMENTS_MIN * self.segment_bytes).min(disk_bytes / 2);
            let log_bytes = (room / (SNAPSHOT_COPIES + 1)).min(LOG_BYTES_MAX);
            (room - log_bytes) / SNAPSHOT_COPIES
        });
        Capacity::new(oarlock_raft::memory::limit().bytes, state_bytes)
    }

    /// The bytes that the node's files take, and could take in addition.
    fn disk_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        Some(free_bytes.saturating_add(bytes_in(&self.dir).ok()?))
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
