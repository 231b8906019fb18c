//! Snapshot files. They are written under a temporary name, synced and renamed, and are completely
//! verified before use.

mod content;
mod reader;
mod stage;
mod writer;

pub(crate) use reader::{files_of, open, open_alone, scrub};
pub(crate) use stage::{DiskStage, extent_of, publish};

use crate::EntryId;
use crate::snapshot::PartId;

/// The name of the file of a part. A snapshot's own part is given by its last entry.
pub(crate) fn name(part: impl Into<PartId>) -> String {
    let PartId { last_included: EntryId { index, term }, merges } = part.into();
    match merges {
        0 => format!("snapshot-{index:020}-{term:020}.snap"),
        _ => format!("snapshot-{index:020}-{term:020}-{merges}.snap"),
    }
}

/// The part whose file has this name.
pub(crate) fn part_id_of(file_name: &str) -> Option<PartId> {
    let mut numbers = file_name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split('-');
    let last_included = EntryId::new(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    let id = PartId { last_included, merges: numbers.next().unwrap_or("0").parse().ok()? };
    (name(id) == file_name).then_some(id)
}

/// The last entry of the snapshot whose own file has this name.
pub(crate) fn id_of(name: &str) -> Option<EntryId> {
    part_id_of(name).filter(|id| !id.is_merged()).map(|id| id.last_included)
}
