//! The replaced functions that work on files, and those that accept any kind of descriptor. A sync takes virtual time
//! but does not reach the real disk, because power failures are not simulated here.

use std::ffi::{CStr, OsStr, c_char, c_int};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use super::sockets::send_bytes;
use super::time::in_c;
use super::{checked, pipes, replace};
use crate::descriptors::is_simulated;
use crate::disk::{BLOCK_BYTES, Disk, OpenFile};
use crate::tcp::Errno;
use crate::turn::Call;

/// Closes a real file that a killed host had open, which releases the host's locks on that file.
pub(crate) fn close_for_the_dead(descriptor: c_int) {
    // SAFETY: the threads that own the descriptor never run again.
    unsafe { close(descriptor) };
}

/// Makes the `real` call that writes `len` bytes at `offset`, or at the file's position.
///
/// The write takes the simulated disk's time and counts against its capacity. That does not apply to a descriptor that
/// no simulated thread has opened, such as standard output.
fn write_to_file(
    call: &Call,
    descriptor: c_int,
    offset: Option<i64>,
    len: usize,
    real: &dyn Fn() -> isize,
) -> Result<isize, Errno> {
    let Some(delay) = delay_of(call, descriptor) else { return checked(real()) };
    if !delay.is_zero() {
        call.sleep(delay);
    }

    // SAFETY: a `stat` of zeros is valid, and both calls only ask about the descriptor.
    let (position, old_len) = unsafe {
        let mut status: libc::stat = std::mem::zeroed();
        checked(libc::fstat(descriptor, &raw mut status))?;
        (checked(libc::lseek(descriptor, 0, libc::SEEK_CUR))?, status.st_size.unsigned_abs())
    };
    let end = offset.unwrap_or(position).unsigned_abs() + len as u64;
    if !call.kernel().disk(call.host).grow(old_len, end) {
        return Err(libc::ENOSPC);
    }

    let count = checked(real())?;
    set_modification_time(call, descriptor);
    Ok(count)
}

/// Extends a real file to at least `len` bytes. Unlike `fallocate`, this works on every file system, so a run behaves
/// the same on all of them.
fn extend(descriptor: c_int, len: i64) -> isize {
    // SAFETY: a `stat` of zeros is valid, and the pointer is to one.
    let result = unsafe {
        let mut status: libc::stat = std::mem::zeroed();
        match libc::fstat(descriptor, &raw mut status) {
            0 => libc::ftruncate(descriptor, len.max(status.st_size)),
            failure => failure,
        }
    };
    result as isize
}

/// Replaces the real modification time that Linux has set with the virtual time, to keep runs deterministic.
fn set_modification_time(call: &Call, descriptor: c_int) {
    let time = in_c(call.kernel().wall_time(call.host));
    // SAFETY: the pointer is to two times. If the call fails, the file keeps the real time.
    unsafe { libc::futimens(descriptor, [time; 2].as_ptr()) };
}

fn delay_of(call: &Call, descriptor: c_int) -> Option<Duration> {
    let kernel = &mut *call.kernel();
    let file = kernel.files.get(&(call.identity.process, descriptor))?;
    Some(kernel.disks.entry(call.host).or_default().delay_of(file))
}

fn sync(call: &Call, descriptor: c_int) -> Result<c_int, Errno> {
    let delay = delay_of(call, descriptor).unwrap_or_default();
    let sync_time = call.kernel().disk(call.host).sync_time.clone();
    let sync_time = call.kernel().scheduler.draw(&sync_time);
    call.sleep(sync_time + delay);
    if call.kernel().disk(call.host).fails_syncs { Err(libc::EIO) } else { Ok(0) }
}

fn write_to_object(call: &Call, descriptor: c_int, bytes: &[u8]) -> Result<isize, Errno> {
    let mut kernel = call.kernel();
    let object = kernel.descriptors.object(descriptor)?;
    if kernel.network.get(object).is_some() {
        drop(kernel);
        return send_bytes(call, descriptor, bytes, 0);
    }

    kernel.descriptors.signal(object);
    kernel.announce(object);
    drop(kernel);
    call.maybe_preempt();
    Ok(bytes.len().cast_signed())
}

