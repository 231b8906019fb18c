//! The directory of scheduled backups. It may hold other things, also backups of other clusters.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use oarlock_storage::{DiskPersister, Identity};

use crate::archive::names::{archive_of, cluster_of, paths_in};
use crate::archive::pruner::Room;
use crate::error::Error;
use crate::incomplete::{self, SUFFIX, bytes_in};
use crate::names::{Origin, name_of, time_of};
use crate::ownership::foreign_history;
use crate::readers::Readers;
use crate::target::NO_NODE;

/// The name of an empty marker file in the backup directory. It records that the cluster has backups on other machines,
/// which keeps an empty node from bootstrapping a new cluster. The marker is needed only if archiving is off, because
/// an archive folder serves the same purpose.
const TRACE: &str = ".backups-elsewhere";

/// The prefix of the empty marker file `.owner-CLUSTER-BOOTSTRAP`. It records the bootstrap number of the cluster to
/// which the backups and the archive with that cluster id belong. The number is in the name, so that it can never be
/// read half-written. The marker is in the archive folder, so that it is copied and moved with the archive. Without an
/// archive, it is beside the backups.
const OWNER: &str = ".owner-";

pub(super) struct BackupDirectory {
    pub(super) dir: PathBuf,
    pub(super) cluster_id: u64,
}

impl BackupDirectory {
    /// The path of a backup that began at this Unix time.
    pub(super) fn path_at(&self, seconds: u64) -> PathBuf {
        self.dir.join(name_of(Origin::Schedule, seconds))
    }

    /// The times of this cluster's scheduled backups up to `latest`, the newest first.
    pub(super) fn times(&self, latest: u64) -> impl Iterator<Item = u64> {
        let mut times: Vec<_> = names_in(&self.dir).filter_map(|name| time_of(&name)).collect();
        times.sort_unstable();
        let ours = Some(Identity { cluster_id: self.cluster_id, node_id: NO_NODE });
        times.into_iter().rev().filter(move |&time| {
            time <= latest
                && DiskPersister::read_identity(&self.path_at(time)).is_ok_and(|it| it == ours)
        })
    }

