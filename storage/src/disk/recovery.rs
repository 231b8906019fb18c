//! Opens a directory. Nothing is changed before everything has been read and judged; then all of it is made durable again, and
//! only then the directory is in service.

use std::collections::VecDeque;
use std::sync::Arc;

use super::directory::{self, ASIDE_SUFFIX, InPlace};
use super::files::{File, Files};
use super::lock_file::LockFile;
use super::reading::log_reader::{self, ClosedSegment, Extent, LastSegment, Log};
use super::reading::replay::Replay;
use super::reading::scan::Scan;
use super::remover::Remover;
use super::segment::{self, BatchesEnd, Segment, zero};
use super::vote::{self, VoteFile};
use super::wal::{Closed, Wal, segment_bytes_for};
use super::{DiskOptions, DiskPersister, DiskStage, FilesOf, snapshot};
use crate::format::{
    BatchHeader, Changes, HEAD_BYTES, Identity, SECTOR_BYTES, SegmentHead, StateCopy, bare_batch,
    restamp, seal_frame,
};
use crate::fs::OpenMode;
use crate::log_shape::LogShape;
use crate::{EntryId, Recovered, Snapshot, StorageError, StorageId};

/// Opens the directory of `files`, or makes a new one.
pub(crate) fn open(
    files: Arc<Files>,
    options: &DiskOptions,
) -> Result<DiskPersister, StorageError> {
    let segment_bytes = segment_bytes_for(options.segment_bytes, files.block_bytes());
    let segment_bytes = segment_bytes.next_multiple_of(HEAD_BYTES as u64);
    files.create_dir()?;
    let lock = LockFile::acquire(&files)?;
    let (identity, mut directory) =
        directory::identity_for(&files, options.node_id, options.cluster_id, segment_bytes)?;
    let how = (options.map_files, segment_bytes);
    let Judged { log, shape, recovered, current_is_damaged } = judge(&files, identity, how)?;
    let files_of = files_of(&files, &log.replay.state, recovered.snapshot.as_ref());
    lock.describe(&files, options.node_id)?;
    let Durable { wal, vote, leftovers } =
        make_durable(&files, identity, &log, segment_bytes, options)?;
    if directory == StorageId::default() {
        let is_blank = recovered.snapshot.is_none() && recovered.entries.is_empty();
        directory = if is_blank { StorageId::of_new() } else { StorageId::of_former() };
        directory::renumber(&files, identity, directory)?;
    }
    let mut persister = DiskPersister {
        in_place: InPlace::find(&files)?,
        files_of,
        snapshots: Arc::new(DiskStage {
            files: Arc::clone(&files),
            cluster_id: identity.cluster_id,
            reserved_space: wal.reserved_space(),
            map: options.map_files,
        }),
        remover: options.prepare_spares.then(|| Remover::new(Arc::clone(&files))),
        files,
        identity,
        directory,
        state: log.replay.state,
        shape,
        wal,
        vote,
        current_is_damaged,
        recovered: Some(recovered),
        failure: None,
        _lock: lock,
    };
    if let Some(remover) = &mut persister.remover {
        remover.remove(leftovers);
    }
    persister
        .remove_obsolete(log.stragglers.iter().map(|number| segment::name(*number)).collect())?;
    Ok(persister)
}

/// The files of the snapshots that `state` refers to, of which `opened` is open.
fn files_of(files: &Files, state: &StateCopy, opened: Option<&Snapshot>) -> FilesOf {
    let known = [state.current, state.previous].into_iter().flatten();
    let of = |id: EntryId| match opened.filter(|opened| opened.meta.last_included == id) {
        Some(opened) => Some(opened.parts().iter().map(|part| part.last_included).collect()),
        // It is not needed now: if it cannot be read, that is no reason not to start.
        None => snapshot::files_of(files, id).unwrap_or_else(|error| {
            log::warn!("{error}; older snapshots stay for now");
            None
        }),
    };
    known.map(|reference| (reference.last_included, of(reference.last_included))).collect()
}

/// The verified content of a directory, as far as it is needed.
pub(crate) struct Judged {
    pub(crate) log: Log,
    pub(crate) shape: LogShape,
    pub(crate) recovered: Recovered,
    pub(crate) current_is_damaged: bool,
}

