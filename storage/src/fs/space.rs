//! Asks the operating system how much disk space is free.

use std::path::Path;

/// The bytes that an unprivileged process can still write to the file system of `dir`. Returns `None` if the file
/// system does not report its size.
pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}
