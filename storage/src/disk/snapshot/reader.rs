//! Opens snapshots, and verifies them completely before they are used.

use std::sync::Arc;

use super::content::Unverified;
use super::{content, name};
use crate::disk::files::{File, Files};
use crate::disk::reading::progress_log::ProgressLog;
use crate::format::{
    BlockError, EarlierFiles, FOOTER_BYTES, HEAD_BYTES, SnapshotFileRef, SnapshotFooter,
    SnapshotHead, SnapshotRef,
};
use crate::snapshot::SnapshotFileId;
use crate::{EntryId, Snapshot, SnapshotBytes, SnapshotFile, SnapshotMeta, StorageError};

const WRONG_CONTENT: &str = "the checksum of the content does not match";

/// Builds the reference with which a new snapshot's header names the existing file `id`. Also
/// returns the earlier files that this file's own header refers to.
///
/// The file's header and footer are read and checked, so that no new snapshot depends on a missing
/// or corrupt file.
pub(super) fn reference_to(
    files: &Files,
    id: SnapshotFileId,
) -> Result<(SnapshotFileRef, EarlierFiles), StorageError> {
    let name = name(id);
    let damaged = |what: &str| files.damaged(&name, 0, what);
    let file = files.open_existing(&name)?.ok_or_else(|| damaged("it is missing"))?;
    let head = head_of(&file, id)?.ok_or_else(|| damaged("its head is gone"))?;

    let footer_at = file.len()?.saturating_sub(FOOTER_BYTES as u64);
    let footer = SnapshotFooter::decode(&file.read_at(footer_at, FOOTER_BYTES as u64)?);
    let (footer, footer_crc) =
        footer.map_err(|fault| files.damaged(&name, footer_at, fault.to_string()))?;
    Ok((SnapshotFileRef { id, content_bytes: footer.content_bytes, footer_crc }, head.below))
}

/// The header of the file `id`; `None` if it is invalid.
fn head_of(file: &File, id: SnapshotFileId) -> Result<Option<SnapshotHead>, StorageError> {
    if file.len()? < HEAD_BYTES as u64 {
        return Ok(None);
    }
    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?).ok();
    Ok(head.filter(|head| head.fits(id)))
}

/// Lists all files of the snapshot that ends at `last_included`: its newest file, and the files
/// that it reuses from earlier snapshots. Returns `None` if the list cannot be determined, because
/// a header is missing or invalid.
pub(crate) fn snapshot_files(
    files: &Files,
    last_included: EntryId,
) -> Result<Option<Vec<SnapshotFileId>>, StorageError> {
    let mut id = SnapshotFileId::from(last_included);
    let mut ids = vec![id];
    loop {
        let Some(file) = files.open_existing(&name(id))? else { return Ok(None) };
        let Some(head) = head_of(&file, id)? else { return Ok(None) };
        ids.extend(head.below.references().iter().map(|below| below.id));
        let EarlierFiles::Chain(next) = head.below else { return Ok(Some(ids)) };
        id = next.id;
    }
}

/// Opens and verifies the snapshot that the log refers to.
///
/// The caller may fall back on another snapshot only after [`StorageError::Damaged`]. An I/O error
/// or a newer format does not show that the file is corrupt.
pub(crate) fn open(
    files: &Files,
    reference: &SnapshotRef,
    cluster_id: u64,
    map: bool,
) -> Result<Snapshot, StorageError> {
    verified(files, reference.last_included, cluster_id, map, Some(&reference.into()))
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
    expected: Option<&SnapshotFileRef>,
) -> Result<Snapshot, StorageError> {
    let newest = verified_file(files, last_included.into(), cluster_id, map, expected)?;
    let mut below = Vec::new();
    let mut open = |expected: &SnapshotFileRef| {
        let file = verified_file(files, expected.id, cluster_id, map, Some(expected))?;
        below.push(SnapshotFile::with_id(expected.id, file.content));
        Ok::<_, StorageError>(file.below)
    };

    let mut next = newest.below;
    while let EarlierFiles::Chain(expected) = next {
        next = open(&expected)?;
    }
    for expected in next.references().iter().rev() {
        open(expected)?;
    }
    below.reverse();
    let meta = SnapshotMeta { last_included, configuration: newest.configuration };
    Ok(Snapshot::on(&below, meta, newest.content))
}

