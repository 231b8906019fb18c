//! Where groups are stored. The first group uses the node's directory itself, and group `N` uses
//! its subdirectory `group-N`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::config::GroupId;

const PREFIX: &str = "group-";
/// The name that a group's directory has while it is being deleted.
const BEING_REMOVED: &str = "group-removed";

/// The directory of `group` within the node's directory `dir`. Not for the first group.
pub fn group_dir(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(format!("{PREFIX}{}", group.0))
}

/// The directories of groups that exist in the node's directory `dir`, without the first group's.
pub fn group_dirs(dir: &Path) -> BTreeMap<GroupId, PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return BTreeMap::new() };
    let parse = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()?;
        Some((GroupId(number), entry.path()))
    };
    entries.flatten().filter_map(parse).collect()
}

/// Deletes `group_dir`. It is renamed first, so that a node that restarts after a crash never finds
/// half of a group.
pub(super) fn remove_group_dir(node_dir: &Path, group_dir: &Path) -> io::Result<()> {
    let renamed = node_dir.join(BEING_REMOVED);
    // An earlier removal may have been interrupted.
    _ = fs::remove_dir_all(&renamed);

    fs::rename(group_dir, &renamed)?;
    fs::File::open(node_dir)?.sync_all()?;
    fs::remove_dir_all(&renamed)
}