/// `real` is the real call that writes the same bytes.
fn write_bytes(
    call: &Call,
    descriptor: c_int,
    bytes: &[u8],
    real: &dyn Fn() -> isize,
) -> Result<isize, Errno> {
    if is_simulated(descriptor) {
        write_to_object(call, descriptor, bytes)
    } else if pipes::is_pipe(call, descriptor) {
        pipes::write(call, descriptor, bytes)
    } else {
        write_to_file(call, descriptor, None, bytes.len(), real)
    }
}

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int,
    |call, _| {
        // Remove `O_DIRECT`. Not every file system supports it, and a run must behave the same on all file systems.
        //
        // SAFETY: see the parent module. Inside a simulated system call, this name refers to the C library's own
        // function.
        let descriptor = checked(unsafe { open64(path, flags & !libc::O_DIRECT, mode) })?;

        let mut kernel = call.kernel();
        // SAFETY: see the parent module.
        let path = unsafe { CStr::from_ptr(path) }.to_string_lossy().into_owned();
        kernel.files.insert((call.identity.process, descriptor), OpenFile { host: call.host, path });
        Ok(descriptor)
    }

    fn close(descriptor: c_int) -> c_int,
    |call, real| {
        if is_simulated(descriptor) {
            return call.kernel().close(descriptor).map(|()| 0);
        }
        call.kernel().files.remove(&(call.identity.process, descriptor));
        if pipes::is_pipe(call, descriptor) {
            pipes::announce_change(call);
        }
        checked(real())
    }

    fn write(descriptor: c_int, bytes: *const libc::c_void, len: usize) -> isize,
    |call, real| {
        // SAFETY: see the parent module.
        let bytes = unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), len) };
        write_bytes(call, descriptor, bytes, real)
    }

    fn writev(descriptor: c_int, pieces: *const libc::iovec, count: c_int) -> isize,
    |call, real| {
        let mut bytes = Vec::new();
        for position in 0..count.unsigned_abs() as usize {
            // SAFETY: see the parent module.
            bytes.extend_from_slice(unsafe {
                let piece = *pieces.add(position);
                std::slice::from_raw_parts(piece.iov_base.cast::<u8>(), piece.iov_len)
            });
        }
        write_bytes(call, descriptor, &bytes, real)
    }

    fn pwrite64(descriptor: c_int, bytes: *const u8, len: usize, offset: i64) -> isize,
    |call, real| write_to_file(call, descriptor, Some(offset), len, real)

    fn fallocate64(descriptor: c_int, mode: c_int, offset: i64, len: i64) -> c_int where mode == 0,
    |call, _| {
        let end = offset + len;
        write_to_file(call, descriptor, Some(end), 0, &|| extend(descriptor, end)).map(|_| 0)
    }

    fn fsync(descriptor: c_int) -> c_int,
    |call, _| sync(call, descriptor)

    fn fdatasync(descriptor: c_int) -> c_int,
    |call, _| sync(call, descriptor)

    fn unlink(path: *const c_char) -> c_int,
    |call, real| {
        // SAFETY: see the parent module.
        let metadata = std::fs::metadata(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()));
        checked(real())?;
        call.kernel().disk(call.host).delete(metadata.map_or(0, |metadata| metadata.len()));
        Ok(0)
    }

    fn statvfs64(path: *const c_char, result: *mut libc::statvfs64) -> c_int,
    |call, real| {
        checked(real())?;
        let &mut Disk { total_bytes, free_bytes, .. } = call.kernel().disk(call.host);
        let free_blocks = free_bytes / BLOCK_BYTES;
        // SAFETY: the real function has filled it.
        let result = unsafe { &mut *result };
        result.f_bsize = BLOCK_BYTES;
        result.f_frsize = BLOCK_BYTES;
        result.f_blocks = total_bytes / BLOCK_BYTES;
        result.f_bfree = free_blocks;
        result.f_bavail = free_blocks;
        Ok(0)
    }
}
