//! Crash recovery: opens a data directory and rebuilds the state from its files.
//!
//! Recovery first locks the directory, and checks that it belongs to the expected node and cluster.
//! It then runs in three phases:
//!
//! 1. **Verify.** It reads the log, the current snapshot and the file `VOTE`, which has a second
//!    copy of the term and vote. It verifies their checksums. This phase writes nothing, so a
//!    directory that is rejected stays intact for inspection and repair.
//! 2. **Make durable.** It replaces the last segment with a synced copy. If the preceding segment
//!    lacks its closing record (*seal*), it writes that record. It then syncs the directory, and
//!    writes the newest term and vote to `VOTE` again.
//! 3. **Clean up.** It removes obsolete files, and returns the persister.
//!
//! A crash during any phase leaves a directory that can be recovered again.
//!
//! # Torn writes and corruption
//!
//! A torn write at the end of the log is the normal result of a crash. Discarding it is safe,
//! because its sync never completed and so it was never acknowledged. Any other defect is
//! corruption, and may affect acknowledged data. Truncating the log at the defect could lose
//! committed entries, so recovery fails with an error that names the file and the offset.
//! `reading::scan` explains how the two cases are distinguished.
//!
//! The exception is corrupt data that can be rebuilt from elsewhere:
//!
//! - the current snapshot, if the previous snapshot and the log after it were kept;
//! - a copy of the term and vote in `VOTE`, because the log has them too;
//! - a last batch that contains only a term and vote, because `VOTE` has them too;
//! - the header of a seal.
//!
//! Corruption in data that recovery does not read, such as the content of the previous snapshot,
//! does not prevent a start either.
//!
//! # Why readable does not mean durable
//!
//! After a process crash, the page cache may contain a complete batch that was never synced.
//! Recovery cannot tell it from a durable batch, and the node may acknowledge its entries after the
//! restart. A later power failure must not remove them, which is the reason for phase 2. The same
//! applies to renames and to `VOTE`.

use std::collections::VecDeque;
use std::sync::Arc;

use super::directory::{self, DirectoryAnchor, TEMP_SUFFIX};
use super::files::{File, Files};
use super::lock_file::LockFile;
use super::reading::log_reader::{self, ClosedSegment, LastSegment, Log, ReadScope};
use super::reading::replay::Replay;
use super::reading::scan::Scan;
use super::remover::Remover;
use super::segment::{self, BatchesEnd, Segment, zero};
use super::spill::Spills;
use super::vote::{self, VoteFile};
use super::wal::{Closed, Wal, segment_bytes_for};
use super::{DiskOptions, DiskPersister, DiskStage, FilesBySnapshot, snapshot};
use crate::format::{
    BatchHeader, Changes, HEAD_BYTES, Identity, LogState, SECTOR_BYTES, SegmentHead,
    batch_without_entries, reencode_batch, seal_frame,
};
use crate::fs::OpenMode;
use crate::log_shape::LogShape;
use crate::{EntryId, Recovered, Snapshot, SnapshotFile, StorageError, StorageId};

