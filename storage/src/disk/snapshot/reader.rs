//! Opens snapshots, and verifies all of them before they are used.

use std::sync::Arc;

use super::content::Unverified;
use super::{content, name};
use crate::disk::files::{File, Files};
use crate::disk::reading::progress_log::ProgressLog;
use crate::format::{
    BlockFault, FOOTER_BYTES, HEAD_BYTES, SnapshotFooter, SnapshotHead, SnapshotRef,
};
use crate::{EntryId, Part, Snapshot, SnapshotBytes, SnapshotMeta, StorageError};

/// The reference to the last of these parts. Their files must be there, and go on from each other: head and footer of each are
/// read, so that a new snapshot does not depend on a missing or damaged file.
pub(super) fn reference_to(
    files: &Files,
    parts: &[Part],
) -> Result<Option<SnapshotRef>, StorageError> {
    let mut reference = None;
    for last_included in parts.iter().map(|part| part.last_included) {
        let name = name(last_included);
        let damaged = |what: &str| files.damaged(&name, 0, what);
        let file = files.open_existing(&name)?.ok_or_else(|| damaged("it is missing"))?;
        let head = head_of(&file, last_included)?.ok_or_else(|| damaged("its head is gone"))?;
        if head.below != reference {
            return Err(damaged("it goes on from another snapshot than it did"));
        }
        let footer_at = file.len()?.saturating_sub(FOOTER_BYTES as u64);
        let footer = SnapshotFooter::decode(&file.read_at(footer_at, FOOTER_BYTES as u64)?);
        let (footer, footer_crc) =
            footer.map_err(|fault| files.damaged(&name, footer_at, fault.to_string()))?;
        let content_bytes = footer.content_bytes;
        reference =
            Some(SnapshotRef { last_included, content_bytes, footer_crc, resets_log: false });
    }
    Ok(reference)
}

/// The head of `file`, that of the snapshot up to `last_included`, if it is good.
fn head_of(file: &File, last_included: EntryId) -> Result<Option<SnapshotHead>, StorageError> {
    if file.len()? < HEAD_BYTES as u64 {
        return Ok(None);
    }
    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?).ok();
    Ok(head.filter(|head| head.below.is_none_or(|below| is_before(&below, last_included))))
}

/// The last entries of the files that hold the snapshot up to `last_included`: its own, and those that it goes on
/// from. `None` if that cannot be told.
pub(crate) fn files_of(
    files: &Files,
    last_included: EntryId,
) -> Result<Option<Vec<EntryId>>, StorageError> {
    let (mut ids, mut next) = (Vec::new(), Some(last_included));
    while let Some(id) = next {
        let Some(file) = files.open_existing(&name(id))? else { return Ok(None) };
        let Some(head) = head_of(&file, id)? else { return Ok(None) };
        ids.push(id);
        next = head.below.map(|below| below.last_included);
    }
    Ok(Some(ids))
}

/// The file that a snapshot goes on from ends before it does.
fn is_before(below: &SnapshotRef, id: EntryId) -> bool {
    below.last_included.index < id.index
}

/// Opens the snapshot that the log refers to, and verifies all of it. [`StorageError::Damaged`]
/// means that another snapshot may stand in for it; no other error does.
pub(crate) fn open(
    files: &Files,
    reference: &SnapshotRef,
    cluster_id: u64,
    map: bool,
) -> Result<Snapshot, StorageError> {
    verified(files, reference.last_included, cluster_id, map, Some(reference))
}

/// Opens the snapshot up to `last_included`, and verifies all of it, whether or not the log knows of
/// it.
pub(crate) fn open_alone(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
) -> Result<Snapshot, StorageError> {
    verified(files, last_included, cluster_id, true, None)
}

/// The snapshot up to `last_included`, all of whose files are as they were written; the newest is the
/// one that is `meant`, if that is known.
fn verified(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    map: bool,
    meant: Option<&SnapshotRef>,
) -> Result<Snapshot, StorageError> {
    let newest = verified_file(files, last_included, cluster_id, map, meant)?;
    let (mut below, mut next) = (Vec::new(), newest.below);
    while let Some(meant) = next {
        let file = verified_file(files, meant.last_included, cluster_id, map, Some(&meant))?;
        below.push(Part::new(meant.last_included, file.content));
        next = file.below;
    }
    below.reverse();
    let meta = SnapshotMeta { last_included, configuration: newest.configuration };
    Ok(Snapshot::on(&below, meta, newest.content))
}

/// A file whose checksums are right.
struct Verified {
    content: Arc<dyn SnapshotBytes>,
    configuration: Arc<[u8]>,
    below: Option<SnapshotRef>,
}

fn verified_file(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    map: bool,
    meant: Option<&SnapshotRef>,
) -> Result<Verified, StorageError> {
    let name = name(last_included);
    let damaged = |offset: u64, what: &str| files.damaged(&name, offset, what);
    let Some(file) = files.open_existing(&name)? else {
        return Err(damaged(0, "it is missing"));
    };
    let len = file.len()?;
    let least = (HEAD_BYTES + FOOTER_BYTES) as u64;
    if len < least {
        return Err(damaged(len, "it is cut short"));
    }
    let fault = |offset: u64, fault: BlockFault| match fault {
        BlockFault::Newer(_) => files.foreign(&name, fault.to_string()),
        BlockFault::Damaged => damaged(offset, &fault.to_string()),
    };
    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?);
    let head = head.map_err(|why| fault(0, why))?;
    if (head.cluster_id, head.last_included) != (cluster_id, last_included)
        || !head.below.is_none_or(|below| is_before(&below, last_included))
    {
        return Err(damaged(0, "it is another snapshot than its name says"));
    }
    let footer_at = len - FOOTER_BYTES as u64;
    let footer = SnapshotFooter::decode(&file.read_at(footer_at, FOOTER_BYTES as u64)?);
    let (footer, crc) = footer.map_err(|why| fault(footer_at, why))?;
    let is_meant = meant
        .is_none_or(|meant| (crc, footer.content_bytes) == (meant.footer_crc, meant.content_bytes));
    if !is_meant || footer.last_included != last_included || footer.file_bytes() != Some(len) {
        return Err(damaged(footer_at, "it is not the snapshot that is referred to"));
    }
    let table_at = footer.table_at().expect("it ends before the file does");
    let table = file.read_at(table_at, footer.table_bytes())?;
    if head.table_crc(&table) != footer.table_crc {
        return Err(damaged(table_at, "the table of checksums is wrong"));
    }
    let (configuration, crcs) = table.split_at(footer.configuration_bytes as usize);
    let mut progress = ProgressLog::begin();
    let (dir, all) = (files.dir().display(), footer.content_bytes >> 20);
    let tell = |done: u64| {
        let done = done >> 20;
        let what = format_args!("opening {dir}: {done} of {all} MiB of snapshot {last_included}");
        progress.tell(what);
    };
    let crcs: Box<[u32]> = crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    let content_bytes = footer.content_bytes;
    Unverified { file: &file, content_bytes, crcs: &crcs }
        .verify(tell)?
        .map_err(|at| damaged(at, "the checksum of the content does not match"))?;
    let content = content::open(&file, files.path(&name), content_bytes, crcs, map)?;
    Ok(Verified { content, configuration: configuration.into(), below: head.below })
}
