//! The groups of a backup, or of a stopped node: checks that none is missing, and merges them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use oarlock::storage::inspect::{Salvage, Scratch};
use oarlock::storage::{DiskPersister, StorageError};
use oarlock_raft::memory;
use oarlock_shards::node::{FIRST, Replayed, group_dir, group_dirs};
use oarlock_shards::{GroupId, Slots};

use super::source::NO_NODE;
use crate::cmd::shared::process::output::remark;

/// A replay holds changes in this fraction of the process's memory, and in at most
/// [`REPLAY_BYTES_MAX`]. The rest is for the segments that are read, and for the largest command.
const MEMORY_PER_REPLAY_BYTE: u64 = 8;
const REPLAY_BYTES_MAX: u64 = 256 << 20;

/// A backup lacks the folders of some groups.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct MissingGroups(String);

/// Temporary files beside `path`, for the changes of a replay that exceed its memory.
pub(crate) fn scratch_beside(path: &Path) -> Arc<Scratch> {
    let memory_bytes_max = (memory::limit().bytes / MEMORY_PER_REPLAY_BYTE).min(REPLAY_BYTES_MAX);
    Arc::new(Scratch::beside(path, memory_bytes_max))
}

/// The groups of the backup whose first group is `first`, with their slots. Fails with
/// [`MissingGroups`] if the backup lacks one.
pub(crate) fn of_backup(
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
            let slots: Vec<_> =
                slots.iter().map(|it| format!("{}-{}", it.start, it.end - 1)).collect();
            let slots = if slots.is_empty() {
                "no slots".to_owned()
            } else {
                format!("the slots {}", slots.join(", "))
            };
            missing.push(format!("{}, with {slots}", folder.display()));
        }
    }
    ensure!(
        missing.is_empty(),
        MissingGroups(format!(
            "the backup lacks {}. Copy it again with all its folders, or take another",
            missing.join("; and ")
        ))
    );
    Ok(groups)
}

/// Merges the keys of all other groups in the directory into `first`. Returns the number of groups.
pub(crate) fn merge_groups(first: &mut Salvage, scratch: &Arc<Scratch>) -> anyhow::Result<usize> {
    // A node may lack a group that it had not opened yet.
    if first.identity.node_id == NO_NODE {
        of_backup(first, scratch)?;
    }
    let dirs = group_dirs(first.dir());
    if dirs.is_empty() {
        return Ok(1);
    }

    let replay = |group, salvage: &Salvage| {
        remark(format_args!("reading {group}"));
        Replayed::on_disk(group, salvage.snapshot.as_ref(), &salvage.entries, scratch)
            .map_err(|why| failed(salvage.dir(), &why))
    };

    let mut others = Vec::new();
    for (&group, dir) in &dirs {
        match Salvage::read(dir) {
            Ok(salvage) => {
                others.push(replay(group, &salvage)?);
                first.given_up.extend(salvage.given_up.iter().map(|of| format!("{group}: {of}")));
            }
            // The node had received nothing for this group yet, or none of the group's data is
            // readable.
            Err(why @ StorageError::Foreign { .. }) => first.given_up.push(why.to_string()),
            Err(error) => return Err(error.into()),
        }
    }

    let replayed = replay(FIRST, first)?;
    first.entries = Vec::new();
    let merged =
        replayed.merge_on_disk(others, scratch).map_err(|why| failed(first.dir(), &why))?;
    first.given_up.extend(merged.incomplete.iter().map(|slots| {
        let start = slots.start;
        let last = slots.end - 1;
        format!("keys of the slots {start}-{last}, which no group here has whole; another node may")
    }));
    first.snapshot = Some(merged.snapshot);
    Ok(dirs.len() + 1)
}

fn failed(dir: &Path, why: &str) -> anyhow::Error {
    anyhow!("{}: {why}; nothing was changed", dir.display())
}
