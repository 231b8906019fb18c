//! The directory of scheduled backups. It may hold other things, also backups of other clusters.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use oarlock_storage::{DiskPersister, Identity};

use super::mounts;
use crate::backup::archive::names::cluster_of;
use crate::backup::error::Error;
use crate::backup::incomplete::{self, SUFFIX, bytes_in};
use crate::backup::names::{Origin, name_of, time_of};
use crate::backup::readers::Readers;
use crate::backup::target::NO_NODE;

/// The name of an empty marker file in the backup directory. It records that the cluster has backups on other machines,
/// which keeps an empty node from bootstrapping a new cluster. The marker is needed only if archiving is off, because
/// an archive folder serves the same purpose.
const TRACE: &str = ".backups-elsewhere";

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
            // The next check tries again.
            _ = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
            self.admit_readers_to(&path);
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
            name == TRACE || time_of(name).is_some() || cluster_of(Path::new(name)).is_some()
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

    /// The mount point of the directory, if its disk or its share is not mounted.
    pub(super) fn missing_mount(&self) -> Option<PathBuf> {
        mounts::missing_above(&self.dir)
    }

    /// The space that the archive must leave free for the next backup, and for the node if its data is on the same
    /// disk.
    pub(super) fn reserve_bytes(&self, data: &Path, times_larger: u64) -> u64 {
        times_larger * bytes_in(data) * if self.is_beside(data) { 3 } else { 1 }
    }

    /// Of the backups up to the time `newest`, removes all but the latest `keep`.
    pub(super) fn remove_old(&self, newest: u64, keep: usize) -> Result<(), Error> {
        for time in self.times(newest).skip(keep) {
            // Rename first, so that a partly deleted backup never has the name of a complete one.
            let path = self.path_at(time);
            let doomed = PathBuf::from(format!("{}{SUFFIX}", path.display()));
            let removed = fs::rename(&path, &doomed).and_then(|()| fs::remove_dir_all(&doomed));
            removed.map_err(|reason| {
                Error::io(format!("cannot remove the old backup {}", path.display()), reason)
            })?;
            log::info!("removed the old backup {}", path.display());
        }
        Ok(())
    }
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