/// Opens the directory of `files`, or makes a new one.
pub(crate) fn open(
    files: Arc<Files>,
    options: &DiskOptions,
) -> Result<DiskPersister, StorageError> {
    let segment_bytes = segment_bytes_for(options.segment_bytes, files.block_bytes());
    let segment_bytes = segment_bytes.next_multiple_of(HEAD_BYTES as u64);
    files.create_dir()?;
    let lock = LockFile::acquire(&files)?;
    let (identity, mut storage_id) =
        directory::identity_for(&files, options.node_id, options.cluster_id, segment_bytes)?;
    let VerifiedDirectory { log, shape, recovered, current_is_damaged } =
        read_and_verify(&files, identity, options.map_files, segment_bytes)?;
    let snapshot_files = snapshot_files(&files, &log.replay.state, recovered.snapshot.as_ref());
    let was_diverged = directory::is_diverged(&files)?;

    lock.describe(&files, options.node_id)?;
    let OpenFiles { wal, vote, leftovers } =
        make_durable(&files, identity, &log, segment_bytes, options)?;

    // The oldest format of the identity file has no storage id.
    if storage_id == StorageId::default() {
        let is_blank = recovered.snapshot.is_none() && recovered.entries.is_empty();
        storage_id = if is_blank { StorageId::of_new() } else { StorageId::of_former() };
        directory::write_identity(&files, identity, storage_id)?;
    }

    let mut persister = DiskPersister {
        anchor: DirectoryAnchor::find(&files)?,
        snapshot_files,
        snapshots: Arc::new(DiskStage {
            files: Arc::clone(&files),
            cluster_id: identity.cluster_id,
            reserved_space: wal.reserved_space(),
            map: options.map_files,
            spills: Spills::new(&files),
        }),
        remover: options.prepare_spares.then(|| Remover::new(Arc::clone(&files))),
        files,
        identity,
        storage_id,
        state: log.replay.state,
        shape,
        wal,
        vote,
        current_is_damaged,
        was_diverged,
        needed: Arc::default(),
        recovered: Some(recovered),
        failure: None,
        _lock: lock,
    };
    if let Some(remover) = &mut persister.remover {
        remover.remove(leftovers);
    }

    let segments_before_gap = log.segments_before_gap.iter().map(|number| segment::name(*number));
    persister.remove_obsolete(segments_before_gap.collect())?;
    Ok(persister)
}

/// Lists the files of the current and the previous snapshot in `state`. `opened` is the snapshot
/// that recovery has already opened, whose headers need not be read again.
fn snapshot_files(files: &Files, state: &LogState, opened: Option<&Snapshot>) -> FilesBySnapshot {
    let known = [state.current, state.previous].into_iter().flatten();
    let of = |id: EntryId| match opened.filter(|opened| opened.meta.last_included == id) {
        Some(opened) => Some(opened.files().iter().map(SnapshotFile::id).collect()),
        // This snapshot is only a fallback, so an unreadable one does not prevent the start.
        None => snapshot::snapshot_files(files, id).unwrap_or_else(|error| {
            log::warn!("{error}; keeping the older snapshots for now");
            None
        }),
    };
    known.map(|reference| (reference.last_included, of(reference.last_included))).collect()
}

/// The verified content of a directory.
pub(crate) struct VerifiedDirectory {
    pub(crate) log: Log,
    pub(crate) shape: LogShape,
    pub(crate) recovered: Recovered,
    pub(crate) current_is_damaged: bool,
}

/// Reads and verifies the snapshot and the log, without changing anything. `map` says whether files
/// are memory-mapped.
pub(crate) fn read_and_verify(
    files: &Files,
    identity: Identity,
    map: bool,
    segment_bytes: u64,
) -> Result<VerifiedDirectory, StorageError> {
    let slot = vote::read(files)?;
    let read = |extent| log_reader::read(files, identity, slot, (map, segment_bytes), extent);
    let mut log = read(ReadScope::WithoutStandby)?;
    let (snapshot, current_is_damaged) = match current_snapshot(files, identity, &log, map)? {
        Ok(current) => (current, false),
        Err(damage) => {
            log::warn!(
                "{damage}; trying to recover from the previous snapshot and the log instead"
            );
            // Read the log again, this time from the end of the previous snapshot.
            drop(log);
            log = read(ReadScope::All)?;
            let previous = log.replay.state.previous;
            let open = |reference| snapshot::open(files, reference, identity.cluster_id, map);
            (previous.as_ref().map(open).transpose()?, true)
        }
    };
    let (shape, recovered) = assemble(files, &mut log.replay, snapshot)?;
    Ok(VerifiedDirectory { log, shape, recovered, current_is_damaged })
}

/// The files that the persister writes to.
struct OpenFiles {
    wal: Wal,
    vote: VoteFile,
    /// Files that are still to be removed.
    leftovers: Vec<String>,
}

