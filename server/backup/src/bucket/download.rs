//! Downloads one backup from a bucket. A backup is stored as chunks, each named after the SHA-256 of its content, and
//! every downloaded chunk is verified against that hash.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oarlock_bucket::{Bucket, Object};
use oarlock_shards::GroupId;
use oarlock_storage::inspect::{Copy, History, Scratch};
use oarlock_storage::{Identity, Snapshot, SnapshotBytes, Spill as _};

use super::head::check_backups;
use super::layout::{ClusterFolder, damaged, unpack};
use super::manifest::{Chunk, GroupCopy, Manifest};
use super::parallel;
use super::upload::name_of_chunk;
use crate::archive::blocks::Reader;
use crate::error::Error;
use crate::names::time_in;
use crate::target::{NO_NODE, folder_of};

/// The number of chunks that are fetched in parallel.
const CHUNKS_AT_ONCE: usize = 8;

/// One backup in a bucket.
#[derive(Clone, Debug)]
pub(crate) struct StoredBackup {
    cluster: ClusterFolder,
    pub(crate) address: PathBuf,
    /// The Unix time at which it began.
    pub(crate) began: u64,
    /// The manifest, or a description of why it cannot be read.
    pub(crate) manifest: Result<Arc<Manifest>, String>,
}

impl StoredBackup {
    /// The backups of `cluster`, or `only` the one of that name.
    pub(crate) fn all_of(cluster: &ClusterFolder, only: Option<&str>) -> Result<Vec<Self>, Error> {
        let backups = cluster.backups();
        let objects = backups.objects()?;
        let wanted = objects.iter().filter(|it| only.is_none_or(|name| name == it.name));
        let named = wanted.filter_map(|it| Some((&it.name, time_in(&it.name)?.1)));
        let read = |(name, began): (&String, u64)| {
            let manifest = match Manifest::read(&backups, name) {
                Err(error @ Error::Unavailable(_)) => return Err(error),
                read => read.map(Arc::new).map_err(|error| error.to_string()),
            };
            Ok(Self {
                cluster: cluster.clone(),
                address: backups.address_of(name).into(),
                began,
                manifest,
            })
        };
        parallel::map(named, read).into_iter().collect()
    }

    pub(crate) fn is_gone(&self) -> bool {
        let is_it = |object: &Object| Some(object.name.as_ref()) == self.address.file_name();
        self.cluster.backups().objects().is_ok_and(|objects| !objects.iter().any(is_it))
    }

    pub(crate) fn copy_of(&self, group: GroupId) -> Result<Option<&GroupCopy>, Error> {
        Ok(self.manifest.as_ref().map_err(|why| Error::Failed(why.clone()))?.groups.get(&group.0))
    }

    /// Fetches `copy` into `scratch`, and lets `tell` show the progress.
    pub(crate) fn read(
        &self,
        copy: &GroupCopy,
        scratch: &Scratch,
        tell: &dyn Fn(&str),
    ) -> Result<History, Error> {
        let mut history = History::default();
        if let Some(head) = &copy.snapshot {
            history.snapshot =
                Some(Snapshot::new(head.meta(), self.fetch(&copy.content, scratch, tell)?));
        }
        if copy.last_index == copy.base_index() {
            return Ok(history);
        }

        let mut reader = Reader::from_bytes(self.fetch(&copy.log, scratch, tell)?);
        let mut held_bytes = 0;
        for index in copy.base_index() + 1..=copy.last_index {
            let lacking =
                || Error::Failed(format!("{} lacks entry {index}", self.address.display()));
            let mut entry = reader.entry_at(index)?.ok_or_else(lacking)?;
            held_bytes += entry.logical_bytes();
            if let Some(spilled) = scratch.spill_if_short(held_bytes, &entry.data) {
                entry.data = spilled;
            }
            history.entries.push(entry);
        }
        Ok(history)
    }

