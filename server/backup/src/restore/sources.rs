//! Finds the backups, the archives and the directories of nodes among the paths that an operator names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use oarlock_bucket::{Bucket, Options};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, group_dirs};
use oarlock_storage::DiskPersister;

use super::base::{Base, Origin};
use super::until::{Moment, Until};
use crate::archive::chain::Folders;
use crate::archive::names::{self, archive_of, cluster_of, paths_in};
use crate::bucket::download::{StoredBackup, clusters_at};
use crate::bucket::layout::{ClusterFolder, refuse_copy_of_bucket};
use crate::bucket::{Marker, head, log_objects, parallel};
use crate::error::Error;
use crate::incomplete::{SUFFIX, bytes_in};
use crate::names::time_of;
use crate::target::NO_NODE;

/// All restore sources that were found for one cluster.
#[derive(Debug, Default)]
pub struct Sources {
    pub cluster_id: u64,
    /// The other clusters that [`choose`](Self::choose) has found in the same places.
    pub neighbours: BTreeSet<u64>,
    /// The result of [`newest`](Self::newest) for each cluster that [`choose`](Self::choose) has found.
    newest_by_cluster: BTreeMap<u64, Moment>,
    pub(super) bases: BTreeSet<Base>,
    archives: BTreeSet<PathBuf>,
    /// The buckets that have a log, each with its groups.
    logs: Vec<(ClusterFolder, Vec<u64>)>,
    /// The buckets that are expected to have a log, including those that have lost all of it.
    buckets: Vec<ClusterFolder>,
    /// The buckets that were named as a whole, as opposed to a single backup in them.
    listed_buckets: Vec<ClusterFolder>,
}

impl Sources {
    pub(super) fn of(base: Base) -> Self {
        Self { bases: [base].into(), ..Self::default() }
    }