/// Makes the recovered log durable. Its end may so far be only in the page cache.
fn make_durable(
    files: &Arc<Files>,
    identity: Identity,
    log: &Log,
    segment_bytes: u64,
    options: &DiskOptions,
) -> Result<OpenFiles, StorageError> {
    let mut leftovers = clear_temp_files(files, options.prepare_spares)?;
    let active = match rewrite_last_segment(files, segment_bytes, &log.last, &[]) {
        Err(error) if error.is_out_of_space() && !leftovers.is_empty() => {
            let active = rewrite_last_segment(files, segment_bytes, &log.last, &leftovers);
            leftovers.clear();
            active
        }
        other => other,
    }?;
    seal_previous_segment(files, log.closed.last())?;
    let vote = VoteFile::open(files, identity)?;
    files.sync_dir()?;
    let state = &log.replay.state;
    if state.generation.0 > 0 {
        // Write the term and vote to `VOTE` again, because that copy may also be only in the page
        // cache. This comes last, because the copy names the log batch with the same values, and
        // must never name a batch that is not durable.
        let batch = log.hard_state_batch.unwrap_or((0, false));
        vote.write((state.generation, state.hard_state), batch)?;
    }

    let standby = log.standby.iter().map(|segment| (segment.number, segment.last_index));
    let closed = log.closed.iter().map(|segment| (segment.head.number, segment.last_index));
    let closed: VecDeque<Closed> =
        standby.chain(closed).map(|(number, last_index)| Closed { number, last_index }).collect();
    let wal = Wal::new(Arc::clone(files), segment_bytes, options.prepare_spares, closed, active);
    Ok(OpenFiles { wal, vote, leftovers })
}

/// Opens the current snapshot, if there is one. The inner error is corruption from which the caller
/// can recover by using the previous snapshot and the log. The outer error is fatal.
fn current_snapshot(
    files: &Files,
    identity: Identity,
    log: &Log,
    map: bool,
) -> Result<Result<Option<Snapshot>, StorageError>, StorageError> {
    let Some(current) = log.replay.state.current else { return Ok(Ok(None)) };
    match snapshot::open(files, &current, identity.cluster_id, map) {
        Ok(snapshot) => Ok(Ok(Some(snapshot))),
        Err(error @ StorageError::Damaged { .. }) if !current.resets_log => Ok(Err(error)),
        Err(error) => Err(error),
    }
}

/// Moves the entries after the snapshot out of `replay`, and checks that the snapshot and the log
/// are consistent with each other.
fn assemble(
    files: &Files,
    replay: &mut Replay,
    snapshot: Option<Snapshot>,
) -> Result<(LogShape, Recovered), StorageError> {
    let base = snapshot.as_ref().map_or(EntryId::default(), |found| found.meta.last_included);
    let start = replay.start_index();
    let end = replay.state.last_index;
    let contradiction = |what: String| {
        let name = if base.index == 0 { segment::name(1) } else { snapshot::name(base) };
        Err(files.damaged(&name, 0, what))
    };

    let floor = replay.state.retention_floor();
    if floor > base.index {
        return contradiction(format!("{base} lies before the previous snapshot, at {floor}"));
    }
    if base.index < start || base.index > end {
        return contradiction(format!("{base} is outside the log, {} to {end}", start + 1));
    }

    let mut entries = std::mem::take(&mut replay.entries);
    let covered = usize::try_from(base.index - start).expect("no more than there are entries");
    let last_covered = entries.drain(..covered).next_back().map(|entry| entry.id);
    let at_start = replay.start_term.map(|term| EntryId::new(start, term));
    if let Some(found) = last_covered.or(at_start).filter(|found| *found != base) {
        return contradiction(format!("the log has {found} where the snapshot has {base}"));
    }
    if let Some(first) = entries.first().filter(|first| first.id.term < base.term) {
        return contradiction(format!("the log has {} after the snapshot's {base}", first.id));
    }

    let hard_state = replay.state.hard_state;
    let shape = LogShape::from_entries(hard_state, base, &entries);
    replay.state.last_term = Some(shape.last().term);
    assert_eq!(end, shape.last().index, "the log and its shape agree");
    Ok((shape, Recovered { hard_state, snapshot, entries }))
}

