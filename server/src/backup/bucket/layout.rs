//! The folders of one cluster in a bucket, and the compression of their objects.

use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use oarlock_bucket::Bucket;

use crate::backup::error::Error;

const CLUSTER_PREFIX: &str = "cluster-";
const GROUP_PREFIX: &str = "group-";

/// The name of the manifests' folder, and of their head.
pub(super) const BACKUPS: &str = "backups";

/// The quickest level that does not lengthen data which is compressed already.
const LEVEL: Compression = Compression::new(2);

/// What one cluster has in a bucket.
#[derive(Clone, Debug)]
pub(in crate::backup) struct ClusterFolder {
    /// The address that the operator has given.
    pub(in crate::backup) place: Bucket,
    pub(in crate::backup) cluster_id: u64,
}

impl ClusterFolder {
    /// The clusters that have anything at `place`.
    pub(in crate::backup) fn all_at(place: &Bucket) -> Result<Vec<Self>, Error> {
        Ok(place.folders()?.iter().filter_map(|name| Self::named(place, name)).collect())
    }

    /// The cluster whose folder `address` is, if it is one.
    pub(in crate::backup) fn at(address: &Bucket) -> Option<Self> {
        address.parent().and_then(|(place, name)| Self::named(&place, name))
    }

    /// If `address` is that of one backup: its cluster and its name.
    pub(in crate::backup) fn of_backup(address: &Bucket) -> Option<(Self, String)> {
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

    fn folder(&self, name: &str) -> Bucket {
        self.place.folder(&format!("{CLUSTER_PREFIX}{}", self.cluster_id)).folder(name)
    }

    pub(in crate::backup) fn backups(&self) -> Bucket {
        self.folder(BACKUPS)
    }

    pub(in crate::backup) fn chunks(&self) -> Bucket {
        self.folder("chunks")
    }

    pub(in crate::backup) fn log_of(&self, group: u64) -> Bucket {
        self.folder("log").folder(&name_of(group))
    }

    pub(super) fn heads(&self) -> Bucket {
        self.folder("heads")
    }

    /// The groups that have a log here.
    pub(in crate::backup) fn logged_groups(&self) -> Result<Vec<u64>, Error> {
        let group_of = |name: &String| name.strip_prefix(GROUP_PREFIX)?.parse().ok();
        Ok(self.folder("log").folders()?.iter().filter_map(group_of).collect())
    }
}

/// The name of a group's log, and of its head.
pub(super) fn name_of(group: u64) -> String {
    format!("{GROUP_PREFIX}{group}")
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
