//! Settles how much memory the process of a node has, and fits the allocator to that.

use oarlock_raft::memory;

/// Fixes the node's memory, which is at most `given_bytes`, and fails if that is too little. Call it
/// before the process starts a thread.
pub(crate) fn settle(given_bytes: Option<usize>) -> Result<(), oarlock_server::Error> {
    if let Some(bytes) = given_bytes {
        memory::set_limit(bytes as u64);
    }
    oarlock_server::check_memory()?;

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        super::allocator::economise(memory::limit().bytes, memory::has_address_limit());
        if memory::reservable().is_some() {
            super::allocator::shrink_stacks();
        }
    }
    Ok(())
}
