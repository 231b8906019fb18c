//! Copies all groups of a cluster to a backup target, such as a directory or a bucket. Also verifies a backup that was
//! written to a directory.

use std::fs;
use std::path::{Path, PathBuf};

use oarlock_kvserver::NodeMistake;
use oarlock_shards::GroupId;
use oarlock_shards::node::group_dirs;
use oarlock_storage::Identity;
use oarlock_storage::inspect::{self, Copy};

use super::cut::{Cut, NoCut};
use super::error::Error;
use super::incomplete::{Incomplete, rename_durably};
use super::source::{BREAKS_MAX, Source};
use super::target::{Directory, NO_NODE, Target};

/// A summary of a backup's contents.
pub struct Summary {
    /// A description for the user.
    pub description: String,
    /// Set if the groups could not be copied at one consistent point in time.
    pub no_cut: Option<NoCut>,
}

/// A backup that is copied, and not verified yet.
pub struct Copied {
    pub dir: PathBuf,
    pub summary: Summary,
}

/// Copies all groups into a directory within `incomplete`.
pub fn copy(source: &Source<'_>, incomplete: &Incomplete) -> Result<Copied, Error> {
    rehearse(incomplete)?;
    let dir = incomplete.join("data");
    let summary = copy_to(source, &Directory(&dir), Some(incomplete))?;
    Ok(Copied { dir, summary })
}

/// Copies all groups to `target`. A node pins the state that is being copied from it, which keeps the state's files
/// from being deleted. These pins are recorded in `pins`, so that a later attempt can release them if this one is
/// interrupted.
///
/// A slot that migrates during the copy could be captured in mid-migration, or be missing from both groups. In that
/// case the backup starts over, for as long as its time limit allows.
pub(super) fn copy_to(
    source: &Source<'_>,
    target: &dyn Target,
    pins: Option<&Incomplete>,
) -> Result<Summary, Error> {
    pins.into_iter().flat_map(Incomplete::pinned).for_each(|pin| source.release(pin));
    if let Some(contents) = source.copy(None, target, pins)? {
        let last = contents.last_index;
        let bytes = contents.snapshot.map_or(0, |head| head.bytes);
        let description = format!("all up to entry {last}, with a snapshot of {bytes} bytes");
        return Ok(Summary { description, no_cut: None });
    }

    let mut before = source.groups_at_rest()?;
    loop {
        let groups: Vec<GroupId> = before.groups.iter().map(|report| report.group).collect();
        before = match copy_groups(source, &groups, target, pins) {
            Ok(no_cut) => {
                let after = source.groups_at_rest()?;
                if after.settled == before.settled {
                    let description = format!("{} groups", groups.len());
                    let no_cut = no_cut.filter(|_| groups.len() > 1);
                    return Ok(Summary { description, no_cut });
                }
                after
            }
            // A group that was removed meanwhile cannot be copied, and need not be.
            Err(error) => source.groups_after_change(before.settled).ok_or(error)?,
        };

        source.report("beginning again, because slots have moved");
        target.discard()?;
    }
}

/// Copies `groups` to `target` at one consistent point in time. If that is not possible, copies them one after another,
/// and returns the reason.
fn copy_groups(
    source: &Source<'_>,
    groups: &[GroupId],
    target: &dyn Target,
    pins: Option<&Incomplete>,
) -> Result<Option<NoCut>, Error> {
    let copy_one_by_one =
        || groups.iter().try_for_each(|&group| source.copy(Some(group), target, pins).map(drop));
    if NodeMistake::BacksUpGroupByGroup.is_made() {
        return copy_one_by_one().map(|()| None);
    }

    let mut failed = Vec::new();
    let mut breaks = 0;
    let no_cut = loop {
        let copied = match Cut::make(source, groups, pins, &mut failed)? {
            Ok(cut) => cut.copy(target, &mut failed),
            Err(no_cut) => break no_cut,
        };
        match copied {
            Err(Error::BrokenOff(_)) if breaks < BREAKS_MAX => breaks += 1,
            copied => return copied.map(|()| None),
        }
        target.discard()?;
    };

    copy_one_by_one()?;
    Ok(Some(no_cut))
}

/// Creates, verifies and renames an empty trial backup. If the file system does not support the locking, reading or
/// renaming that a backup needs, the backup then fails at once, and not after all data has been copied.
fn rehearse(incomplete: &Incomplete) -> Result<(), Error> {
    let [trial, named] = ["trial", "trial-named"].map(|name| incomplete.join(name));
    drop(Copy::begin_for(&trial, Identity { cluster_id: 0, node_id: NO_NODE }, 1, 0)?);
    verify(&trial).and_then(|()| rename_durably(&trial, &named)).map_err(|error| {
        Error::Failed(format!("this file system cannot hold a backup: {error}"))
    })?;
    Ok(fs::remove_dir_all(&named)?)
}

/// Verifies the backup in `dir` by rereading all of its files.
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
    fn the_file_system_check_before_a_backup_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let incomplete = Incomplete::begin(&dir.path().join("backup")).unwrap();
        rehearse(&incomplete).unwrap();
        assert_eq!(fs::read_dir(incomplete.join("")).unwrap().count(), 1, "only the lock stays");
    }
}
