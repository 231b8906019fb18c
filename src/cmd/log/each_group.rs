//! Goes through the groups in a directory.

use std::path::Path;

use anyhow::anyhow;
use oarlock::storage::StorageError;
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, group_dirs};

/// Runs `work` on the folder of each group in `dir`, and collects the failures.
///
/// It stops early only if a folder is in use. If `dir` has only group 1, `work` gets `None` as the group.
pub(super) fn for_each_group(
    dir: &Path,
    mut work: impl FnMut(Option<GroupId>, &Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let others = group_dirs(dir);
    if others.is_empty() {
        return work(None, dir);
    }

    let mut failures = Vec::new();
    for (group, folder) in [(FIRST, dir.to_owned())].into_iter().chain(others) {
        match work(Some(group), &folder) {
            Ok(()) => {}
            Err(error) if matches!(error.downcast_ref(), Some(StorageError::InUse { .. })) => {
                return Err(error);
            }
            Err(error) => failures.push(format!("{group}: {error:#}")),
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(anyhow!(failures.join("\n"))) }
}
