//! Completes the check for an earlier cluster if the bucket could not be read during the bootstrap.
//!
//! Empty nodes refuse to bootstrap if their bucket has backups, but they never wait for a bucket that they cannot read.
//! After a disaster, a mistyped key therefore creates an empty cluster that looks healthy once the key is corrected.
//! Other clusters' backups alone do not reveal that, because every restored cluster finds some at its prefix.
//!
//! A node that bootstraps without the check records the Unix time in a file in its directory. While that file exists,
//! the node reports the other clusters that have backups at the prefix. It deletes the file if there are none, and the
//! operator deletes it to keep the new cluster.

use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::layout::ClusterFolder;
use crate::archive::names::unix_time;
use crate::error::Error;
use crate::names::time_in;

const FILE_NAME: &str = "bucket-unchecked";

const CHECK_INTERVAL: Duration = Duration::from_secs(120);

/// The state of one node's postponed check.
pub struct UncheckedBootstrap {
    pub file: PathBuf,
    /// When the bucket was last checked, and the earlier clusters that were found.
    found: Mutex<Option<(Instant, Vec<u64>)>>,
}

impl UncheckedBootstrap {
    /// `dir` is the node's data directory.
    pub fn new(dir: &Path) -> Self {
        Self { file: dir.join(FILE_NAME), found: Mutex::new(None) }
    }

    /// Records that the node takes part in a bootstrap although `error` has kept it from reading the bucket.
    ///
    /// Call this only once the store exists, because it cannot be created in a directory that has other files.
    pub fn record(&self, error: &str) {
        log::warn!(
            "this node may bootstrap a NEW, EMPTY cluster without having checked its bucket for backups: {error}. If \
             you meant to recover a cluster, stop all nodes, move their directories aside, and restore from the bucket"
        );
        let written = fs::File::create(&self.file).and_then(|mut file| {
            writeln!(file, "{}", unix_time().as_secs())?;
            file.sync_all()
        });
        if let Err(error) = written {
            log::warn!("cannot write {}: {error}", self.file.display());
        }
    }

    /// Cancels the check, because the node has not started an empty cluster in place of an earlier one.
    pub fn clear(&self) {
        if let Some(error) =
            fs::remove_file(&self.file).err().filter(|it| it.kind() != ErrorKind::NotFound)
        {
            log::debug!("cannot delete {}: {error}", self.file.display());
        }
    }

    /// The ids of the clusters whose backups would have prevented the bootstrap.
    pub fn earlier_clusters(&self) -> Vec<u64> {
        self.found.lock().as_ref().map_or_default(|(_, ids)| ids.clone())
    }

    /// Checks the prefix of `own` while the file exists, at least once per backup `period`.
    pub(crate) fn check_if_due(&self, own: &ClusterFolder, period: Duration) {
        let Ok(content) = fs::read_to_string(&self.file) else {
            *self.found.lock() = None;
            return;
        };
        let checked_at = self.found.lock().as_ref().map(|(at, _)| *at);
        if checked_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL.min(period)) {
            return;
        }

        let ids = match find_earlier_clusters(own, content.trim().parse().unwrap_or(0)) {
            Ok(ids) if ids.is_empty() => {
                self.clear();
                ids
            }
            Ok(ids) => ids,
            Err(error) => {
                log::debug!("cannot check the bucket for earlier clusters: {error}");
                self.earlier_clusters()
            }
        };
        *self.found.lock() = Some((Instant::now(), ids));
    }
}

/// The other clusters that have backups at the prefix of `own`.
///
/// Returns none if `own` has a backup from before `started_at`. In that case, the empty node has either rejoined its
/// existing cluster, or bootstrapped one with the old id, which `owner.rs` reports.
fn find_earlier_clusters(own: &ClusterFolder, started_at: u64) -> Result<Vec<u64>, Error> {
    let mut ids = Vec::new();
    for cluster in ClusterFolder::all_at(&own.place)? {
        let backups = cluster.backups().objects()?;
        let oldest = backups.iter().filter_map(|it| time_in(&it.name)).map(|(_, time)| time).min();
        let Some(oldest) = oldest else { continue };
        if cluster.cluster_id != own.cluster_id {
            ids.push(cluster.cluster_id);
        } else if oldest < started_at {
            return Ok(Vec::new());
        }
    }
    Ok(ids)
}