/// Deletes the temporary files that a crash has left.
///
/// With `in_background` it only renames the files, and returns the new names for a background
/// thread to delete. Deleting a large snapshot can take a second on a file system that sends
/// discard (TRIM) commands to its disk.
fn clear_temp_files(files: &Files, in_background: bool) -> Result<Vec<String>, StorageError> {
    let mut leftovers = Vec::new();
    for name in files.list()?.into_iter().filter(|name| name.ends_with(TEMP_SUFFIX)) {
        if in_background {
            leftovers.extend(rename_for_removal(files, &name)?);
        } else {
            files.unlink(&name)?;
        }
    }
    Ok(leftovers)
}

/// Renames an obsolete file to a random temporary name, and returns that name. If the disk has no
/// space for the rename, removes the file at once.
pub(crate) fn rename_for_removal(
    files: &Files,
    name: &str,
) -> Result<Option<String>, StorageError> {
    let temp_name = format!("left-{:016x}{TEMP_SUFFIX}", fastrand::u64(..));
    match files.rename(name, &temp_name) {
        Ok(()) => Ok(Some(temp_name)),
        Err(error) if error.is_out_of_space() => files.unlink(name).map(|()| None),
        Err(error) => Err(error),
    }
}

/// Makes the last segment's batches durable by copying them into a new zero-filled file, which
/// atomically replaces the segment.
///
/// Syncing the existing file would not be enough, for two reasons:
/// - If the previous process stopped after a failed sync, the batches may be readable from pages
///   that the kernel considers clean and will never write. A sync would succeed without making them
///   durable.
/// - The remains of a torn write may follow the last valid batch. New batches must be written over
///   zeros, or the next recovery could not distinguish a torn write from corruption.
///
/// The new file's header records the copied batches as its *born batches*. They are synced before
/// the file gets its final name, so a later defect in them is always corruption and never a torn
/// write.
///
/// The copy is skipped if nothing has been written to the segment since it was created. The segment
/// must also use the current block size, and must not be a recycled segment (see
/// `format::sector_sums`).
///
/// `leftovers` are obsolete files whose space is needed because the disk is full. One of them may
/// be reused for the copy, and the others are removed.
fn rewrite_last_segment(
    files: &Files,
    segment_bytes: u64,
    last: &LastSegment,
    leftovers: &[String],
) -> Result<Segment, StorageError> {
    let LastSegment { head, bytes, end, is_torn, lost } = last;
    let mut next_batch = end.next_batch;
    let name = segment::name(head.number);
    let is_unchanged_since_creation =
        next_batch - head.first_batch == head.born_batches && head.sums_crc.is_none();
    let is_aligned = u64::from(head.block_bytes) == files.block_bytes();
    if is_unchanged_since_creation && is_aligned && !is_torn && lost.is_none() {
        return Ok(Segment::new(files.open(&name, OpenMode::WriteLog)?, head, *end));
    }

    // Copy the valid batches. Each batch contains the *salt*, a random number that identifies its
    // file, so it is re-encoded with a new salt. A stale sector of the old file can then never be
    // accepted as part of the new one.
    let salt = fastrand::u64(..);
    let mut chain = head.previous_chain;
    let mut content = Vec::with_capacity(bytes.len());
    let mut scan = Scan::new(head);
    while scan.number() < next_batch {
        let (_, batch) = scan.batch(&bytes[scan.at()..]).expect("the batch was verified");
        let at = content.len();
        content.extend_from_slice(batch);
        chain = reencode_batch(&mut content[at..], salt, chain);
    }

    // Rebuild a lost last batch from the second copy of the hard state.
    if let Some(slot) = lost {
        let hard_state = Some((slot.generation, slot.hard_state));
        let changes = Changes { hard_state, ..Changes::default() };
        let header = BatchHeader {
            salt,
            number: next_batch,
            previous_chain: chain,
            changes,
            ..BatchHeader::default()
        };
        let batch;
        (batch, chain) = batch_without_entries(header);
        content.extend_from_slice(&batch);
        next_batch += 1;
    }

    let head = SegmentHead {
        salt,
        file_bytes: segment_bytes_for(segment_bytes, files.whole_blocks(content.len() as u64)),
        born_batches: next_batch - head.first_batch,
        sums_crc: None,
        block_bytes: files.block_bytes() as u32,
        ..*head
    };
    let temp_name = format!("{name}{TEMP_SUFFIX}");
    let file = match reuse_leftover(files, leftovers, &temp_name, head.file_bytes)? {
        Some(file) => file,
        None => files.open(&temp_name, OpenMode::CreateLog)?,
    };
    file.write_at(&content, HEAD_BYTES as u64)?;
    let end_at = (HEAD_BYTES + content.len()) as u64;
    zero(&file, end_at, head.file_bytes)?;
    let file = segment::publish(files, &temp_name, file, &head)?;
    Ok(Segment::new(file, &head, BatchesEnd { at: files.whole_blocks(end_at), next_batch, chain }))
}