    /// Checks that the backups and the archive with this cluster's id belong to the cluster with this `bootstrap`
    /// number, and records that if they have no owner yet. Returns `false` if the number is not known yet.
    ///
    /// The result must not be cached, because a disk can be mounted on the directory at any time.
    pub(super) fn claim(&self, bootstrap: Option<u64>) -> Result<bool, Error> {
        let Some(bootstrap) = bootstrap else { return Ok(false) };
        let prefix = format!("{OWNER}{}-", self.cluster_id);
        let own_name = format!("{prefix}{bootstrap}");
        let archive = Some(self.archive()).filter(|archive| archive.is_dir());
        let mut paths: Vec<_> = names_in(&self.dir).map(|name| self.dir.join(name)).collect();
        if let Some(archive) = &archive {
            let unreadable =
                |reason| Error::io(format!("cannot read {}", archive.display()), reason);
            paths.extend(paths_in(archive).map_err(unreadable)?);
        }
        let is_marker = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix))
        };
        let (own, others): (Vec<_>, Vec<_>) =
            paths.into_iter().filter(is_marker).partition(|path| path.ends_with(&own_name));
        // A second marker means that another cluster's history was copied here, so the own marker alone is not enough.
        if others.is_empty() && !own.is_empty() {
            return Ok(true);
        }

        // What cannot be read counts as history, so that an I/O error never removes a marker.
        let has_history =
            self.archive().try_exists().unwrap_or(true) || !self.possible_times().is_empty();
        if !has_history {
            // The operator has deleted the history that these markers protected.
            others.iter().try_for_each(fs::remove_file).or_else(ignore_not_found)?;
        } else if others.is_empty() {
            self.create_marker(&archive.as_ref().unwrap_or(&self.dir).join(own_name));
        } else {
            return Err(foreign_history(&self.dir.display(), self.cluster_id));
        }
        Ok(true)
    }

    fn archive(&self) -> PathBuf {
        archive_of(&self.dir, self.cluster_id)
    }

    /// Creates an empty file. A failure is ignored, because the next check tries again.
    fn create_marker(&self, path: &Path) {
        if fs::File::options().write(true).create_new(true).mode(0o600).open(path).is_ok() {
            self.admit_readers_to(path);
        }
    }

    /// The times of the scheduled backups that are not known to be of another cluster.
    pub(super) fn possible_times(&self) -> BTreeSet<u64> {
        let may_be_ours = |time: &u64| {
            DiskPersister::read_identity(&self.path_at(*time))
                .map_or(true, |it| it.is_some_and(|it| it.cluster_id == self.cluster_id))
        };
        names_in(&self.dir).filter_map(|name| time_of(&name)).filter(may_be_ours).collect()
    }

    /// Creates the marker file that records that the cluster has backups, unless this directory contains a backup.
    pub(super) fn leave_trace(&self) {
        let path = self.dir.join(TRACE);
        if !path.exists() && newest_in(&self.dir).is_none() {
            self.create_marker(&path);
        }
    }

    /// Grants the directory's group read access to `path`, if it may read the directory. A failure is only logged: the
    /// backup is still valid.
    pub(super) fn admit_readers_to(&self, path: &Path) {
        if let Some(Err(warning)) = Readers::of(&self.dir).map(|readers| readers.admit(path)) {
            log::warn!("{warning}");
        }
    }

    /// Grants `readers` access to everything that nodes have written here, including the nodes of an earlier cluster.
    pub(super) fn admit_to_all(&self, readers: Readers) {
        let dir = self.dir.display();
        log::info!("the group {} may read {dir}, and so the backups in it", readers.group);

        let is_of_a_node = |name: &String| {
            name == TRACE
                || name.starts_with(OWNER)
                || time_of(name).is_some()
                || cluster_of(Path::new(name)).is_some()
        };
        let paths = names_in(&self.dir).filter(is_of_a_node).map(|name| self.dir.join(name));
        let warnings: Vec<_> = paths.filter_map(|path| readers.admit(&path).err()).collect();
        if let Some(warning) = warnings.first() {
            log::warn!("{warning}");
        }
    }

    /// Prepares for a new backup. Removes the incomplete backups that killed nodes have left behind. Fails if the
    /// backup could fill the disk that holds the node's data directory, `data`.
    ///
    /// A backup contains all groups, but this node may host only some of them. `times_larger` estimates the ratio
    /// between the size of all groups and the size of `data`.
    pub(super) fn prepare(&self, data: &Path, times_larger: u64) -> Result<(), Error> {
        let dir = self.dir.display();
        // The directory is not created here, because that could hide the fact that its disk is not mounted.
        let own = self.dir.metadata().map_err(|reason| {
            Error::io(format!("cannot use {dir}; create it, or mount its disk"), reason)
        })?;
        for name in
            names_in(&self.dir).filter(|name| name.strip_suffix(SUFFIX).and_then(time_of).is_some())
        {
            _ = incomplete::remove_if_abandoned(&self.dir.join(name));
        }

        if own.dev() == data.metadata()?.dev()
            && let Ok(system) = rustix::fs::statvfs(data)
        {
            let free = system.f_bavail.saturating_mul(system.f_frsize);
            let needed = 2 * times_larger * bytes_in(data);
            if free < needed && system.f_blocks > 0 {
                return Err(Error::Failed(format!(
                    "{dir} is on the disk of the node's data, where {} MiB are free; a backup begins there only with {} MiB",
                    free >> 20,
                    needed >> 20
                )));
            }
        }
        Ok(())
    }

    /// Whether the directory is on the same disk as `data`.
    pub(super) fn is_beside(&self, data: &Path) -> bool {
        let [own, of_data] = [&*self.dir, data].map(|path| path.metadata().map(|it| it.dev()).ok());
        own == of_data
    }

    /// The space that the archive must leave free for the next backup, and for the node if its data is on the same
    /// disk.
    pub(super) fn reserve_bytes(&self, data: &Path, times_larger: u64) -> u64 {
        times_larger * bytes_in(data) * if self.is_beside(data) { 3 } else { 1 }
    }

    /// Of the backups up to the time `newest`, removes all but the latest `keep`.
    pub(super) fn remove_old(&self, newest: u64, keep: usize) -> Result<(), Error> {
        for time in self.times(newest).skip(keep) {
            self.remove(time)?;
            log::info!("removed the old backup {}", self.path_at(time).display());
        }
        Ok(())
    }

    /// Removes the oldest backups until the disk has `reserve_bytes` free, but never the newest one up to the time
    /// `latest`. Returns the size of the remaining backups that a later call could remove.
    pub(super) fn give_way(&self, latest: u64, reserve_bytes: u64) -> Result<u64, Error> {
        let mut old: Vec<u64> = self.times(latest).skip(1).collect();
        let archive = self.archive();
        while let Some(time) = old.pop_if(|_| Room::at(&archive, reserve_bytes) == Room::None) {
            self.remove(time)?;
            log::warn!(
                "removed the old backup {} early, because the node's data needs the disk space; enlarge the disk, \
                 or move --backup-dir to another one",
                self.path_at(time).display()
            );
        }
        Ok(old.iter().map(|time| bytes_in(&self.path_at(*time))).sum())
    }

    fn remove(&self, time: u64) -> Result<(), Error> {
        // Rename first, so that a partly deleted backup never has the name of a complete one.
        let path = self.path_at(time);
        let doomed = PathBuf::from(format!("{}{SUFFIX}", path.display()));
        let removed = fs::rename(&path, &doomed).and_then(|()| fs::remove_dir_all(&doomed));
        removed.or_else(ignore_not_found).map_err(|reason| {
            Error::io(format!("cannot remove the old backup {}", path.display()), reason)
        })
    }
}