/// A file whose checksums match.
struct VerifiedFile {
    content: Arc<dyn SnapshotBytes>,
    configuration: Arc<[u8]>,
    below: EarlierFiles,
}

fn verified_file(
    files: &Files,
    id: SnapshotFileId,
    cluster_id: u64,
    map: bool,
    expected: Option<&SnapshotFileRef>,
) -> Result<VerifiedFile, StorageError> {
    let OpenFile { file, content_bytes, crcs, configuration, below } =
        open_file(files, id, cluster_id, expected)?;
    let name = name(id);
    let mut progress = ProgressLog::begin();
    let dir = files.dir().display();
    let last_included = id.last_included;
    let total_mib = content_bytes >> 20;
    let tell = |done: u64| {
        let done = done >> 20;
        let what =
            format_args!("opening {dir}: {done} of {total_mib} MiB of snapshot {last_included}");
        progress.log_if_due(what);
    };
    Unverified { file: &file, content_bytes, crcs: &crcs }
        .verify(tell)?
        .map_err(|at| files.damaged(&name, at, WRONG_CONTENT))?;
    let content = content::open(&file, files.path(&name), content_bytes, crcs, map)?;
    Ok(VerifiedFile { content, configuration, below })
}

/// Verifies the checksums of the file `id`, for a [scrub](crate::Scrubber::scrub). The
/// earlier files that its header refers to are not verified here.
pub(crate) fn scrub(
    files: &Files,
    id: SnapshotFileId,
    cluster_id: u64,
    should_continue: &mut dyn FnMut(u64) -> bool,
) -> Result<(), StorageError> {
    let OpenFile { file, content_bytes, crcs, .. } = open_file(files, id, cluster_id, None)?;
    Unverified { file: &file, content_bytes, crcs: &crcs }
        .verify_while(should_continue)?
        .map_err(|at| files.damaged(&name(id), at, WRONG_CONTENT))
}

/// A file whose header, footer and checksum table are verified, but whose content is not.
struct OpenFile {
    file: File,
    content_bytes: u64,
    /// The CRC of each chunk of the content.
    crcs: Box<[u32]>,
    configuration: Arc<[u8]>,
    below: EarlierFiles,
}

fn open_file(
    files: &Files,
    id: SnapshotFileId,
    cluster_id: u64,
    expected: Option<&SnapshotFileRef>,
) -> Result<OpenFile, StorageError> {
    let name = name(id);
    let damaged = |offset: u64, what: &str| files.damaged(&name, offset, what);
    let Some(file) = files.open_existing(&name)? else {
        return Err(damaged(0, "it is missing"));
    };

    let len = file.len()?;
    let least = (HEAD_BYTES + FOOTER_BYTES) as u64;
    if len < least {
        return Err(damaged(len, "it is cut short"));
    }

    let fault = |offset: u64, fault: BlockError| match fault {
        BlockError::Newer(_) => files.foreign(&name, fault.to_string()),
        BlockError::Damaged => damaged(offset, &fault.to_string()),
    };
    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?);
    let head = head.map_err(|why| fault(0, why))?;
    if head.cluster_id != cluster_id || !head.fits(id) {
        return Err(damaged(0, "it is another snapshot than its name says"));
    }

    let footer_at = len - FOOTER_BYTES as u64;
    let footer = SnapshotFooter::decode(&file.read_at(footer_at, FOOTER_BYTES as u64)?);
    let (footer, crc) = footer.map_err(|why| fault(footer_at, why))?;
    let is_expected = expected.is_none_or(|expected| {
        (crc, footer.content_bytes) == (expected.footer_crc, expected.content_bytes)
    });
    if !is_expected || footer.last_included != id.last_included || footer.file_bytes() != Some(len)
    {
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
