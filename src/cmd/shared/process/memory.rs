//! Sets the memory limit of a node's or gateway's process, and tunes the allocator for it.

use oarlock_raft::memory::{self, Watch};

/// Sets the process's memory limit to at most `given_bytes`, and tunes the allocator for that limit. Until the returned
/// guard is dropped, the allocator is tuned again whenever the limit changes. Call this before the process starts any
/// thread.
pub(crate) fn settle(given_bytes: Option<usize>) -> Watch {
    if let Some(bytes) = given_bytes {
        memory::set_limit(bytes as u64);
    }

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if memory::reservable().is_some() {
        super::allocator::shrink_stacks();
    }
    memory::watch(|| {
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        super::allocator::economise(memory::limit().bytes, memory::has_address_limit());
    })
}

/// Returns free memory to the system regularly from now on. Call this once logging has started, because a failure is
/// only logged.
pub(crate) fn start_trimming() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    super::allocator::start_trimming();
}