/// Reads and verifies the snapshot and the log; changes nothing. `how` says whether files are mapped, and how long segments
/// are.
pub(crate) fn judge(
    files: &Files,
    identity: Identity,
    how: (bool, u64),
) -> Result<Judged, StorageError> {
    let slot = vote::read(files)?;
    let read = |extent| log_reader::read(files, identity, slot, how, extent);
    let mut log = read(Extent::WithoutStandby)?;
    let (snapshot, current_is_damaged) = match current_snapshot(files, identity, &log, how.0)? {
        Ok(current) => (current, false),
        Err(damage) => {
            log::warn!("{damage}; the previous snapshot and the log are to stand in for it");
            // The log begins at the end of the previous snapshot.
            drop(log);
            log = read(Extent::All)?;
            let previous = log.replay.state.previous;
            let open = |reference| snapshot::open(files, reference, identity.cluster_id, how.0);
            (previous.as_ref().map(open).transpose()?, true)
        }
    };
    let (shape, recovered) = assemble(files, &mut log.replay, snapshot)?;
    Ok(Judged { log, shape, recovered, current_is_damaged })
}

/// The files that are written to from now on.
struct Durable {
    wal: Wal,
    vote: VoteFile,
    /// Files that are still to be removed.
    leftovers: Vec<String>,
}

/// Makes the log durable, of which the end may have been in the page cache only.
fn make_durable(
    files: &Arc<Files>,
    identity: Identity,
    log: &Log,
    segment_bytes: u64,
    options: &DiskOptions,
) -> Result<Durable, StorageError> {
    let mut leftovers = unfinished(files, options.prepare_spares)?;
    let active = match rehome(files, segment_bytes, &log.last, &[]) {
        Err(error) if error.is_for_want_of_space() && !leftovers.is_empty() => {
            let active = rehome(files, segment_bytes, &log.last, &leftovers);
            leftovers.clear();
            active
        }
        other => other,
    }?;
    seal_the_one_before(files, log.closed.last())?;
    let vote = VoteFile::open(files, identity)?;
    files.sync_dir()?;
    let state = &log.replay.state;
    if state.generation.0 > 0 {
        // The slot is written again, since it may be in the page cache only; and only now, since a slot must not attest a
        // batch that is not durable.
        let batch = log.hard_state_batch.unwrap_or((0, false));
        vote.write((state.generation, state.hard_state), batch)?;
    }
    let standby = log.standby.iter().map(|segment| (segment.number, segment.last_index));
    let closed = log.closed.iter().map(|segment| (segment.head.number, segment.last_index));
    let closed: VecDeque<Closed> =
        standby.chain(closed).map(|(number, last_index)| Closed { number, last_index }).collect();
    let wal = Wal::new(Arc::clone(files), segment_bytes, options.prepare_spares, closed, active);
    Ok(Durable { wal, vote, leftovers })
}

/// The current snapshot, if there is one. After the inner error, the previous snapshot and the log can replace it.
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

/// The log behind the snapshot, and its shape. Takes the entries out of `replay`.
fn assemble(
    files: &Files,
    replay: &mut Replay,
    snapshot: Option<Snapshot>,
) -> Result<(LogShape, Recovered), StorageError> {
    let base = snapshot.as_ref().map_or(EntryId::default(), |found| found.meta.last_included);
    let (start, end) = (replay.start_index(), replay.state.last_index);
    let contradiction = |what: String| {
        let name = if base.index == 0 { segment::name(1) } else { snapshot::name(base) };
        Err(files.damaged(&name, 0, what))
    };
    if base.index < start || base.index > end {
        return contradiction(format!("{base} is outside the log, {} to {end}", start + 1));
    }
    let mut entries = std::mem::take(&mut replay.entries);
    let covered = usize::try_from(base.index - start).expect("no more than there are entries");
    if let Some(last) = entries.drain(..covered).next_back()
        && last.id != base
    {
        return contradiction(format!("the log has {} where the snapshot has {base}", last.id));
    }
    let hard_state = replay.state.hard_state;
    let shape = LogShape::of(hard_state, base, &entries);
    replay.state.last_term = Some(shape.last().term);
    assert_eq!(end, shape.last().index, "the log and its shape agree");
    Ok((shape, Recovered { hard_state, snapshot, entries }))
}

/// Deletes files that a crash left unfinished; or only gives them other names and returns those, to be removed `later`. A file
/// system that tells its disk of free blocks may take a second for a large snapshot.
fn unfinished(files: &Files, later: bool) -> Result<Vec<String>, StorageError> {
    let mut leftovers = Vec::new();
    for name in files.list()?.into_iter().filter(|name| name.ends_with(ASIDE_SUFFIX)) {
        if later {
            leftovers.extend(set_aside(files, &name)?);
        } else {
            files.unlink(&name)?;
        }
    }
    Ok(leftovers)
}

