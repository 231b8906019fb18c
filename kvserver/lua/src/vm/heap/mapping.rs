//! The memory behind a Lua heap: an anonymous mapping that grows while a script runs, and shrinks again when the script
//! ends.
//!
//! The mapping must be able to grow in place. Address space is not reserved for that in advance, because `ulimit -v`
//! and `ulimit -d` count mapped bytes even if they are unused. Instead, heaps are placed 4 GiB apart, far below the
//! addresses that the operating system chooses for other mappings. The addresses after the end of each heap therefore
//! stay free.

use std::cell::Cell;
use std::ops::Range;
use std::{io, process, ptr};

use oarlock_sync::large_work::{self, Scope};
use rustix::mm::{self, MapFlags, ProtFlags};

use super::sanitizer;
use crate::vm::meter::MEMORY_BYTES_MAX;

/// A mapping grows by multiples of this size, and keeps this size between runs.
const UNIT_BYTES: usize = 1 << 20;

/// A run of a script that needs at most this much memory never waits for the *large-work permit*
/// (`sync/src/large_work.rs`). Only one thread of the process can hold that permit, so the process needs memory for
/// only one large run at a time.
///
/// A run needs the permit if it exceeds both this size and half of the memory that its thread may use without the
/// permit. The other half is left for the commands that the script calls.
const SMALL_RUN_BYTES_MAX: usize = 4 << 20;

/// The candidates for a heap's start address, in units of 2^32 bytes. They range from 64 GiB to the end of a 47-bit
/// address space.
const START_MULTIPLES: Range<usize> = 16..1 << 15;

/// The maximum size of a heap under the default memory limit.
///
/// It is far above that limit, so that the allocation which exceeds the limit still succeeds.
/// `vm/memory.rs` explains why allocations must not fail.
pub(super) const MAPPED_BYTES_MAX: usize = mapped_bytes_max(MEMORY_BYTES_MAX);

/// The maximum size of a heap under the given memory limit. It stays below 4 GiB, because offsets
/// have 32 bits.
pub(super) const fn mapped_bytes_max(memory_bytes_max: usize) -> usize {
    const CEILING: usize = (4 << 30) - UNIT_BYTES;
    let bytes = 8 * memory_bytes_max;
    if bytes < CEILING { bytes } else { CEILING }
}

/// The first fields of an allocator's state. That state lies at the start of the heap, so that an
/// image includes it.
#[repr(C)]
pub(super) struct Bounds {
    /// All blocks lie below this offset.
    pub(super) top: usize,
    /// The blocks below this offset are *sealed*. They hold Lua's libraries, which scripts may not change, and they are
    /// never reused.
    pub(super) sealed: usize,
}

/// Writable memory that begins at a multiple of 2^32.
pub(super) struct Mapping {
    start: *mut u8,
    len: Cell<usize>,
    /// The size up to which the current run may grow.
    pub(super) len_max: Cell<usize>,
    permit: Cell<Option<Scope>>,
}

/// Maps `len` zeroed bytes at `address`. Returns `None` if that address is taken.
fn map_at(address: usize, len: usize) -> io::Result<Option<*mut u8>> {
    let access = ProtFlags::READ | ProtFlags::WRITE;
    let hint = ptr::without_provenance_mut(address);
    // SAFETY: without `FIXED` the system replaces no other mapping. If it ignores the hint, the
    // mapping that it has made instead is removed.
    unsafe {
        let start = mm::mmap_anonymous(hint, len, access, MapFlags::PRIVATE)?;
        if start.expose_provenance() != address {
            return Ok(mm::munmap(start, len).map(|()| None)?);
        }
        Ok(Some(start.cast()))
    }
}

/// Checks that the system would give this process `bytes` more of memory now.
pub(crate) fn check_available(bytes: usize) -> io::Result<()> {
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the mapping is new, and nothing refers to it.
    unsafe {
        let start = mm::mmap_anonymous(ptr::null_mut(), bytes, access, MapFlags::PRIVATE)?;
        Ok(mm::munmap(start, bytes)?)
    }
}

/// Aborts the process because the operating system has refused memory, as any other failed allocation in Rust does.
/// Failing only the script is not an option: it may succeed on the other nodes, and the replicas would diverge.
fn stop(bytes: usize, cause: &io::Error) -> ! {
    eprintln!(
        "error: the system refused {} MiB of memory for a script: {cause}. The process stops, \
         because a script must have the same result on every node. Raise its limits (ulimit -d, \
         ulimit -v), and start it again.",
        bytes / UNIT_BYTES
    );
    process::abort()
}

impl Mapping {
    pub(super) fn new() -> Self {
        let mut attempts = START_MULTIPLES.map(|multiple| map_at(multiple << 32, UNIT_BYTES));
        let start = attempts.find_map(Result::transpose);
        let start = start.unwrap_or(Err(io::ErrorKind::AddrInUse.into()));
        let start = start.unwrap_or_else(|cause| stop(UNIT_BYTES, &cause));
        Self {
            start,
            len: Cell::new(UNIT_BYTES),
            len_max: MAPPED_BYTES_MAX.into(),
            permit: Cell::default(),
        }
    }

    /// The address of the byte at `offset`.
    #[inline]
    pub(super) fn at<T>(&self, offset: usize) -> *mut T {
        self.start.wrapping_add(offset).cast()
    }

    /// Makes sure that the first `len` bytes are mapped.
    #[inline]
    pub(super) fn cover(&self, len: usize) {
        if len > self.len.get() {
            self.grow(len.next_multiple_of(UNIT_BYTES));
        }
    }

    #[cold]
    fn grow(&self, len: usize) {
        self.admit(len);
        match map_at(self.start.addr() + self.len.get(), len - self.len.get()) {
            Ok(Some(_)) => self.len.set(len),
            Ok(None) => stop(len, &io::ErrorKind::AddrInUse.into()),
            Err(cause) => stop(len, &cause),
        }
    }

    /// Called when the run needs `bytes` of memory in total. If that makes it a large run (see `SMALL_RUN_BYTES_MAX`),
    /// waits for the process-wide large-work permit, and keeps it until the run ends.
    #[inline]
    pub(super) fn admit(&self, bytes: usize) {
        if bytes > SMALL_RUN_BYTES_MAX && bytes > large_work::free_bytes().unwrap_or(0) / 2 {
            self.permit.set(Some(self.permit.take().unwrap_or_else(Scope::with_permit)));
        }
    }

    /// Ends a run: returns all but [`UNIT_BYTES`] to the system, and gives up the permit.
    ///
    /// # Safety
    ///
    /// No reference points into the mapping.
    pub(super) unsafe fn shrink(&self) {
        let excess = self.len.get() - UNIT_BYTES;
        // SAFETY: the range is the end of this mapping. If the call fails, it stays mapped.
        if excess > 0 && unsafe { mm::munmap(self.at(UNIT_BYTES), excess) }.is_ok() {
            self.len.set(UNIT_BYTES);
        }
        self.len_max.set(MAPPED_BYTES_MAX);
        self.permit.set(None);
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        sanitizer::allow(self.start, MAPPED_BYTES_MAX);
        // SAFETY: the range is this mapping.
        let _ = unsafe { mm::munmap(self.start.cast(), self.len.get()) };
    }
}
