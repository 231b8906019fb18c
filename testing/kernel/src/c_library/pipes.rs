//! Pipes and socket pairs in a run with several processes.
//!
//! Pipes and socket pairs are not simulated, but a thread must not block on one in Linux. Only one simulated thread
//! runs at a time, so that would stop the whole simulation. Instead the thread waits for [`Signal::Pipes`], which is
//! raised whenever any pipe may have changed, and then polls again.

use std::ffi::c_int;
use std::time::Duration;

use libc::pollfd;

use super::{checked, replace};
use crate::descriptors::is_simulated;
use crate::scheduler::Signal;
use crate::tcp::Errno;
use crate::turn::Call;

/// Whether `descriptor` is a real pipe or socket, in a run with several processes.
pub(super) fn is_pipe(call: &Call, descriptor: c_int) -> bool {
    if is_simulated(descriptor) || !call.kernel().processes.are_several() {
        return false;
    }
    // SAFETY: a `stat` of zeros is valid, and the call only asks about the descriptor.
    let mode = unsafe {
        let mut status: libc::stat = std::mem::zeroed();
        libc::fstat(descriptor, &raw mut status);
        status.st_mode
    };
    matches!(mode & libc::S_IFMT, libc::S_IFIFO | libc::S_IFSOCK)
}

pub(super) fn announce_change(call: &Call) {
    call.kernel().scheduler.wake(Signal::Pipes, usize::MAX);
}

/// `poll` on real descriptors, in virtual time.
pub(super) fn poll(
    call: &Call,
    entries: &mut [pollfd],
    deadline: Option<Duration>,
) -> Result<c_int, Errno> {
    loop {
        // SAFETY: the slice has that many entries. Inside a simulated system call, this name refers to the C library's
        // own function.
        let count = checked(unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as _, 0) })?;
        if count > 0 || !call.wait(Signal::Pipes, deadline) {
            return Ok(count);
        }
    }
}

/// Makes the `real` call, which reads or writes any real descriptor. If that is a pipe and the call would block, first
/// waits for `events`. `flags` are those of `send` and `recv`.
pub(super) fn transfer(
    call: &Call,
    descriptor: c_int,
    events: i16,
    flags: c_int,
    real: &dyn Fn() -> isize,
) -> Result<isize, Errno> {
    if !is_pipe(call, descriptor) {
        return checked(real());
    }

    // SAFETY: the call only asks about the descriptor.
    let mode = unsafe { libc::fcntl(descriptor, libc::F_GETFL) };
    if mode & libc::O_NONBLOCK == 0 && flags & libc::MSG_DONTWAIT == 0 {
        poll(call, &mut [pollfd { fd: descriptor, events, revents: 0 }], None)?;
    }
    let count = checked(real())?;
    announce_change(call);
    Ok(count)
}

/// Writes at most [`libc::PIPE_BUF`] of the `bytes` to a real pipe. A pipe that is ready for writing is guaranteed to
/// accept that many bytes without blocking.
pub(super) fn write(call: &Call, descriptor: c_int, bytes: &[u8]) -> Result<isize, Errno> {
    let len = bytes.len().min(libc::PIPE_BUF);
    // SAFETY: the slice has that many bytes. Inside a simulated system call, this name refers to the C library's own
    // function.
    let write = || unsafe { libc::write(descriptor, bytes.as_ptr().cast(), len) };
    transfer(call, descriptor, libc::POLLOUT, 0, &write)
}

replace! {
    fn read(descriptor: c_int, buffer: *mut libc::c_void, len: usize) -> isize,
    |call, real| transfer(call, descriptor, libc::POLLIN, 0, real)
}
