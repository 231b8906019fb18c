//! Sets the memory limit of a node's or gateway's process, and tunes the allocator for it.

use oarlock_raft::memory::{self, Watch};

/// Limits the process's memory to at most `given_bytes`. The allocator follows the limit until the
/// result is dropped. Call this before the process starts a thread.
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
