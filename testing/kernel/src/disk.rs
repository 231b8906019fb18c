//! The speed and capacity of each host's simulated disk. The files themselves are real.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::ops::Range;
use std::time::Duration;

use crate::host::Host;
use crate::processes::ProcessId;

/// A file takes a whole number of blocks.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// The disk of one host.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Disk {
    /// How long a sync takes.
    pub sync_time: Range<Duration>,
    /// Makes some files slow. If a file's path contains the string, each write and sync of that file takes the given
    /// additional time.
    pub slow_files: Option<(String, Duration)>,
    /// Whether each sync fails with `EIO`.
    pub fails_syncs: bool,
    /// The size of the file system.
    pub total_bytes: u64,
    /// The free space. Deleting a file increases it.
    pub free_bytes: u64,
    /// If set, deleting a file frees no space, as if another program took it immediately.
    pub has_rival: bool,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            sync_time: Duration::from_micros(100)..Duration::from_millis(1),
            slow_files: None,
            fails_syncs: false,
            total_bytes: 2 << 40,
            free_bytes: 1 << 40,
            has_rival: false,
        }
    }
}

impl Disk {
    /// Reserves disk space for a file that grows from `old_len` to `new_len`. Returns `false` if there is not enough
    /// space.
    pub(crate) fn grow(&mut self, old_len: u64, new_len: u64) -> bool {
        let bytes = whole_blocks(new_len).saturating_sub(whole_blocks(old_len));
        let Some(left) = self.free_bytes.checked_sub(bytes) else { return false };
        self.free_bytes = left;
        true
    }

    pub(crate) fn delete(&mut self, len: u64) {
        if !self.has_rival {
            self.free_bytes += whole_blocks(len);
        }
    }

    pub(crate) fn delay_of(&self, file: &OpenFile) -> Duration {
        match &self.slow_files {
            Some((part, delay)) if file.path.contains(part) => *delay,
            _ => Duration::ZERO,
        }
    }
}

fn whole_blocks(len: u64) -> u64 {
    len.next_multiple_of(BLOCK_BYTES)
}

/// A real file that a simulated thread has opened.
pub(crate) struct OpenFile {
    pub(crate) host: Host,
    pub(crate) path: String,
}

/// The open files, by their processes and their real descriptors.
pub(crate) type OpenFiles = BTreeMap<(ProcessId, c_int), OpenFile>;
