//! The folders of one cluster in a bucket, and the compression of their objects.

use std::io::{Read as _, Write as _};
use std::path::Path;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use oarlock_bucket::Bucket;

use crate::archive::names::paths_in;
use crate::error::Error;

const CLUSTER_PREFIX: &str = "cluster-";
const GROUP_PREFIX: &str = "group-";
const CHUNKS: &str = "chunks";
const HEADS: &str = "heads";

/// The name of the manifests' folder, and of their head.
pub(super) const BACKUPS: &str = "backups";

/// The fastest compression level that does not enlarge data that is already compressed.
const LEVEL: Compression = Compression::new(2);

/// What one cluster has in a bucket.
#[derive(Clone, Debug)]
pub(crate) struct ClusterFolder {
    /// The address that the operator has given.
    pub(crate) place: Bucket,
    pub(crate) cluster_id: u64,
}

impl ClusterFolder {
    /// The clusters that have anything at `place`.
    pub(crate) fn all_at(place: &Bucket) -> Result<Vec<Self>, Error> {
        Ok(place.folders()?.iter().filter_map(|name| Self::named(place, name)).collect())
    }

    /// The cluster whose folder `address` is, if it is one.
    pub(crate) fn at(address: &Bucket) -> Option<Self> {
        address.parent().and_then(|(place, name)| Self::named(&place, name))
    }

    /// If `address` is that of one backup: its cluster and its name.
    pub(crate) fn from_backup_address(address: &Bucket) -> Option<(Self, String)> {
        let (backups, name) = address.parent()?;
        let (cluster, _) = backups.parent().filter(|(_, folder)| *folder == BACKUPS)?;
        Some((Self::at(&cluster)?, name.to_owned()))
    }

    fn named(place: &Bucket, name: &str) -> Option<Self> {
        Some(Self {
            place: place.clone(),
            cluster_id: name.strip_prefix(CLUSTER_PREFIX)?.parse().ok()?,
        })
    }

    pub(super) fn root(&self) -> Bucket {
        self.place.folder(&format!("{CLUSTER_PREFIX}{}", self.cluster_id))
    }

    fn folder(&self, name: &str) -> Bucket {
        self.root().folder(name)
    }

    pub(crate) fn backups(&self) -> Bucket {
        self.folder(BACKUPS)
    }

    pub(crate) fn chunks(&self) -> Bucket {
        self.folder(CHUNKS)
    }

    pub(crate) fn log_of(&self, group: u64) -> Bucket {
        self.folder("log").folder(&name_of(group))
    }

    pub(super) fn receipts_of(&self, group: u64) -> Bucket {
        self.folder(".receipts").folder(&name_of(group))
    }

    pub(super) fn heads(&self) -> Bucket {
        self.folder(HEADS)
    }

    /// The groups that have a log here.
    pub(crate) fn logged_groups(&self) -> Result<Vec<u64>, Error> {
        let group_of = |name: &String| name.strip_prefix(GROUP_PREFIX)?.parse().ok();
        Ok(self.folder("log").folders()?.iter().filter_map(group_of).collect())
    }
}

/// Fails if `path` is a local copy of a bucket's objects, or part of one. Such a copy would otherwise be mistaken for
/// damaged backups.
pub fn refuse_copy_of_bucket(path: &Path) -> Result<(), Error> {
    let is_of_cluster = |dir: &Path| {
        dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(CLUSTER_PREFIX))
            && [BACKUPS, CHUNKS, HEADS].iter().all(|folder| dir.join(folder).is_dir())
    };
    let Ok(whole) = path.canonicalize() else { return Ok(()) };
    let mut inner = paths_in(&whole).unwrap_or_default();
    inner.retain(|it| it.is_dir());

    let has_only_clusters = !inner.is_empty() && inner.iter().all(|it| is_of_cluster(it));
    if has_only_clusters || whole.ancestors().any(is_of_cluster) {
        return Err(Error::Failed(format!(
            "{} contains objects copied from a bucket, which can only be read from a bucket; copy the whole folder \
             {CLUSTER_PREFIX}ID into any bucket, and specify s3://BUCKET/PREFIX",
            path.display()
        )));
    }
    Ok(())
}

/// The name of a group's log, and of its head.
pub(super) fn name_of(group: u64) -> String {
    format!("{GROUP_PREFIX}{group}")
}

/// Whether `folder` has the object `name`. Call this before reporting an object as lost because a listing lacks it: on
/// some servers, a new object can be fetched seconds before it is listed.
pub(super) fn exists(folder: &Bucket, name: &str) -> Result<bool, Error> {
    match folder.get(name) {
        Ok(_) => Ok(true),
        Err(oarlock_bucket::Error::Missing(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn pack(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), LEVEL);
    packed.write_all(bytes).and_then(|()| packed.finish()).expect("a vector takes all bytes")
}

/// The content of the object `name` in `folder`, from its `packed` bytes.
pub(super) fn unpack(folder: &Bucket, name: &str, packed: &[u8]) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    match GzDecoder::new(packed).read_to_end(&mut bytes) {
        Ok(1..) => Ok(bytes),
        Ok(0) => Err(damaged(folder, name, &"it is empty")),
        Err(error) => Err(damaged(folder, name, &error)),
    }
}

pub(super) fn damaged(folder: &Bucket, name: &str, why: &dyn std::fmt::Display) -> Error {
    Error::Failed(format!("{} is damaged: {why}", folder.address_of(name)))
}
