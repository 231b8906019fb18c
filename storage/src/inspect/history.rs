//! Reads a directory starting at an earlier snapshot, for point-in-time recovery.
//!
//! This is possible because a node normally keeps its previous snapshot and the log after it.

use std::path::Path;

use super::LockedDirectory;
use super::salvage::{SalvagedState, read_salvageable};
use super::verify::verify_in;
use crate::{Entry, Snapshot, StorageError};

/// A snapshot, and all entries after it. No node can use the directory while this value exists.
#[derive(Default)]
pub struct History {
    /// The snapshot, or `None` if `entries` starts at the beginning of the log.
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot. In a node's directory, the last ones may be uncommitted.
    pub entries: Vec<Entry>,
    _reading: Option<LockedDirectory>,
}

impl History {
    /// Finds the newest snapshot in `dir` that ends at or before `index_max`. Reads that snapshot
    /// and all entries after it, including those beyond `index_max`. Modifies nothing.
    ///
    /// Returns `None` if the directory does not reach back that far. Fails if a node would refuse
    /// to start from it.
    pub fn read(dir: &Path, index_max: u64) -> Result<Option<Self>, StorageError> {
        let reading = LockedDirectory::begin(dir)?;
        let saved = match read_salvageable(&reading.files, reading.identity()?, index_max) {
            Err(StorageError::Foreign { .. }) if index_max < u64::MAX => return Ok(None),
            saved => saved,
        };
        if let Some(refusal) = verify_in(&reading)?.refusal {
            return Err(refusal);
        }
        let SalvagedState { snapshot, entries, .. } = saved?;
        Ok(Some(Self { snapshot, entries, _reading: Some(reading) }))
    }
}
