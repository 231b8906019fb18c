//! Makes glibc's `malloc` and the stacks economical when memory is small: the only `unsafe` of this
//! program.
//!
//! By default each thread allocates from an arena of its own, large blocks too. What one arena has
//! freed is of no use to the others, so a process comes to hold the sum of its threads' peaks. Each
//! arena also reserves 64 MiB of address space.
#![expect(unsafe_code, reason = "`mallopt` and `setenv` are functions of C")]

/// With more memory than this the defaults stay, because they are faster.
const SMALL_MEMORY_BYTES: u64 = 2 << 30;

/// The memory for which the process gets one more arena.
const BYTES_PER_ARENA: u64 = 1 << 30;

/// A block of this size is mapped by itself, and returned to the system when it is freed.
const MAPPED_BLOCK_BYTES: i32 = 2 << 20;

/// An arena keeps this much free memory at its top.
const KEPT_BYTES: i32 = 8 << 20;

const STACK_BYTES: usize = 512 << 10;

/// Sets the allocator up for a process with `memory_bytes`. After a later call, the arenas that exist
/// stay, but large blocks no longer come from them. No call brings the defaults back.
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
        // SAFETY: the call takes two numbers and no pointer, and holds the main arena's lock. Each
        // parameter is one word, and a thread that allocates meanwhile is right with either value:
        // `free` changes both thresholds in the same way. A value that is refused changes nothing.
        unsafe { libc::mallopt(parameter, value) };
    }
}

/// Gives threads small stacks, since a resource limit counts a stack in full and each group has a
/// dozen threads. Appliers keep the room that scripts need. Call it before a thread is started.
pub(super) fn shrink_stacks() {
    if std::env::var_os("RUST_MIN_STACK").is_none() {
        // SAFETY: there is no other thread that could read the environment.
        unsafe { std::env::set_var("RUST_MIN_STACK", STACK_BYTES.to_string()) };
    }
}
