//! Reads a directory from an earlier snapshot on. A node keeps the one before its newest, and the log behind that.

use std::path::Path;

use super::LockedDirectory;
use super::salvage::{Saved, save};
use super::verify::verify_in;
use crate::{Entry, Snapshot, StorageError};

/// A snapshot, and all entries after it. No node can use the directory while this value exists.
#[derive(Default)]
pub struct History {
    /// `None` if the entries begin with the first.
    pub snapshot: Option<Snapshot>,
    /// In a node's directory, the last ones may be uncommitted.
    pub entries: Vec<Entry>,
    _reading: Option<LockedDirectory>,
}

impl History {
    /// Reads `dir` from its newest snapshot up to `index_max` on, and changes nothing. Returns `None` if the directory
    /// does not reach back that far. Fails if a node would refuse it.
    pub fn read(dir: &Path, index_max: u64) -> Result<Option<Self>, StorageError> {
        let reading = LockedDirectory::begin(dir)?;
        let saved = match save(&reading.files, reading.identity()?, index_max) {
            Err(StorageError::Foreign { .. }) if index_max < u64::MAX => return Ok(None),
            saved => saved,
        };
        if let Some(refusal) = verify_in(&reading)?.refusal {
            return Err(refusal);
        }
        let Saved { snapshot, entries, .. } = saved?;
        Ok(Some(Self { snapshot, entries, _reading: Some(reading) }))
    }
}
