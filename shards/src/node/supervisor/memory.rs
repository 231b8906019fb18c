//! Whether this node has the memory for its groups. Every node runs a member of each.

use oarlock_raft::{PeerId, memory};

/// Fails, with a sentence for the operator, if the node `me` lacks the memory for `groups` groups.
pub(in crate::node) fn check(me: PeerId, groups: usize) -> Result<(), String> {
    let groups_max = memory::peers_max();
    if groups as u64 <= groups_max {
        return Ok(());
    }

    let limit = memory::limit();
    Err(format!(
        "node {} has {} MiB of memory ({}), which is enough for {groups_max} groups but not for \
         {groups}; give the nodes more memory, or use fewer groups",
        me.0,
        limit.bytes >> 20,
        limit.source
    ))
}
