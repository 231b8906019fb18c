//! The manifest of a backup in a bucket, as JSON. The backup exists once its manifest does.

use std::collections::BTreeMap;

use oarlock_bucket::Bucket;
use oarlock_storage::{EntryId, SnapshotMeta};
use serde::{Deserialize, Serialize};

use super::layout::{damaged, pack, unpack};
use crate::error::Error;

const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u32,
    pub(crate) groups: BTreeMap<u64, GroupCopy>,
    /// Whether the node that made the backup also archives its log in this bucket.
    #[serde(default)]
    pub(crate) has_archive: bool,
    /// Whether this manual backup was added while the folder's owner could not be determined. Such a backup is not
    /// evidence of the owner, or else any cluster could claim the folder by making one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_be_foreign: bool,
}

/// Why a manifest cannot be parsed.
pub(super) enum Defect {
    LaterFormat(u32),
    Damaged(String),
}

/// One group of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupCopy {
    pub(super) current_term: u64,
    /// `None` if the log begins with the first entry.
    pub(super) snapshot: Option<SnapshotHead>,
    /// The snapshot's content.
    pub(super) content: Vec<Chunk>,
    /// The entries after the snapshot, as the blocks of an archive.
    pub(super) log: Vec<Chunk>,
    pub(crate) last_index: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) index: u64,
    pub(super) term: u64,
    #[serde(with = "hex")]
    pub(super) configuration: Vec<u8>,
}

/// One object in the folder of chunks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// The SHA-256 of its content.
    pub(super) name: String,
    /// Its compressed length.
    pub(super) bytes: u64,
    /// The object's `ETag` when it was written.
    pub(super) tag: String,
}

impl SnapshotHead {
    pub(super) fn meta(&self) -> SnapshotMeta {
        let configuration = self.configuration.clone().into();
        SnapshotMeta { last_included: EntryId::new(self.index, self.term), configuration }
    }
}

impl GroupCopy {
    /// The index of the last entry in the snapshot.
    pub(crate) fn base_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |head| head.index)
    }
}

impl Manifest {
    pub(super) fn new(groups: BTreeMap<u64, GroupCopy>, has_archive: bool) -> Self {
        Self { format: FORMAT, groups, has_archive, may_be_foreign: false }
    }

    pub(crate) fn read(backups: &Bucket, name: &str) -> Result<Self, Error> {
        let json = unpack(backups, name, &backups.get(name)?)?;
        Self::parse(&json).map_err(|defect| match defect {
            Defect::LaterFormat(format) => Error::Unavailable(format!(
                "{} has the format {format}, which needs a later version of Oarlock",
                backups.address_of(name)
            )),
            Defect::Damaged(why) => damaged(backups, name, &why),
        })
    }

    pub(super) fn parse(json: &[u8]) -> Result<Self, Defect> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }

        if let Ok(Head { format }) = serde_json::from_slice(json)
            && format > FORMAT
        {
            return Err(Defect::LaterFormat(format));
        }
        let manifest: Self =
            serde_json::from_slice(json).map_err(|error| Defect::Damaged(error.to_string()))?;

        let has_range = |copy: &GroupCopy| (copy.base_index()..u64::MAX).contains(&copy.last_index);
        let has_size = |chunk: &Chunk| u32::try_from(chunk.bytes).is_ok();
        if !manifest.groups.values().all(has_range) || !manifest.chunks().all(has_size) {
            return Err(Defect::Damaged("an index or a length is out of range".to_owned()));
        }
        Ok(manifest)
    }

    pub(super) fn write(&self, backups: &Bucket, name: &str) -> Result<(), Error> {
        let json = serde_json::to_vec(self).expect("all keys are texts or numbers");
        Ok(backups.put(name, &pack(&json)).map(drop)?)
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.groups.values().flat_map(|group| group.content.iter().chain(&group.log))
    }

    /// The total compressed size of its chunks, which other backups may share.
    pub(crate) fn bytes(&self) -> u64 {
        self.chunks().map(|chunk| chunk.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_optional_fields_have_the_names_of_release_0_5_0() {
        let json = br#"{"format":1,"groups":{},"has_archive":true,"may_be_foreign":true}"#;
        let manifest = Manifest::parse(json).ok().unwrap();
        assert!(manifest.has_archive && manifest.may_be_foreign);
        assert_eq!(serde_json::to_vec(&manifest).unwrap(), json);
    }
}