    fn fetch(
        &self,
        chunks: &[Chunk],
        scratch: &Scratch,
        tell: &dyn Fn(&str),
    ) -> Result<Arc<dyn SnapshotBytes>, Error> {
        let folder = self.cluster.chunks();
        let mib_in = |chunks: &[Chunk]| chunks.iter().map(|it| it.bytes).sum::<u64>() >> 20;
        let write = |out: &mut dyn Write| {
            for (nth, some) in chunks.chunks(CHUNKS_AT_ONCE).enumerate() {
                let [done, all] = [&chunks[..nth * CHUNKS_AT_ONCE], chunks].map(mib_in);
                tell(&format!("fetching {}: {done} of {all} MiB", self.address.display()));
                for content in parallel::map(some, |chunk| content_of(&folder, chunk)) {
                    out.write_all(&content.map_err(io::Error::other)?)?;
                }
            }
            Ok(())
        };
        // Report a local disk error as `Unavailable`, and not as damage. Damage would make the restore fall back to an
        // older backup, which would fail in the same way.
        let disk_error =
            |error| Error::Unavailable(format!("cannot write a temporary file: {error}"));
        scratch.write(write).map_err(|error| error.downcast().unwrap_or_else(disk_error))
    }
}

fn content_of(folder: &Bucket, Chunk { name, .. }: &Chunk) -> Result<Vec<u8>, Error> {
    let content = unpack(folder, name, &folder.get(name)?)?;
    if name_of_chunk(&content) != *name {
        return Err(damaged(folder, name, &"its content does not match its name"));
    }
    Ok(content)
}

/// Downloads the backup at `address`, or the newest one below it, into the new directory `dir`. Returns the address of
/// that backup.
pub fn fetch_backup(
    address: &Bucket,
    dir: &Path,
    scratch: &Scratch,
    tell: &dyn Fn(&str),
) -> Result<PathBuf, Error> {
    let backup = newest_at(address)?;
    let identity = Identity { cluster_id: backup.cluster.cluster_id, node_id: NO_NODE };
    for (&group, stored) in &backup.manifest.clone().map_err(Error::Failed)?.groups {
        let history = backup.read(stored, scratch, tell)?;
        let mut copy = Copy::begin(&folder_of(GroupId(group), dir), identity, stored.current_term)?;
        history.snapshot.iter().try_for_each(|snapshot| copy.write_snapshot(snapshot))?;
        copy.append(&history.entries)?;
    }
    Ok(backup.address)
}

/// The newest backup at or below `address`. Fails if the bucket may have lost a newer one.
fn newest_at(address: &Bucket) -> Result<StoredBackup, Error> {
    let clusters = clusters_at(address)?;
    let mut backups = Vec::new();
    for (cluster, only) in &clusters {
        backups.extend(StoredBackup::all_of(cluster, only.as_deref())?);
    }
    backups.sort_by_key(|backup| backup.began);

    for (cluster, only) in &clusters {
        let is_own = |backup: &StoredBackup| backup.cluster.cluster_id == cluster.cluster_id;
        let is_superseded = backups.iter().any(is_own) && !backups.last().is_some_and(is_own);
        if only.is_none() && !is_superseded {
            check_backups(cluster).map_err(|why| {
                let advice = if backups.is_empty() {
                    "no other backup is there"
                } else {
                    "name one backup, as `oarlock backup list` shows it"
                };
                Error::Failed(format!("{why}; {advice}"))
            })?;
        }
    }
    backups.pop().ok_or_else(|| Error::Failed(format!("{address} has no backup; check the prefix")))
}

/// The clusters that `address` refers to. If it refers to a single backup, the result includes that backup's name.
pub(crate) fn clusters_at(address: &Bucket) -> Result<Vec<(ClusterFolder, Option<String>)>, Error> {
    if let Some((cluster, name)) = ClusterFolder::from_backup_address(address) {
        return Ok(vec![(cluster, Some(name))]);
    }
    let mut clusters = ClusterFolder::all_at(address)?;
    if clusters.is_empty() {
        clusters.extend(ClusterFolder::at(address));
    }
    Ok(clusters.into_iter().map(|cluster| (cluster, None)).collect())
}
