//! Copies all groups of a cluster into a directory, and checks the result.

use std::fs;
use std::path::{Path, PathBuf};

use oarlock_shards::node::{FIRST, GroupReport, group_dir, group_dirs};
use oarlock_storage::Identity;
use oarlock_storage::inspect::{self, Copy};

use super::error::Error;
use super::incomplete::{Incomplete, rename_durably};
use super::source::{NO_NODE, Source};

/// A backup that is copied, and not verified yet.
pub struct Copied {
    pub dir: PathBuf,
    /// What it holds, for the user.
    pub description: String,
}

/// Copies all groups into a directory within `incomplete`.
///
/// Groups are copied one after the other, so a slot that moves meanwhile could be missing from both
/// copies. The backup begins again in that case, for as long as its time limit allows.
pub fn copy(source: &Source<'_>, incomplete: &Incomplete) -> Result<Copied, Error> {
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

    let mut before = source.groups_at_rest()?;
    loop {
        let copied = before.groups.iter().try_for_each(|GroupReport { group, .. }| {
            let position = if *group == FIRST { dir.clone() } else { group_dir(&dir, *group) };
            source.copy(Some(*group), &position, incomplete).map(drop)
        });
        // A group that was removed meanwhile cannot be copied, and need not be.
        let after = match copied {
            Ok(()) => source.groups_at_rest()?,
            Err(error) => source.groups_after_change(before.settled).ok_or(error)?,
        };
        if after.settled == before.settled {
            return Ok(Copied { dir, description: format!("{} groups", before.groups.len()) });
        }

        source.report("beginning again, because slots have moved");
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        before = after;
    }
}

/// Runs the final steps on an empty backup. A file system that cannot lock, read or rename as needed
/// then fails now, and not after everything was copied.
fn rehearse(incomplete: &Incomplete) -> Result<(), Error> {
    let [trial, named] = ["trial", "trial-named"].map(|name| incomplete.join(name));
    drop(Copy::begin(&trial, Identity { cluster_id: 0, node_id: NO_NODE }, 1)?);
    verify(&trial).and_then(|()| rename_durably(&trial, &named)).map_err(|error| {
        Error::Failed(format!("this file system cannot hold a backup: {error}"))
    })?;
    Ok(fs::remove_dir_all(&named)?)
}

/// Reads all files of the backup in `dir` again.
pub fn verify(dir: &Path) -> Result<(), Error> {
    for part in group_dirs(dir).values().map(PathBuf::as_path).chain([dir]) {
        let report = inspect::verify(part)?;
        if !report.is_clean() {
            return Err(Error::Failed(format!(
                "{} is damaged already: {report:?}",
                part.display()
            )));
        }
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
