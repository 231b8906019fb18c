//! Asks the operating system to start writing a file's modified pages to the disk, without waiting for them.
#![cfg_attr(
    target_os = "linux",
    expect(unsafe_code, reason = "`rustix` has no wrapper for `sync_file_range`")
)]

use std::fs::File;
use std::ops::Range;

/// Starts the writeback of the bytes in `range`. It makes nothing durable.
///
/// The result is ignored. Without a flag that waits, the call does not consume the file's error state, so the next sync
/// still reports any write that has failed.
#[cfg(target_os = "linux")]
pub(super) fn start(file: &File, range: Range<u64>) {
    use std::os::fd::AsRawFd as _;

    let offset = range.start.cast_signed();
    let len = (range.end - range.start).cast_signed();
    // SAFETY: The call takes no pointers, and the descriptor is open for as long as `file` is borrowed.
    unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Other systems have no such call. The pages are written by the next sync.
#[cfg(not(target_os = "linux"))]
pub(super) fn start(_: &File, _: Range<u64>) {}
