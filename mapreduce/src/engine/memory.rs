//! How much memory this process may still take: the least of the machine's free memory, the limits
//! of the process's control groups, and its resource limits (`ulimit -v` and `ulimit -d`).

use oarlock_raft::memory;

use super::simd;

/// The address space that glibc reserves for the arena of a thread.
const ARENA_BYTES: usize = 64 << 20;

/// The bytes that this process may still take, or `None` if the system does not tell.
pub fn available() -> Option<usize> {
    memory::available()?.try_into().ok()
}

/// The address space that the resource limits leave, if there is a limit. It counts memory that is
/// only reserved, too, and an allocation beyond it aborts the process.
pub(crate) fn address_space() -> Option<usize> {
    memory::reservable()?.try_into().ok()
}

/// Under a limit on address space, lets the arenas of `malloc` reserve an eighth of it at most.
/// Threads then share arenas.
pub(crate) fn limit_arenas() {
    if let Some(space) = address_space() {
        // The first arena is the program's heap, which reserves nothing.
        let count = 1 + space / 8 / ARENA_BYTES;
        simd::set_arenas_max(i32::try_from(count).unwrap_or(i32::MAX));
    }
}
