//! Takes the listening sockets that a service manager has passed to this process, as `sd_listen_fds(3)` describes.

use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

static ARE_TAKEN: AtomicBool = AtomicBool::new(false);

/// Returns no sockets without socket activation, or if they have been taken already.
///
/// Call this before the process opens a descriptor that it keeps. If `LISTEN_FDS` is too high, such a descriptor would
/// be mistaken for a passed one.
#[expect(unsafe_code, reason = "the protocol passes descriptors by their numbers")]
pub(crate) fn take_sockets() -> io::Result<Vec<OwnedFd>> {
    if ARE_TAKEN.swap(true, Ordering::Relaxed) {
        return Ok(Vec::new());
    }
    let mut sockets = Vec::new();
    for number in sd_notify::listen_fds()? {
        // SAFETY: `listen_fds` has verified that the descriptor is open, and that it was passed to this process.
        // `ARE_TAKEN` ensures that it gets only one owner.
        sockets.push(unsafe { OwnedFd::from_raw_fd(number) });
    }
    Ok(sockets)
}