    /// Finds the sources in `paths`, grouped by cluster. The cluster with the newest scheduled backup comes last.
    pub fn for_all_clusters(paths: &[PathBuf], options: &Options) -> Result<Vec<Self>, Error> {
        let mut clusters = BTreeMap::new();
        let mut unreadable = Vec::new();
        for path in paths {
            if Bucket::is_address(path) {
                add_bucket(&mut clusters, &Bucket::open(path, options)?)?;
                continue;
            }
            refuse_copy_of_bucket(path)?;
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
                            unreadable.extend(scheduled_at(inner).map(|began| {
                                Base::on_disk(Origin::Dated(Reverse(began)), inner.clone())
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
        // Unreadable backups are kept in the list, so that every attempt to use one reports its defect.
        if let Some(newest) = clusters.last_mut() {
            newest.bases.extend(unreadable);
        }
        Ok(clusters)
    }

    /// Selects the sources for a restore. If the first of `paths` is a single backup or a node's directory, it
    /// determines the cluster.
    pub fn choose(
        paths: &[PathBuf],
        options: &Options,
        cluster_id: Option<u64>,
        until: Until,
    ) -> Result<Self, Error> {
        let mut clusters = Self::for_all_clusters(paths, options)?;
        let ids: Vec<_> = clusters.iter().map(|it| it.cluster_id).collect();
        let newest_by_cluster =
            clusters.iter().filter_map(|it| Some((it.cluster_id, it.newest()?))).collect();
        let bucket =
            Bucket::is_address(&paths[0]).then(|| Bucket::open(&paths[0], options)).transpose()?;
        let single = if bucket.is_some() { None } else { DiskPersister::read_identity(&paths[0])? };
        let from_stored = bucket
            .as_ref()
            .and_then(ClusterFolder::from_backup_address)
            .map(|(cluster, _)| cluster);
        let from_single =
            single.map(|it| it.cluster_id).or(from_stored.as_ref().map(|it| it.cluster_id));
        if let Some(id) = cluster_id.or(from_single) {
            clusters.retain(|it| it.cluster_id == id);
        }
        let Ok([mut chosen]) = <[Self; 1]>::try_from(clusters) else {
            return Err(Error::Failed(format!(
                "found data of several clusters ({}); choose one with --cluster-id. `oarlock backup list` shows \
                 their times",
                ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
            )));
        };

        chosen.neighbours = ids.into_iter().filter(|id| *id != chosen.cluster_id).collect();
        chosen.newest_by_cluster = newest_by_cluster;

        if single.is_some_and(|it| it.node_id == NO_NODE) && until != Until::Latest {
            let beside =
                paths[0].canonicalize()?.parent().map(|dir| archive_of(dir, chosen.cluster_id));
            chosen.archives.extend(beside.filter(|it| it.is_dir()));
        }

        if let Some(cluster) =
            from_stored.filter(|it| it.cluster_id == chosen.cluster_id && until != Until::Latest)
        {
            chosen.add_log(cluster)?;
        }

        let backups: Vec<_> = chosen.bases.iter().filter(|it| it.origin != Origin::Node).collect();
        if until == Until::Latest
            && !chosen.has_archive()
            && backups.len() > 1
            && backups.iter().any(|it| it.origin == Origin::Hand)
        {
            return Err(Error::Failed(
                "there are several backups, and not all have a timestamp; specify one. `oarlock \
                 backup list` shows them"
                    .to_owned(),
            ));
        }
        Ok(chosen)
    }

    /// The backup, archive or node directory that would contain `path`, if any.
    pub fn around(&self, path: &Path) -> Option<&PathBuf> {
        let place =
            std::path::absolute(path).ok()?.ancestors().find_map(|it| it.canonicalize().ok())?;
        let mut all = self.bases.iter().map(|base| &base.path).chain(&self.archives);
        all.find(|it| it.canonicalize().is_ok_and(|it| place.starts_with(it)))
    }

    /// If running nodes have deleted the newest backup since it was found, returns these sources with the backups that
    /// exist now.
    pub(super) fn renewed(&self) -> Option<Self> {
        let removed = self.bases.first().filter(|newest| newest.is_gone())?;
        let clusters = Self::for_all_clusters(
            &[removed.path.parent().filter(|it| it.is_dir())?.to_owned()],
            &Options::default(),
        )
        .ok()?;
        let mut renewed = clusters.into_iter().find(|it| it.cluster_id == self.cluster_id)?;
        renewed.bases.extend(self.bases.iter().filter(|it| !it.is_gone()).cloned());
        renewed.archives.clone_from(&self.archives);
        renewed.logs.clone_from(&self.logs);
        renewed.buckets.clone_from(&self.buckets);
        renewed.listed_buckets.clone_from(&self.listed_buckets);
        Some(renewed)
    }

    /// When the newest scheduled backup began.
    pub fn newest(&self) -> Option<Moment> {
        self.bases.iter().find_map(Base::began)
    }

    /// Names this cluster or one of its `neighbours` in a message, with the time of its newest backup if that is known.
    pub fn describe_cluster(&self, id: u64) -> String {
        match self.newest_by_cluster.get(&id) {
            Some(time) => format!("cluster {id} (newest backup: {time})"),
            None => format!("cluster {id}"),
        }
    }

    /// The folders of `group` in the archives.
    pub(super) fn folders(&self, group: GroupId) -> Folders {
        Folders {
            on_disks: self
                .archives
                .iter()
                .map(|archive| names::folder_of(archive, group.0))
                .collect(),
            in_buckets: self.logs.iter().map(|(cluster, _)| cluster.log_of(group.0)).collect(),
        }
    }

    /// The cluster's promotion marker in each bucket to which it archives its log.
    pub fn promotion_markers(&self) -> Vec<Marker> {
        self.buckets.iter().cloned().map(Marker).collect()
    }

    pub fn has_archive(&self) -> bool {
        !self.archives.is_empty() || !self.logs.is_empty()
    }

    /// Whether any bucket is expected to have a log, even if it has lost all of it.
    pub(super) fn has_bucket(&self) -> bool {
        !self.buckets.is_empty()
    }

    /// Whether the archived log may come from only one node, which may have lagged. A bucket has the log of all nodes.
    pub(super) fn has_archive_of_one_node(&self) -> bool {
        !self.archives.is_empty() && self.logs.is_empty()
    }

    /// `None` if there is no archive.
    pub(super) fn archive_bytes(&self) -> Option<u64> {
        let logs = self
            .logs
            .iter()
            .flat_map(|(cluster, groups)| groups.iter().map(|group| cluster.log_of(*group)));
        let in_buckets = logs.map(|log| log_objects::bytes_in(&log));
        self.archives.iter().map(|it| bytes_in(it)).chain(in_buckets).reduce(|sum, more| sum + more)
    }

    /// Fails if a bucket may have lost its newest backup, or log entries beyond the index that a group has `reached`.
    pub(super) fn check_heads(
        &self,
        reached: impl IntoIterator<Item = (GroupId, u64)>,
    ) -> Result<(), Error> {
        let check = |(group, index): (GroupId, u64)| {
            self.buckets.iter().try_for_each(|cluster| {
                let was_read = index > 0 && self.is_one_log_the_only_source_of(group);
                let is_known = was_read
                    || self.has_listed_log(cluster, group)
                    || self.promises_log(cluster, group);
                head::check_log(cluster, group.0, index, is_known)
            })
        };
        let backup_checks = self.listed_buckets.iter().map(head::check_backups);
        let errors = backup_checks.chain(parallel::map(reached, check)).filter_map(Result::err);
        let errors: Vec<_> = errors.map(|error| error.to_string()).collect();
        if errors.is_empty() { Ok(()) } else { Err(Error::Failed(errors.join("; "))) }
    }

    fn has_listed_log(&self, cluster: &ClusterFolder, group: GroupId) -> bool {
        let address = |cluster: &ClusterFolder| cluster.log_of(group.0).to_string();
        self.logs
            .iter()
            .any(|(it, groups)| groups.contains(&group.0) && address(it) == address(cluster))
    }

    fn promises_log(&self, cluster: &ClusterFolder, group: GroupId) -> bool {
        self.bases.iter().any(|base| base.promises_log(cluster, group))
    }

    /// Whether `group` is in none of the backups, and a single bucket is the only archive. That happens for a group
    /// that was added after the backups.
    fn is_one_log_the_only_source_of(&self, group: GroupId) -> bool {
        let mut backed_up = self.bases.iter().flat_map(Base::further_groups).chain([FIRST]);
        self.buckets.len() == 1 && self.archives.is_empty() && backed_up.all(|it| it != group)
    }

    /// Adds the log of `cluster`. Call this after its backups have been added.
    fn add_log(&mut self, cluster: ClusterFolder) -> Result<(), Error> {
        let groups = cluster.logged_groups()?;
        if !groups.is_empty() || self.promises_log(&cluster, FIRST) || head::is_any_in(&cluster)? {
            self.buckets.push(cluster.clone());
        }
        if !groups.is_empty() {
            self.logs.push((cluster, groups));
        }
        Ok(())
    }

    /// All groups that appear in any backup or archive.
    pub fn groups(&self) -> Result<BTreeSet<GroupId>, Error> {
        let mut groups = BTreeSet::from([FIRST]);
        groups.extend(self.bases.iter().flat_map(Base::further_groups));
        groups.extend(self.logs.iter().flat_map(|(_, groups)| groups.iter().copied().map(GroupId)));
        for archive in &self.archives {
            groups.extend(names::groups_in(archive)?.into_iter().map(GroupId));
        }
        Ok(groups)
    }
}

/// Adds what is at `address` to its clusters.
fn add_bucket(clusters: &mut BTreeMap<u64, Sources>, address: &Bucket) -> Result<(), Error> {
    let mut is_of_use = false;
    for (cluster, only) in clusters_at(address)? {
        let backups = StoredBackup::all_of(&cluster, only.as_deref())?;
        is_of_use |= !backups.is_empty() || only.is_none();
        let cluster_id = cluster.cluster_id;
        let sources = clusters
            .entry(cluster_id)
            .or_insert_with(|| Sources { cluster_id, ..Sources::default() });
        sources.bases.extend(backups.into_iter().map(Base::in_bucket));
        if only.is_none() {
            sources.listed_buckets.push(cluster.clone());
            sources.add_log(cluster)?;
        }
    }
    if is_of_use {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "{address} has no backup; name the nodes' --backup-dir, or one backup as `oarlock backup list` shows it"
    )))
}

/// Adds `path` to the sources of its cluster, and returns whether it belongs to one. A node's directory is added only
/// if the operator named it explicitly (`is_named`).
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
            "{} contains only one group of several; specify its parent directory",
            path.display()
        )));
    }
    let origin = match scheduled_at(path) {
        _ if identity.node_id != NO_NODE => Origin::Node,
        Some(began) => Origin::Dated(Reverse(began)),
        None => Origin::Hand,
    };
    clusters
        .entry(identity.cluster_id)
        .or_insert_with_key(new)
        .bases
        .insert(Base::on_disk(origin, path.to_owned()));
    Ok(true)
}

fn scheduled_at(path: &Path) -> Option<Moment> {
    time_of(path.file_name()?.to_str()?).map(Moment::from_seconds)
}
