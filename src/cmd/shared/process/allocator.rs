//! Reduces the memory used by glibc's `malloc` and by thread stacks. This is the program's only `unsafe` code.
//!
//! By default each thread allocates from its own arena, even for large blocks. Memory that is freed in one arena cannot
//! be reused by the others, so the process grows to the sum of its threads' peaks. Each arena also reserves 64 MiB of
//! address space. Every process therefore returns its free pages to the system regularly, and one with a low memory
//! limit also uses fewer arenas.
#![expect(unsafe_code, reason = "`mallopt`, `malloc_trim` and `setenv` are functions of C")]

use std::time::Duration;

use oarlock_sync::threads::Thread;

/// A page that has been returned costs a page fault when it is used again. Trimming after each snapshot would make a
/// busy node pay that for most of its writes.
const TRIM_INTERVAL: Duration = Duration::from_secs(10);

/// With more memory than this the defaults stay, because they are faster.
const SMALL_MEMORY_BYTES: u64 = 2 << 30;

/// The maximum number of arenas is the memory limit divided by this, rounded up.
const BYTES_PER_ARENA: u64 = 1 << 30;

/// A block of at least this size gets its own mapping, which is returned to the system when the block is freed.
const MAPPED_BLOCK_BYTES: i32 = 2 << 20;

/// An arena keeps this much free memory at its top.
const KEPT_BYTES: i32 = 8 << 20;

const STACK_BYTES: usize = 512 << 10;

/// Tunes the allocator for a process with `memory_bytes`.
///
/// This may be called after threads have started. Their existing arenas then remain, but each large block that is
/// allocated afterwards gets its own mapping. The default settings are never restored.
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
        // SAFETY: `mallopt` takes two integers and no pointer, and holds the main arena's lock. Each parameter is a
        // single machine word, and a thread that allocates concurrently works correctly with the old or the new value:
        // glibc's own `free` adjusts both thresholds in the same way. If a value is rejected, nothing changes.
        unsafe { libc::mallopt(parameter, value) };
    }
}

/// Starts a thread that returns the free pages of all arenas to the system, until the process exits.
///
/// By itself, `free` only shrinks an arena from the top, so one block in use retains all free memory below it. Each
/// reconnection of a peer starts a thread, which may fill another arena with log entries. Without trimming, a node with
/// 30 MiB in use grows to hundreds of MiB within an hour of failovers.
pub(super) fn start_trimming() {
    let started = Thread::optional("malloc-trim").spawn_detached(|| {
        loop {
            std::thread::sleep(TRIM_INTERVAL);
            // SAFETY: `malloc_trim` takes no pointer, and holds each arena's lock while it releases that arena's pages.
            unsafe { libc::malloc_trim(0) };
        }
    });
    if let Err(error) = started {
        log::warn!(
            "cannot start the thread that returns free memory to the system: {error}. The process will use more \
             memory than it needs. Raise its limit on threads, and restart it"
        );
    }
}

/// Gives threads small stacks. Must be called before any thread is started.
///
/// A resource limit (`ulimit`) counts each stack at its full size, even if little of it is used, and each Raft group
/// has a dozen threads. The threads that apply log entries keep their larger stack, which Lua scripts need.
pub(super) fn shrink_stacks() {
    if std::env::var_os("RUST_MIN_STACK").is_none() {
        // SAFETY: there is no other thread that could read the environment.
        unsafe { std::env::set_var("RUST_MIN_STACK", STACK_BYTES.to_string()) };
    }
}
