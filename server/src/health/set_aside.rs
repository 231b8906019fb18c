//! Reminds the operator to delete old copies of a node's data. Such a copy is left in a subdirectory when the node
//! gives up its data and rejoins the cluster as a new member.

use std::path::{Path, PathBuf};

use oarlock_storage::SET_ASIDE_PREFIX;

/// Returns a function that gives advice on the old copies in the directory `dir` of node `me`. The directory is listed
/// only once, because no copy is added while the node runs.
pub(super) fn advice(me: u64, dir: &Path) -> impl Fn() -> Option<String> + use<> {
    let entries = dir.read_dir().into_iter().flatten().flatten();
    let copies =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(SET_ASIDE_PREFIX));
    let copies: Vec<PathBuf> = copies.map(|entry| entry.path()).collect();
    let pattern = dir.join(format!("{SET_ASIDE_PREFIX}*"));

    move || {
        let count = copies.iter().filter(|copy| copy.exists()).count();
        (count > 0).then(|| {
            format!(
                "Node {me} keeps old copies of its data, {count} in all. Once there is no finding, delete `{}` there.",
                pattern.display()
            )
        })
    }
}
