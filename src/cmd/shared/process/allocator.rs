//! Makes glibc's `malloc` economical when memory is small: the only `unsafe` of this program.
//!
//! By default each thread allocates from an arena of its own, large blocks too. What one arena has
//! freed is of no use to the others, so a process comes to hold the sum of its threads' peaks. Each
//! arena also reserves 64 MiB of address space.
#![expect(unsafe_code, reason = "`mallopt` is a function of C")]

/// With more memory than this the defaults stay, because they are faster.
const SMALL_MEMORY_BYTES: u64 = 2 << 30;

/// The memory for which the process gets one more arena.
const BYTES_PER_ARENA: u64 = 1 << 30;

/// A block of this size is mapped by itself, and returned to the system when it is freed.
const MAPPED_BLOCK_BYTES: i32 = 2 << 20;

/// An arena keeps this much free memory at its top.
const KEPT_BYTES: i32 = 8 << 20;

/// Sets the allocator up for a process with `memory_bytes`. Call it before a thread is started.
pub(super) fn economise(memory_bytes: u64, has_address_limit: bool) {
    if memory_bytes > SMALL_MEMORY_BYTES && !has_address_limit {
        return;
    }

    let arenas = i32::try_from(memory_bytes.div_ceil(BYTES_PER_ARENA)).unwrap_or(i32::MAX);
    for (parameter, value) in [
        (libc::M_ARENA_MAX, arenas),
        (libc::M_MMAP_THRESHOLD, MAPPED_BLOCK_BYTES),
        (libc::M_TRIM_THRESHOLD, KEPT_BYTES),
    ] {
        // SAFETY: the call takes two numbers and no pointer, and no other thread allocates yet. A
        // value that it refuses leaves the default in force.
        unsafe { libc::mallopt(parameter, value) };
    }
}
