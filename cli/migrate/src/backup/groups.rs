//! The groups of a backup: checks that none is missing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use oarlock_raft::memory;
use oarlock_shards::node::{FIRST, Replayed, group_dir};
use oarlock_shards::{GroupId, Slots};
use oarlock_storage::DiskPersister;
use oarlock_storage::inspect::{Salvage, Scratch};

/// Limits the memory for the changes that accumulate while a backup's log is replayed. They may take the process's
/// memory limit divided by this number, and at most [`REPLAY_BYTES_MAX`].
///
/// The remaining memory is for the log segments being read, and for the largest command.
const MEMORY_PER_REPLAY_BYTE: u64 = 8;
const REPLAY_BYTES_MAX: u64 = 256 << 20;

/// A backup lacks the folders of some groups.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MissingGroups(String);

/// Creates temporary storage next to `path`. While a backup's log is replayed, the changes that do not fit into memory
/// are written there.
pub fn scratch_beside(path: &Path) -> Arc<Scratch> {
    let memory_bytes_max = (memory::limit().bytes / MEMORY_PER_REPLAY_BYTE).min(REPLAY_BYTES_MAX);
    Arc::new(Scratch::beside(path, memory_bytes_max))
}

/// Returns the Raft groups that a backup should contain, each with its slots. `first` is the backup's copy of group 1,
/// which stores the list of groups. Fails with [`MissingGroups`] if the directory of a group is missing.
pub fn read_groups(
    first: &Salvage,
    scratch: &Arc<Scratch>,
) -> anyhow::Result<BTreeMap<GroupId, Vec<Slots>>> {
    let dir = first.dir();
    let groups = Replayed::groups_in(first.snapshot.as_ref(), &first.entries, scratch);
    let groups = groups.map_err(|why| failed(dir, &why))?;

    let mut missing = Vec::new();
    for (&group, slots) in &groups {
        let folder = group_dir(dir, group);
        if group != FIRST && matches!(DiskPersister::read_identity(&folder), Ok(None)) {
            missing.push(format!("{}, with {}", folder.display(), describe_slots(slots)));
        }
    }
    ensure!(
        missing.is_empty(),
        MissingGroups(format!(
            "the backup lacks {}. Copy it again with all its folders, or use another backup",
            missing.join("; and ")
        ))
    );
    Ok(groups)
}

/// Names `slots` in a sentence.
pub fn describe_slots(slots: &[Slots]) -> String {
    let ranges: Vec<_> = slots.iter().map(|it| format!("{}-{}", it.start, it.end - 1)).collect();
    if ranges.is_empty() {
        "no slots".to_owned()
    } else {
        format!("the slots {}", ranges.join(", "))
    }
}

pub fn failed(dir: &Path, why: &str) -> anyhow::Error {
    anyhow!("{}: {why}; nothing was changed", dir.display())
}
