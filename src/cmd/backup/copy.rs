//! Copies all groups of a cluster into a directory, and checks the result.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use oarlock::storage::Identity;
use oarlock::storage::inspect::{self, Copy};
use oarlock_shards::node::{FIRST, group_dir, group_dirs};

use super::incomplete::{Incomplete, rename_durably};
use super::source::{NO_NODE, Source};

/// A backup that is copied, and not verified yet.
pub(crate) struct Copied {
    pub(crate) dir: PathBuf,
    /// What it holds, for the user.
    pub(super) description: String,
}

/// Copies all groups into a directory within `incomplete`.
///
/// Groups are copied one after the other, so a slot that moves meanwhile could be missing from both
/// copies. The backup fails in that case.
pub(crate) fn copy(source: &Source<'_>, incomplete: &Incomplete) -> anyhow::Result<Copied> {
    rehearse(incomplete)?;
    if let Some(pin) = incomplete.pinned() {
        source.release(pin);
    }

    let dir = incomplete.join("data");
    if let Some(contents) = source.copy(None, &dir, incomplete)? {
        let last = contents.last_index;
        let bytes = contents.snapshot.map_or(0, |head| head.bytes);
        let description = format!("all up to entry {last}, with a snapshot of {bytes} bytes");
        return Ok(Copied { dir, description });
    }

    let before = source.groups_at_rest()?;
    for group in before.groups.iter().map(|each| each.group) {
        let position = if group == FIRST { dir.clone() } else { group_dir(&dir, group) };
        source.copy(Some(group), &position, incomplete)?;
    }

    let is_unmoved = source.groups_at_rest()?.settled == before.settled;
    ensure!(is_unmoved, "slots have moved meanwhile; try again");
    Ok(Copied { dir, description: format!("{} groups", before.groups.len()) })
}

/// Runs the final steps on an empty backup. A file system that cannot lock, read or rename as needed
/// then fails now, and not after everything was copied.
fn rehearse(incomplete: &Incomplete) -> anyhow::Result<()> {
    let [trial, named] = ["trial", "trial-named"].map(|name| incomplete.join(name));
    drop(Copy::begin(&trial, Identity { cluster_id: 0, node_id: NO_NODE }, 1)?);
    verify(&trial)
        .and_then(|()| rename_durably(&trial, &named))
        .context("this file system cannot hold a backup")?;
    Ok(fs::remove_dir_all(&named)?)
}

/// Reads all files of the backup in `dir` again.
pub(crate) fn verify(dir: &Path) -> anyhow::Result<()> {
    for part in group_dirs(dir).values().map(PathBuf::as_path).chain([dir]) {
        let report = inspect::verify(part)?;
        ensure!(report.is_clean(), "{} is damaged already: {report:?}", part.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let incomplete = Incomplete::begin(&dir.path().join("backup")).unwrap();
        rehearse(&incomplete).unwrap();
        assert_eq!(fs::read_dir(incomplete.join("")).unwrap().count(), 1, "only the lock stays");
    }
}