/// Gives an unneeded file a random name, and returns that. On a disk without room for another name, removes the file at once.
pub(crate) fn set_aside(files: &Files, name: &str) -> Result<Option<String>, StorageError> {
    let aside = format!("left-{:016x}{ASIDE_SUFFIX}", fastrand::u64(..));
    match files.rename(name, &aside) {
        Ok(()) => Ok(Some(aside)),
        Err(error) if error.is_for_want_of_space() => files.unlink(name).map(|()| None),
        Err(error) => Err(error),
    }
}

/// Makes the last segment's batches durable, by copying them into a new file that takes its name.
///
/// They can be read, but after a crash of the process alone, or a sync that failed, they may be in the page cache only, on pages
/// that the system will not write again; and behind them may stand the rest of a torn write. A segment that holds only the
/// batches that it was born with was synced before it got its name. It stays, if its file was full of zeros before.
///
/// The new file may have the room of `leftovers`, which are gone then.
fn rehome(
    files: &Files,
    segment_bytes: u64,
    last: &LastSegment,
    leftovers: &[String],
) -> Result<Segment, StorageError> {
    let LastSegment { head, bytes, end, is_torn, lost } = last;
    let mut next_batch = end.next_batch;
    let name = segment::name(head.number);
    let is_as_born = next_batch - head.first_batch == head.born_batches && head.sums_crc.is_none();
    let is_aligned = u64::from(head.block_bytes) == files.block_bytes();
    if is_as_born && is_aligned && !is_torn && lost.is_none() {
        return Ok(Segment::new(files.open(&name, OpenMode::WriteLog)?, head, *end));
    }
    let salt = fastrand::u64(..);
    let mut chain = head.previous_chain;
    let mut content = Vec::with_capacity(bytes.len());
    let mut scan = Scan::new(head);
    while scan.number() < next_batch {
        let (_, batch) = scan.batch(&bytes[scan.at()..]).expect("it was found good");
        let at = content.len();
        content.extend_from_slice(batch);
        chain = restamp(&mut content[at..], salt, chain);
    }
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
        (batch, chain) = bare_batch(header);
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
    let aside = format!("{name}{ASIDE_SUFFIX}");
    let file = match take_over(files, leftovers, &aside, head.file_bytes)? {
        Some(file) => file,
        None => files.open(&aside, OpenMode::CreateLog)?,
    };
    file.write_at(&content, HEAD_BYTES as u64)?;
    let end_at = (HEAD_BYTES + content.len()) as u64;
    zero(&file, end_at, head.file_bytes)?;
    let file = segment::publish(files, &aside, file, &head)?;
    Ok(Segment::new(file, &head, BatchesEnd { at: files.whole_blocks(end_at), next_batch, chain }))
}

/// Removes `leftovers`, but for one of `len` bytes, if there is one, which is renamed to `aside` to be written over: the space
/// of removed files may not be free at once.
fn take_over(
    files: &Files,
    leftovers: &[String],
    aside: &str,
    len: u64,
) -> Result<Option<File>, StorageError> {
    let mut taken = None;
    for name in leftovers {
        let is_fit = |file: File| file.len().map(|found| found == len);
        if taken.is_none() && files.open_existing(name)?.map_or(Ok(false), is_fit)? {
            match files.rename(name, aside) {
                Ok(()) => {
                    // It may have been a segment, and a power cut would bring back its old name.
                    files.sync_dir()?;
                    taken = Some(files.open(aside, OpenMode::WriteLog)?);
                    continue;
                }
                Err(error) if error.is_for_want_of_space() => {}
                Err(error) => return Err(error),
            }
        }
        files.unlink(name)?;
    }
    Ok(taken)
}

/// Writes the seal of the segment before the last, if a crash came before it. A seal proves that the next segment exists. The
/// name of that may be in the page cache only, so the directory is synced first.
fn seal_the_one_before(files: &Files, before: Option<&ClosedSegment>) -> Result<(), StorageError> {
    match before {
        Some(before) if !before.is_sealed => {
            files.sync_dir()?;
            let name = segment::name(before.head.number);
            let BatchesEnd { at, next_batch, chain } = before.end;
            if at.is_multiple_of(files.block_bytes()) {
                let file = files.open(&name, OpenMode::Write)?;
                return Segment::new(file, &before.head, before.end).seal();
            }
            // The last batch ends within the block of the seal, and must not be lost with it if the power fails:
            // the file is replaced.
            let mut bytes =
                files.open(&name, OpenMode::Read)?.read_at(0, before.head.file_bytes)?;
            let frame = seal_frame(before.head.salt, next_batch, chain);
            bytes[at as usize..][..SECTOR_BYTES].copy_from_slice(&frame);
            files.write_aside(&name, &bytes)?;
            files.sync_dir()
        }
        _ => Ok(()),
    }
}
