//! Where the groups of a backup go as they come from the nodes: into a directory, or into a bucket.

use std::fs;
use std::path::{Path, PathBuf};

use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, group_dir};
use oarlock_storage::inspect::Copy;
use oarlock_storage::{Entry, Identity, SnapshotMeta, SnapshotWriter};

use super::error::Error;
use super::message::{Contents, SnapshotHead};

/// The node id of a backup. No running node has it.
pub const NO_NODE: u64 = oarlock_node::BACKUP_NODE_ID;

pub(super) trait Target {
    /// Starts the copy of `group`. Group 1 comes first. The copy of any other group may be restarted.
    fn begin(
        &self,
        group: GroupId,
        contents: &Contents,
    ) -> Result<Box<dyn GroupWriter + '_>, Error>;

    /// Discards everything that has been copied.
    fn discard(&self) -> Result<(), Error>;
}

/// Takes a group's snapshot, and then the entries after it.
pub(super) trait GroupWriter {
    fn add_to_snapshot(&mut self, bytes: &[u8]) -> Result<(), Error>;
    fn append(&mut self, entries: &[Entry]) -> Result<(), Error>;
    fn finish(self: Box<Self>) -> Result<(), Error>;
}

/// The folder of `group` in the backup `dir`.
pub(super) fn folder_of(group: GroupId, dir: &Path) -> PathBuf {
    if group == FIRST { dir.to_owned() } else { group_dir(dir, group) }
}

/// A new data directory.
pub(super) struct Directory<'a>(pub(super) &'a Path);

impl Target for Directory<'_> {
    fn begin(
        &self,
        group: GroupId,
        contents: &Contents,
    ) -> Result<Box<dyn GroupWriter + '_>, Error> {
        let folder = folder_of(group, self.0);
        Directory(&folder).discard()?;

        let identity = Identity { cluster_id: contents.cluster_id, node_id: NO_NODE };
        let base = contents.snapshot.as_ref().map_or(0, |head| head.last_included.index);
        let copy =
            Copy::begin_for(&folder, identity, contents.current_term, contents.last_index - base)?;
        let begin_snapshot =
            |SnapshotHead { last_included, configuration, bytes }: &SnapshotHead| {
                check_room(&folder, *bytes)?;
                let meta = SnapshotMeta {
                    last_included: *last_included,
                    configuration: (**configuration).into(),
                };
                Ok::<_, Error>(copy.snapshot(meta)?)
            };
        let snapshot = contents.snapshot.as_ref().map(begin_snapshot).transpose()?;
        Ok(Box::new(Folder { snapshot, copy }))
    }

    fn discard(&self) -> Result<(), Error> {
        if self.0.exists() { Ok(fs::remove_dir_all(self.0)?) } else { Ok(()) }
    }
}

struct Folder {
    /// `None` once it is complete.
    snapshot: Option<Box<dyn SnapshotWriter>>,
    copy: Copy,
}

impl Folder {
    fn keep_snapshot(&mut self) -> Result<(), Error> {
        Ok(self.snapshot.take().map_or(Ok(()), |writer| self.copy.keep(writer))?)
    }
}

impl GroupWriter for Folder {
    fn add_to_snapshot(&mut self, bytes: &[u8]) -> Result<(), Error> {
        Ok(self.snapshot.as_mut().expect("the contents have a snapshot").write(bytes)?)
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), Error> {
        self.keep_snapshot()?;
        Ok(self.copy.append(entries)?)
    }

    fn finish(mut self: Box<Self>) -> Result<(), Error> {
        self.keep_snapshot()
    }
}

/// Fails early if the file system has no room for `needed` bytes.
fn check_room(dir: &Path, needed: u64) -> Result<(), Error> {
    // If the file system reports no size, just try.
    let Ok(system) = rustix::fs::statvfs(dir) else { return Ok(()) };
    let free = system.f_bavail.saturating_mul(system.f_frsize);
    if free < needed && system.f_blocks > 0 {
        return Err(Error::Failed(format!(
            "no room for it beside {}: {free} bytes are free, and the snapshot has {needed}",
            dir.display()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_does_not_begin_without_enough_disk_space() {
        let dir = tempfile::tempdir().unwrap();
        check_room(dir.path(), 1).unwrap();
        let error = check_room(dir.path(), u64::MAX).unwrap_err().to_string();
        assert!(error.contains("no room for it"), "{error}");
    }
}