/// In a shared directory, another node may have removed the same file first.
fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// Looks in `dir` for evidence that a cluster has made backups: an archive folder or a [`TRACE`] file. Every node
/// leaves one of the two, even if the backups themselves are on another machine.
pub(super) fn trace_in(dir: &Path) -> Option<PathBuf> {
    names_in(dir)
        .map(|name| dir.join(name))
        .find(|path| path.ends_with(TRACE) || cluster_of(path).is_some())
}

/// The newest scheduled backup in `dir`, of any cluster.
pub(super) fn newest_in(dir: &Path) -> Option<PathBuf> {
    let paths = names_in(dir).filter(|name| time_of(name).is_some()).map(|name| dir.join(name));
    paths.filter(|path| !matches!(DiskPersister::read_identity(path), Ok(None))).max()
}

fn names_in(dir: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

#[cfg(test)]
mod tests {
    use oarlock_storage::DiskOptions;

    use super::*;

    fn add_backup(directory: &BackupDirectory, time: u64) {
        let identity = Identity { cluster_id: directory.cluster_id, node_id: NO_NODE };
        let options = DiskOptions {
            cluster_id: Some(identity.cluster_id),
            segment_bytes: 1 << 20,
            ..DiskOptions::new(identity.node_id)
        };
        drop(DiskPersister::open(&directory.path_at(time), options).unwrap());
    }

    #[test]
    fn a_cluster_with_the_same_id_cannot_claim_a_history_until_that_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let directory = BackupDirectory { dir: dir.path().to_owned(), cluster_id: 7 };
        fs::create_dir(directory.archive()).unwrap();
        assert!(!directory.claim(None).unwrap());
        assert!(directory.claim(Some(1)).unwrap());

        let error = directory.claim(Some(2)).unwrap_err().to_string();
        assert!(error.contains("a different cluster with the same id 7"), "{error}");
        assert!(directory.claim(Some(1)).unwrap());

        fs::remove_dir_all(directory.archive()).unwrap();
        assert!(directory.claim(Some(2)).unwrap());
        fs::create_dir(directory.archive()).unwrap();
        assert!(directory.claim(Some(2)).unwrap());
        assert!(directory.claim(Some(1)).is_err());
    }

    #[test]
    fn the_owner_marker_of_release_0_5_0_is_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let directory = BackupDirectory { dir: dir.path().to_owned(), cluster_id: 17 };
        add_backup(&directory, 100);
        fs::write(dir.path().join(".owner-17-4200"), "").unwrap();
        assert!(directory.claim(Some(4201)).is_err());
        assert!(directory.claim(Some(4200)).unwrap());
    }

    #[test]
    fn backups_without_an_archive_are_protected_too() {
        let dir = tempfile::tempdir().unwrap();
        let directory = BackupDirectory { dir: dir.path().to_owned(), cluster_id: 7 };
        add_backup(&directory, 100);
        assert!(directory.claim(Some(1)).unwrap());
        assert!(directory.claim(Some(2)).is_err());

        fs::create_dir(directory.archive()).unwrap();
        assert!(directory.claim(Some(2)).is_err());
    }

    #[test]
    fn a_history_that_is_copied_into_a_claimed_directory_is_protected_by_its_marker() {
        let dir = tempfile::tempdir().unwrap();
        let directory = BackupDirectory { dir: dir.path().to_owned(), cluster_id: 7 };
        fs::create_dir(directory.archive()).unwrap();
        assert!(directory.claim(Some(2)).unwrap());

        let copied = directory.archive().join(".owner-7-1");
        fs::write(&copied, "").unwrap();
        assert!(directory.claim(Some(2)).is_err());
        fs::remove_file(copied).unwrap();
        assert!(directory.claim(Some(2)).unwrap());
    }

    #[test]
    fn all_backups_except_the_newest_are_removed_when_the_data_needs_their_space() {
        let dir = tempfile::tempdir().unwrap();
        let directory = BackupDirectory { dir: dir.path().to_owned(), cluster_id: 7 };
        for time in [100, 200, 300] {
            add_backup(&directory, time);
        }
        assert_eq!(directory.times(1000).count(), 3);

        assert_eq!(directory.give_way(1000, u64::MAX).unwrap(), 0);
        assert_eq!(directory.times(1000).collect::<Vec<_>>(), [300]);
    }
}