/// Removes `leftovers`, except that one file of exactly `len` bytes is renamed to `temp_name` and
/// returned for reuse.
///
/// Some file systems free the space of a deleted file only after a delay. Overwriting an existing
/// file lets a node start on a full disk regardless. The caller overwrites the whole file, so none
/// of its old content survives.
fn reuse_leftover(
    files: &Files,
    leftovers: &[String],
    temp_name: &str,
    len: u64,
) -> Result<Option<File>, StorageError> {
    let mut taken = None;
    for name in leftovers {
        let has_right_size = |file: File| file.len().map(|found| found == len);
        if taken.is_none() && files.open_existing(name)?.map_or(Ok(false), has_right_size)? {
            match files.rename(name, temp_name) {
                Ok(()) => {
                    // The file may have been a segment. Sync the rename, so that a power cut cannot
                    // bring the old name back on overwritten content.
                    files.sync_dir()?;
                    taken = Some(files.open(temp_name, OpenMode::WriteLog)?);
                    continue;
                }
                Err(error) if error.is_out_of_space() => {}
                Err(error) => return Err(error),
            }
        }
        files.unlink(name)?;
    }
    Ok(taken)
}

/// Writes the *seal*, the record that closes a segment, to the second-to-last segment if it is
/// missing or invalid there.
///
/// A seal asserts that the next segment exists, and that segment's name may so far be only in the
/// page cache. The directory is therefore synced first. Otherwise a power failure could keep the
/// seal and lose the name, and the next recovery would report a lost segment.
fn seal_previous_segment(
    files: &Files,
    before: Option<&ClosedSegment>,
) -> Result<(), StorageError> {
    match before {
        Some(before) if !before.is_sealed => {
            files.sync_dir()?;
            let name = segment::name(before.head.number);
            let BatchesEnd { at, next_batch, chain } = before.end;
            if at.is_multiple_of(files.block_bytes()) {
                let file = files.open(&name, OpenMode::Write)?;
                return Segment::new(file, &before.head, before.end).seal();
            }
            // The seal would share a block with the last batch, and a power cut during the write
            // could destroy both. So the whole file is replaced.
            let mut bytes =
                files.open(&name, OpenMode::Read)?.read_at(0, before.head.file_bytes)?;
            let frame = seal_frame(before.head.salt, next_batch, chain);
            bytes[at as usize..][..SECTOR_BYTES].copy_from_slice(&frame);
            files.write_atomically(&name, &bytes)?;
            files.sync_dir()
        }
        _ => Ok(()),
    }
}
