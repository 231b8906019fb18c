//! The promotion marker: the object `cluster-ID/promoted`, which says that a standby has replaced the cluster.
//!
//! `oarlock promote` makes the standby write it. Every node of the old cluster polls it, and refuses its clients' writes
//! while it exists. The log is not involved, so a node needs neither a leader nor a feature level for that. Each node also
//! keeps a copy in its data directory, so that it stays fenced if it restarts and cannot read the bucket.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use oarlock_bucket::Bucket;

use super::layout::{ClusterFolder, damaged, pack, unpack};
use crate::archive::names::unix_time;
use crate::error::Error;
use crate::restore::Moment;

const PROMOTED: &str = "promoted";

/// The name of the marker's copy in a node's data directory.
const FENCED: &str = "FENCED";

const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long a standby retries the upload. This is short, because an operator is waiting to start the new cluster.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// The marker of one cluster in one bucket.
pub struct Marker(pub(crate) ClusterFolder);

impl Marker {
    /// The object's address.
    #[must_use]
    pub fn address(&self) -> String {
        self.0.root().address_of(PROMOTED)
    }

    /// Records that the cluster `successor` has just replaced this one. If another standby was promoted first, keeps
    /// its marker instead, and returns its new cluster's id and the time of that promotion.
    pub fn write(&self, successor: u64) -> Result<Option<(u64, Moment)>, Error> {
        let root = self.0.root().with_patience(WRITE_TIMEOUT);
        // If the read fails, write anyway: fencing the old site matters more than keeping an earlier marker.
        if let Ok(Some(first)) = Self::read(&root) {
            return Ok(Some((first.successor, first.time)));
        }
        let time = Moment(unix_time().as_secs().cast_signed().saturating_mul(1_000_000));
        root.put(PROMOTED, &pack(format!("{successor} {time}").as_bytes()))?;
        Ok(None)
    }

    /// Fails if the content is not a marker. An upload is atomic, so such content more likely comes from a proxy that
    /// replies to every request with status 200 and an error page. That must not fence a healthy cluster.
    fn read(root: &Bucket) -> Result<Option<Promotion>, Error> {
        let packed = match root.get(PROMOTED) {
            Err(oarlock_bucket::Error::Missing(_)) => return Ok(None),
            packed => packed?,
        };
        let (successor, time) = parse(&unpack(root, PROMOTED, &packed)?)
            .ok_or_else(|| damaged(root, PROMOTED, &"it is not a promotion marker"))?;
        Ok(Some(Promotion { address: root.address_of(PROMOTED), successor, time }))
    }
}

fn parse(content: &[u8]) -> Option<(u64, Moment)> {
    let (id, time) = std::str::from_utf8(content).ok()?.split_once(' ')?;
    Some((id.parse().ok()?, time.parse().ok()?))
}

/// A marker that a node has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promotion {
    pub address: String,
    /// The new cluster's id.
    successor: u64,
    time: Moment,
}

impl Promotion {
    pub fn describe(&self) -> String {
        let Self { successor, time, .. } = self;
        format!(
            "A standby was promoted to cluster {successor} at {time} to replace this cluster, so clients' writes are \
             refused."
        )
    }
}

/// A node's durable copy of the marker that it has found.
///
/// The file has three lines: the id of the replaced cluster, the marker's content, and the marker's address. The id is
/// needed because `oarlock log new-cluster` turns a data directory into a new cluster, which must not be fenced.
pub(crate) struct FenceFile {
    dir: PathBuf,
    cluster_id: u64,
}

impl FenceFile {
    pub(crate) fn new(dir: &Path, cluster_id: u64) -> Self {
        Self { dir: dir.to_owned(), cluster_id }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.dir.join(FENCED)
    }

    /// The promotion that this cluster's node knew of when it last ran.
    pub(crate) fn load(&self) -> io::Result<Option<Promotion>> {
        let text = match fs::read_to_string(self.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let (cluster_id, promotion) =
            Self::decode(&text).ok_or_else(|| io::Error::other("it is damaged"))?;
        Ok((cluster_id == self.cluster_id).then_some(promotion))
    }

    fn decode(text: &str) -> Option<(u64, Promotion)> {
        let mut lines = text.lines();
        let cluster_id = lines.next()?.parse().ok()?;
        let (successor, time) = parse(lines.next()?.as_bytes())?;
        Some((cluster_id, Promotion { address: lines.next()?.to_owned(), successor, time }))
    }

    /// Durably writes the file, or removes it if there is no `promotion`. Does nothing if the file is up to date.
    pub(crate) fn store(&self, promotion: Option<&Promotion>) -> io::Result<()> {
        if self.load().is_ok_and(|stored| stored.as_ref() == promotion) {
            return Ok(());
        }
        if let Some(Promotion { address, successor, time }) = promotion {
            let temporary = self.path().with_extension("tmp");
            let mut file = File::create(&temporary)?;
            writeln!(file, "{}\n{successor} {time}\n{address}", self.cluster_id)?;
            file.sync_all()?;
            fs::rename(&temporary, self.path())?;
        } else {
            fs::remove_file(self.path())?;
        }
        File::open(&self.dir)?.sync_all()
    }
}

/// Polls the marker of a node's own cluster.
pub(crate) struct Watcher {
    marker: Marker,
    interval: Duration,
    polled_at: Option<Instant>,
}

impl Watcher {
    /// The marker is polled at least once per backup `period`.
    pub(crate) fn new(cluster: ClusterFolder, period: Duration) -> Self {
        Self { marker: Marker(cluster), interval: POLL_INTERVAL.min(period), polled_at: None }
    }

    /// Reads the marker if that is due, and passes the result to `record`. A failed request changes nothing: an outage
    /// of the bucket must neither stop a healthy cluster, nor let a replaced one accept writes again.
    pub(crate) fn poll_if_due(&mut self, record: impl FnOnce(Option<Promotion>)) {
        if self.polled_at.is_some_and(|at| at.elapsed() < self.interval) {
            return;
        }
        match Marker::read(&self.marker.0.root()) {
            Ok(promotion) => record(promotion),
            Err(error) => log::debug!("cannot check the bucket for a promotion: {error}"),
        }
        self.polled_at = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::{FenceFile, Moment, Promotion};

    #[test]
    fn the_fence_file_applies_only_to_its_own_cluster_and_only_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let file = FenceFile::new(dir.path(), 7);
        let address = "s3://shop/my backups/cluster-7/promoted".to_owned();
        let promotion = Promotion { address, successor: 8, time: Moment(1_800_000_000_000_000) };
        file.store(None).unwrap();

        file.store(Some(&promotion)).unwrap();
        assert_eq!(file.load().unwrap(), Some(promotion));
        assert_eq!(FenceFile::new(dir.path(), 9).load().unwrap(), None);

        file.store(None).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
