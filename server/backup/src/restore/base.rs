//! The *base* from which a restore starts before it replays the archive. A base is a backup or a node's data directory,
//! and provides a snapshot and a log for each group.

use std::cmp::{Ordering, Reverse};
use std::path::PathBuf;

use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, group_dirs};
use oarlock_storage::inspect::{History, Scratch};

use super::until::Moment;
use crate::bucket::download::StoredBackup;
use crate::bucket::layout::ClusterFolder;
use crate::error::Error;
use crate::incomplete::bytes_in;
use crate::target::folder_of;

/// The kind of a [`Base`]. Bases are tried in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A backup with a known start time. It contains every write that was acknowledged before that time.
    Dated(Reverse<Moment>),
    /// A directory that `oarlock backup` has made.
    Hand,
    /// A node's data directory, which may have lagged behind the cluster.
    Node,
}

#[derive(Clone, Debug)]
pub(super) struct Base {
    pub(super) origin: Origin,
    /// The directory, or the address in a bucket.
    pub(super) path: PathBuf,
    stored: Option<StoredBackup>,
}

impl Base {
    pub(super) fn on_disk(origin: Origin, path: PathBuf) -> Self {
        Self { origin, path, stored: None }
    }

    pub(super) fn in_bucket(backup: StoredBackup) -> Self {
        let origin = Origin::Dated(Reverse(Moment::from_seconds(backup.began)));
        Self { origin, path: backup.address.clone(), stored: Some(backup) }
    }

    pub(super) fn is_in_bucket(&self) -> bool {
        self.stored.is_some()
    }

    /// Whether this backup is in the bucket folder `cluster`, and its manifest says that the log of `group` is archived
    /// there too.
    pub(super) fn promises_log(&self, cluster: &ClusterFolder, group: GroupId) -> bool {
        let manifest = self.stored.as_ref().and_then(|stored| stored.manifest.as_ref().ok());
        manifest.is_some_and(|it| it.has_archive && it.groups.contains_key(&group.0))
            && self.path.starts_with(cluster.backups().to_string())
    }

    /// Whether this backup was added to a bucket whose owner could not be determined.
    pub(super) fn may_be_foreign(&self) -> bool {
        let manifest = self.stored.as_ref().and_then(|stored| stored.manifest.as_ref().ok());
        manifest.is_some_and(|it| it.may_be_foreign)
    }

    pub(super) fn began(&self) -> Option<Moment> {
        if let Origin::Dated(Reverse(moment)) = self.origin { Some(moment) } else { None }
    }

    /// Whether running nodes have removed it since it was found.
    pub(super) fn is_gone(&self) -> bool {
        self.stored.as_ref().map_or_else(|| !self.path.exists(), StoredBackup::is_gone)
    }

    /// The groups other than group 1.
    pub(super) fn further_groups(&self) -> Vec<GroupId> {
        let Some(stored) = &self.stored else {
            return group_dirs(&self.path).into_keys().collect();
        };
        let groups = stored.manifest.iter().flat_map(|it| it.groups.keys().copied().map(GroupId));
        groups.filter(|group| *group != FIRST).collect()
    }

    pub(super) fn bytes(&self) -> u64 {
        match &self.stored {
            Some(stored) => stored.manifest.as_ref().map_or(0, |manifest| manifest.bytes()),
            None => bytes_in(&self.path),
        }
    }

    /// Reads `group`, starting from its newest snapshot whose index is at most `index_max`. Returns `None` if the base
    /// has no such snapshot, or lacks the group.
    pub(super) fn read(
        &self,
        group: GroupId,
        index_max: u64,
        scratch: &Scratch,
        tell: &dyn Fn(&str),
    ) -> Result<Option<History>, Error> {
        if let Some(stored) = &self.stored {
            let copy = stored.copy_of(group)?.filter(|copy| copy.base_index() <= index_max);
            return copy.map(|copy| stored.read(copy, scratch, tell)).transpose();
        }
        let folder = folder_of(group, &self.path);
        if !folder.is_dir() {
            return Ok(None);
        }
        tell(&format!("reading {}", folder.display()));
        Ok(History::read(&folder, index_max)?)
    }
}

impl Ord for Base {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.origin, &self.path).cmp(&(other.origin, &other.path))
    }
}

impl PartialOrd for Base {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Base {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Base {}
