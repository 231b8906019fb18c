//! Finds the backups, the archives and the directories of nodes among the paths that an operator names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, group_dirs};
use oarlock_storage::DiskPersister;

use super::until::{Moment, Until};
use crate::backup::archive::names::{self, archive_of, cluster_of, paths_in};
use crate::backup::error::Error;
use crate::backup::incomplete::SUFFIX;
use crate::backup::schedule::directory::time_of;
use crate::backup::source::NO_NODE;

/// Where a [`Base`] is from. Bases are tried in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// It has every write that was answered before this moment.
    Schedule(Reverse<Moment>),
    Hand,
    /// It may have lagged.
    Node,
}

/// A directory with a snapshot and a log for each of its groups.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Base {
    pub(super) origin: Origin,
    pub(super) path: PathBuf,
}

impl Base {
    pub(super) fn began(&self) -> Option<Moment> {
        if let Origin::Schedule(Reverse(moment)) = self.origin { Some(moment) } else { None }
    }
}

/// All that is there of one cluster.
#[derive(Debug, Default)]
pub struct Sources {
    pub cluster_id: u64,
    pub(super) bases: BTreeSet<Base>,
    pub(super) archives: BTreeSet<PathBuf>,
}

impl Sources {
    /// What `paths` have of each cluster. The cluster with the newest scheduled backup is the last.
    pub fn of_all_clusters(paths: &[PathBuf]) -> Result<Vec<Self>, Error> {
        let mut clusters = BTreeMap::new();
        let mut unreadable = Vec::new();
        for path in paths {
            path.read_dir()
                .map_err(|reason| Error::io(format!("cannot read {}", path.display()), reason))?;
            let mut is_of_use = add(&mut clusters, path, true)?;
            if !is_of_use {
                for inner in paths_in(path)?
                    .iter()
                    .filter(|it| it.is_dir() && !it.to_string_lossy().ends_with(SUFFIX))
                {
                    is_of_use |= match add(&mut clusters, inner, false) {
                        // Other things may lie beside the backups, such as `lost+found`.
                        Err(_) => {
                            unreadable.extend(scheduled_at(inner).map(|began| Base {
                                origin: Origin::Schedule(Reverse(began)),
                                path: inner.clone(),
                            }));
                            false
                        }
                        Ok(is_added) => is_added,
                    };
                }
            }
            if !is_of_use {
                return Err(Error::Failed(format!(
                    "{} has no backup that can be read; name the nodes' --backup-dir, one backup, or the directory of a stopped node",
                    path.display()
                )));
            }
        }

        let mut clusters: Vec<Self> = clusters.into_values().collect();
        clusters.sort_by_key(Self::newest);
        // Each use of such a backup then names its defect.
        if let Some(newest) = clusters.last_mut() {
            newest.bases.extend(unreadable);
        }
        Ok(clusters)
    }

    /// The sources for a restore. If the first of `paths` is a single backup or node, it chooses the cluster.
    pub fn choose(paths: &[PathBuf], cluster_id: Option<u64>, until: Until) -> Result<Self, Error> {
        let mut clusters = Self::of_all_clusters(paths)?;
        let ids: Vec<_> = clusters.iter().map(|it| it.cluster_id.to_string()).collect();
        let single = DiskPersister::read_identity(&paths[0])?;
        if let Some(id) = cluster_id.or(single.map(|it| it.cluster_id)) {
            clusters.retain(|it| it.cluster_id == id);
        }
        let Ok([mut chosen]) = <[Self; 1]>::try_from(clusters) else {
            return Err(Error::Failed(format!(
                "there is data of the clusters {}; name one with --cluster-id. `oarlock backup list` shows their times",
                ids.join(", ")
            )));
        };

        if single.is_some_and(|it| it.node_id == NO_NODE) && until != Until::Latest {
            let beside =
                paths[0].canonicalize()?.parent().map(|dir| archive_of(dir, chosen.cluster_id));
            chosen.archives.extend(beside.filter(|it| it.is_dir()));
        }

        let backups: Vec<_> = chosen.bases.iter().filter(|it| it.origin != Origin::Node).collect();
        if until == Until::Latest
            && !chosen.has_archive()
            && backups.len() > 1
            && backups.iter().any(|it| it.origin == Origin::Hand)
        {
            return Err(Error::Failed("there are several backups, not all with a time; name one. `oarlock backup list` shows them".to_owned()));
        }
        Ok(chosen)
    }

