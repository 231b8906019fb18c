//! Opens snapshots, and verifies them completely before they are used.

use std::sync::Arc;

use super::content::Unverified;
use super::{content, name};
use crate::disk::files::{File, Files};
use crate::disk::reading::progress_log::ProgressLog;
use crate::format::{
    BlockFault, FOOTER_BYTES, HEAD_BYTES, SnapshotFooter, SnapshotHead, SnapshotRef,
};
use crate::{EntryId, Part, Snapshot, SnapshotBytes, SnapshotMeta, StorageError};

const WRONG_CONTENT: &str = "the checksum of the content does not match";

/// The reference to the last of `parts`, for a new snapshot that builds on them.
///
/// Reads the head and footer of each part's file and checks that they form a chain, so that the new
/// snapshot does not depend on a missing or damaged file.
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
            return Err(damaged("it builds on a different snapshot than before"));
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

/// The head of the snapshot file for `last_included`; `None` if it is invalid.
fn head_of(file: &File, last_included: EntryId) -> Result<Option<SnapshotHead>, StorageError> {
    if file.len()? < HEAD_BYTES as u64 {
        return Ok(None);
    }
    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?).ok();
    Ok(head.filter(|head| head.below.is_none_or(|below| is_before(&below, last_included))))
}

/// Lists the files of the snapshot up to `last_included`, each by its last entry: the snapshot's
/// own, and those it builds on. Returns `None` if one is missing or has a bad head.
pub(crate) fn files_of(
    files: &Files,
    last_included: EntryId,
) -> Result<Option<Vec<EntryId>>, StorageError> {
    let mut ids = Vec::new();
    let mut next = Some(last_included);
    while let Some(id) = next {
        let Some(file) = files.open_existing(&name(id))? else { return Ok(None) };
        let Some(head) = head_of(&file, id)? else { return Ok(None) };
        ids.push(id);
        next = head.below.map(|below| below.last_included);
    }
    Ok(Some(ids))
}

/// Whether `below` ends before `id`, as the file that a snapshot builds on must.
fn is_before(below: &SnapshotRef, id: EntryId) -> bool {
    below.last_included.index < id.index
}

/// Opens and verifies the snapshot that the log refers to. Only after [`StorageError::Damaged`] may
/// the caller fall back on another snapshot.
pub(crate) fn open(
    files: &Files,
    reference: &SnapshotRef,
    cluster_id: u64,
    map: bool,
) -> Result<Snapshot, StorageError> {
    verified(files, reference.last_included, cluster_id, map, Some(reference))
}

/// Opens and verifies the snapshot up to `last_included`, whether or not the log refers to it.
pub(crate) fn open_alone(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
) -> Result<Snapshot, StorageError> {
    verified(files, last_included, cluster_id, true, None)
}

/// Opens the snapshot up to `last_included` and verifies all its files. The newest file must match
/// `expected`, if that is given.
fn verified(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    map: bool,
    expected: Option<&SnapshotRef>,
) -> Result<Snapshot, StorageError> {
    let newest = verified_file(files, last_included, cluster_id, map, expected)?;
    let mut below = Vec::new();
    let mut next = newest.below;
    while let Some(expected) = next {
        let file = verified_file(files, expected.last_included, cluster_id, map, Some(&expected))?;
        below.push(Part::new(expected.last_included, file.content));
        next = file.below;
    }
    below.reverse();
    let meta = SnapshotMeta { last_included, configuration: newest.configuration };
    Ok(Snapshot::on(&below, meta, newest.content))
}

/// A file whose checksums are right.
struct VerifiedFile {
    content: Arc<dyn SnapshotBytes>,
    configuration: Arc<[u8]>,
    below: Option<SnapshotRef>,
}

fn verified_file(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    map: bool,
    expected: Option<&SnapshotRef>,
) -> Result<VerifiedFile, StorageError> {
    let OpenFile { file, content_bytes, crcs, configuration, below } =
        open_file(files, last_included, cluster_id, expected)?;
    let name = name(last_included);
    let mut progress = ProgressLog::begin();
    let dir = files.dir().display();
    let total_mib = content_bytes >> 20;
    let tell = |done: u64| {
        let done = done >> 20;
        let what =
            format_args!("opening {dir}: {done} of {total_mib} MiB of snapshot {last_included}");
        progress.tell(what);
    };
    Unverified { file: &file, content_bytes, crcs: &crcs }
        .verify(tell)?
        .map_err(|at| files.damaged(&name, at, WRONG_CONTENT))?;
    let content = content::open(&file, files.path(&name), content_bytes, crcs, map)?;
    Ok(VerifiedFile { content, configuration, below })
}

/// Verifies the one file that is named by `last_included`, for a [scrub](crate::Scrubber::scrub).
pub(crate) fn scrub(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    goes_on: &mut dyn FnMut(u64) -> bool,
) -> Result<(), StorageError> {
    let OpenFile { file, content_bytes, crcs, .. } =
        open_file(files, last_included, cluster_id, None)?;
    Unverified { file: &file, content_bytes, crcs: &crcs }
        .verify_while(goes_on)?
        .map_err(|at| files.damaged(&name(last_included), at, WRONG_CONTENT))
}

/// A file of which all is verified but the content.
struct OpenFile {
    file: File,
    content_bytes: u64,
    /// The CRC of each chunk of the content.
    crcs: Box<[u32]>,
    configuration: Arc<[u8]>,
    below: Option<SnapshotRef>,
}

fn open_file(
    files: &Files,
    last_included: EntryId,
    cluster_id: u64,
    expected: Option<&SnapshotRef>,
) -> Result<OpenFile, StorageError> {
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
    let is_expected = expected.is_none_or(|expected| {
        (crc, footer.content_bytes) == (expected.footer_crc, expected.content_bytes)
    });
    if !is_expected || footer.last_included != last_included || footer.file_bytes() != Some(len) {
        return Err(damaged(footer_at, "it is not the snapshot that is referred to"));
    }

    let table_at = footer.table_at().expect("it ends before the file does");
    let table = file.read_at(table_at, footer.table_bytes())?;
    if head.table_crc(&table) != footer.table_crc {
        return Err(damaged(table_at, "the table of checksums is wrong"));
    }

    let (configuration, crcs) = table.split_at(footer.configuration_bytes as usize);
    Ok(OpenFile {
        file,
        content_bytes: footer.content_bytes,
        crcs: crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
        configuration: configuration.into(),
        below: head.below,
    })
}
