//! The memory that this process can still allocate.
//!
//! This is the minimum of the machine's free memory, and what remains under the process's cgroup
//! limits and resource limits (`ulimit -v` and `ulimit -d`).

use oarlock_raft::memory;

use super::simd;

/// The address space that glibc reserves for the arena of a thread.
const ARENA_BYTES: usize = 64 << 20;

/// The bytes that this process can still allocate, or `None` if the system does not report that.
pub fn available() -> Option<usize> {
    memory::available()?.try_into().ok()
}

/// The address space that remains under the resource limits, if there is a limit. Memory that is
/// only reserved also counts, and exceeding the limit aborts the process.
pub(crate) fn address_space() -> Option<usize> {
    memory::reservable()?.try_into().ok()
}

/// If the address space is limited (`ulimit -v`), limits the number of `malloc` arenas so that they reserve at most an
/// eighth of it. Threads then share arenas instead of each having its own.
pub(crate) fn limit_arenas() {
    if let Some(space) = address_space() {
        // The first arena is the program's heap, which reserves nothing.
        let count = 1 + space / 8 / ARENA_BYTES;
        simd::set_arenas_max(i32::try_from(count).unwrap_or(i32::MAX));
    }
}