    /// The backup, archive or node's directory in which `path` would lie, if any.
    pub fn around(&self, path: &Path) -> Option<&PathBuf> {
        let place =
            std::path::absolute(path).ok()?.ancestors().find_map(|it| it.canonicalize().ok())?;
        let mut all = self.bases.iter().map(|base| &base.path).chain(&self.archives);
        all.find(|it| it.canonicalize().is_ok_and(|it| place.starts_with(it)))
    }

    /// The same sources with the backups that are there now, if running nodes have removed the newest of these.
    pub(super) fn renewed(&self) -> Option<Self> {
        let removed = self.bases.first().filter(|newest| !newest.path.exists())?;
        let clusters = Self::of_all_clusters(&[removed.path.parent()?.to_owned()]).ok()?;
        let mut renewed = clusters.into_iter().find(|it| it.cluster_id == self.cluster_id)?;
        renewed.bases.extend(self.bases.iter().filter(|it| it.path.exists()).cloned());
        renewed.archives.clone_from(&self.archives);
        Some(renewed)
    }

    /// When the newest scheduled backup began.
    pub fn newest(&self) -> Option<Moment> {
        self.bases.iter().find_map(Base::began)
    }

    /// The folders of `group` in the archives.
    pub(super) fn folders(&self, group: GroupId) -> Vec<PathBuf> {
        self.archives.iter().map(|archive| names::folder_of(archive, group.0)).collect()
    }

    pub fn has_archive(&self) -> bool {
        !self.archives.is_empty()
    }

    /// All groups of which there is anything.
    pub fn groups(&self) -> Result<BTreeSet<GroupId>, Error> {
        let mut groups = BTreeSet::from([FIRST]);
        groups.extend(self.bases.iter().flat_map(|base| group_dirs(&base.path).into_keys()));
        for archive in &self.archives {
            groups.extend(names::groups_in(archive)?.into_iter().map(GroupId));
        }
        Ok(groups)
    }
}

/// Adds `path` to its cluster, and returns whether it is of one. The directory of a node counts only if it `is_named`.
fn add(clusters: &mut BTreeMap<u64, Sources>, path: &Path, is_named: bool) -> Result<bool, Error> {
    let new = |cluster_id: &u64| Sources { cluster_id: *cluster_id, ..Sources::default() };
    if let Some(cluster_id) = cluster_of(path) {
        clusters.entry(cluster_id).or_insert_with_key(new).archives.insert(path.to_owned());
        return Ok(true);
    }

    let identity = DiskPersister::read_identity(path)?;
    let Some(identity) = identity.filter(|it| is_named || it.node_id == NO_NODE) else {
        return Ok(false);
    };
    let place = path.canonicalize()?;
    if place.parent().is_some_and(|whole| group_dirs(whole).values().any(|it| *it == place)) {
        return Err(Error::Failed(format!(
            "{} has only one group of several; name the directory above it",
            path.display()
        )));
    }
    let origin = match scheduled_at(path) {
        _ if identity.node_id != NO_NODE => Origin::Node,
        Some(began) => Origin::Schedule(Reverse(began)),
        None => Origin::Hand,
    };
    clusters
        .entry(identity.cluster_id)
        .or_insert_with_key(new)
        .bases
        .insert(Base { origin, path: path.to_owned() });
    Ok(true)
}

fn scheduled_at(path: &Path) -> Option<Moment> {
    time_of(path.file_name()?.to_str()?).map(Moment::of_seconds)
}
