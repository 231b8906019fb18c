//! Reads the whole log for recovery, and performs the checks that involve more than one file.
//!
//! Valid checksums within each segment do not show that the log is complete. This module also
//! detects missing and misplaced data:
//!
//! - Each segment's header must match the end of the previous segment: the next batch number, the
//!   running checksum of all batches (*chain value*), and the state of the log. This detects
//!   batches lost from the end of a closed segment.
//! - The last segment must not end with a *seal*, the record that closes a segment. A seal is
//!   written only after the next segment exists, so it proves that a segment is missing.
//! - Batches that are known to have been durable must be present, because they cannot be torn
//!   writes. These are the batch to which the file `VOTE` refers, and the last segment's *born
//!   batches*, which an earlier recovery copied into that file and synced.
//! - The log must reach back far enough to recover from the previous snapshot (see
//!   `LogState::retention_floor`). Segments before a gap in the numbering are left over from an
//!   interrupted removal, and are ignored.
//!
//! # Standby segments
//!
//! *Standby segments* are the oldest segments, whose entries are all covered by the current
//! snapshot. They are needed only if that snapshot is corrupt, and can make up half of the log. To
//! shorten a restart, recovery normally reads only their headers. They are unrelated to a standby
//! cluster, and to the preallocated spare segments.

use std::sync::Arc;

use super::progress_log::ProgressLog;
use super::replay::Replay;
use super::scan::{Defect, End};
use super::segment_reader::{ReadBatch, ReadSegment, SegmentReader, threads_for};
use crate::disk::files::Files;
use crate::disk::segment::{self, BatchesEnd};
use crate::disk::vote;
use crate::format::{Generation, Identity, SegmentHead, SnapshotRef, VoteSlot};
use crate::{Entry, StorageError};

/// The advice in the error for a corrupt last batch that may never have been acknowledged.
///
/// A disk that loses power during a write can leave bytes that the node never wrote. The files
/// alone do not show whether that happened, or whether an acknowledged batch was corrupted later,
/// so the operator must decide.
const LAST_BATCH_ADVICE: &str = "type `oarlock log repair DIR --as-node ID` to save everything before it for a node \
                                  with a new ID; if the power failed during the last write, that is all that was acknowledged";

/// The content of a log.
pub(crate) struct Log {
    pub(crate) replay: Replay,
    /// The number of the batch that contains the newest term and vote (hard state), and whether
    /// that batch contains nothing else. `None` if the batch's segment has been deleted or was not
    /// read.
    pub(crate) hard_state_batch: Option<(u64, bool)>,
    /// The oldest segments, which the current snapshot covers. Their batches were not read.
    pub(crate) standby: Vec<StandbySegment>,
    /// All other segments but the last, oldest first.
    pub(crate) closed: Vec<ClosedSegment>,
    pub(crate) last: LastSegment,
    /// Segments before a gap in the numbers, which an interrupted removal leaves.
    pub(crate) segments_before_gap: Vec<u64>,
}

/// How much of the log to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadScope {
    All,
    /// Read only the headers of the standby segments. They are needed only if the current snapshot
    /// is lost.
    WithoutStandby,
}

/// A standby segment: one whose entries are all in the current snapshot.
pub(crate) struct StandbySegment {
    pub(crate) number: u64,
    /// The last index of the log before this segment.
    start_index: u64,
    /// The last index of the log at the end of this segment.
    pub(crate) last_index: u64,
}

/// A segment that takes no more batches.
pub(crate) struct ClosedSegment {
    pub(crate) head: SegmentHead,
    pub(crate) end: BatchesEnd,
    pub(crate) is_sealed: bool,
    /// The last index of the log at the end of this segment.
    pub(crate) last_index: u64,
}

/// The last segment, which was the active one.
pub(crate) struct LastSegment {
    pub(crate) head: SegmentHead,
    /// The file up to the end of its last valid batch.
    pub(crate) bytes: Arc<Vec<u8>>,
    pub(crate) end: BatchesEnd,
    /// Whether the remains of a torn write follow the last valid batch.
    pub(crate) is_torn: bool,
    /// Set if the batch after the last valid one was durable, contained only a term and vote, and
    /// has been lost. The value is the second copy of that term and vote, from the file `VOTE`.
    /// Recovery rebuilds the batch from it.
    pub(crate) lost: Option<VoteSlot>,
}

/// Reads and verifies the log. `slot` is the copy of the term and vote that was read from the file
/// `VOTE`. `segment_bytes` is the approximate size of a segment, and determines how many threads
/// read.
///
/// With `map`, the entries of all segments but the last point into memory-mapped files.
pub(crate) fn read(
    files: &Files,
    identity: Identity,
    slot: Option<VoteSlot>,
    (map, segment_bytes): (bool, u64),
    extent: ReadScope,
) -> Result<Log, StorageError> {
    let mut numbers: Vec<u64> =
        files.list()?.iter().filter_map(|name| segment::number_of(name)).collect();
    numbers.sort_unstable();
    if numbers.is_empty() {
        return Err(files.damaged(&segment::name(1), 0, "there is no segment of the log"));
    }

    let run =
        numbers.chunk_by(|a, b| a + 1 == *b).next_back().expect("there is a segment").to_vec();
    numbers.truncate(numbers.len() - run.len());

    let segments = SegmentReader { files, identity, map };
    let standby = match extent {
        ReadScope::All => Vec::new(),
        ReadScope::WithoutStandby => match standby(&segments, &run) {
            // Read everything, to locate the corruption exactly.
            Err(StorageError::Damaged { .. }) => Vec::new(),
            found => found?,
        },
    };
    let run = &run[standby.len()..];
    let first = run[0];
    let last = run[run.len() - 1];
    let mut reader = Reader::new(files, slot);
    let threads = threads_for(run.len(), segment_bytes);
    let done = segments.read_all(run, threads, |number, segment| {
        reader.report_progress(number - first, run.len());
        reader.check_continues(&segment.head)?;
        if number == last { reader.add_last(segment) } else { reader.add_closed(segment) }
    });

    done.map_err(|error| reader.add_position(error))?;
    let Reader { log, hard_state_batch, closed, last, .. } = reader;
    let replay = log.expect("the last segment was read");
    let last = last.expect("the last segment was read");

    if let Some(oldest) = standby.first() {
        // The standby segments were skipped because of what their headers say. In two cases the
        // headers are misleading, and the whole log must be read after all:
        //
        // - The oldest header suggests that required entries are missing. A later truncation can
        //   have made the log reach further back than that header says.
        // - The current snapshot does not cover all skipped entries. That happens if it replaced a
        //   corrupt snapshot that covered more entries.
        let covers = |current: SnapshotRef| current.last_included.index >= replay.start_index();
        if oldest.start_index > replay.state.retention_floor()
            || !replay.state.current.is_some_and(covers)
        {
            drop((replay, closed, last));
            return read(files, identity, slot, (map, segment_bytes), ReadScope::All);
        }
    } else if replay.start_index() > replay.state.retention_floor() {
        let missing = segment::name(first.saturating_sub(1));
        let from = replay.state.retention_floor() + 1;
        let to = replay.start_index();
        let what = format!("it is missing, with entries {from} to {to}");
        return Err(files.damaged(&missing, 0, what));
    }

    let log = Log { replay, hard_state_batch, standby, closed, last, segments_before_gap: numbers };
    check_slot(files, identity, &log, slot)?;
    Ok(log)
}

/// Finds the standby segments, whose entries are all in the current snapshot, by reading only
/// segment headers. `run` holds consecutive segment numbers, oldest first.
///
/// The current snapshot is taken from the last segment's header, which was written when that
/// segment was created. A batch in the segment may have made a newer snapshot current since. The
/// newer snapshot covers at least as many entries, unless it replaced a corrupt one. The caller
/// checks for that exception.
///
/// The last two segments are never standby segments. The second-to-last must be read because a
/// crash may have prevented its closing record (seal) from being written.
fn standby(segments: &SegmentReader<'_>, run: &[u64]) -> Result<Vec<StandbySegment>, StorageError> {
    let mut standby = Vec::new();
    let [others @ .., _, last] = run else { return Ok(standby) };
    let state_before = |number| Ok(segments.open_head(number)?.1.state);
    let Some(current) = state_before(*last)?.current else { return Ok(standby) };
    let mut start_index = None;
    for (number, next) in std::iter::zip(others, &run[1..]) {
        let start = match start_index {
            Some(index) => index,
            None => state_before(*number)?.last_index,
        };
        let end = state_before(*next)?.last_index;
        if end > current.last_included.index {
            break;
        }
        standby.push(StandbySegment { number: *number, start_index: start, last_index: end });
        start_index = Some(end);
    }
    Ok(standby)
}

/// The part of a log before its first defect.
pub(crate) struct SalvagedLog {
    /// The entries, without a gap.
    pub(crate) entries: Vec<Entry>,
    /// The index before the first entry.
    pub(crate) start_index: u64,
    /// The term at `start_index`, if it is known.
    pub(crate) start_term: Option<u64>,
    pub(crate) current_term: u64,
}

/// Reads as much of a corrupt log as possible, up to its first defect. Reading starts at the newest
/// segment that begins at or before the log index `base`. If no segment begins that early, it
/// starts at the oldest one.
pub(crate) fn salvage(
    files: &Files,
    identity: Identity,
    base: u64,
) -> Result<SalvagedLog, StorageError> {
    let mut numbers: Vec<u64> =
        files.list()?.iter().filter_map(|name| segment::number_of(name)).collect();
    numbers.sort_unstable();
    let segments = SegmentReader { files, identity, map: true };
    let mut first = 0;
    for (nth, number) in numbers.iter().enumerate() {
        match segments.open_head(*number) {
            Ok((_, head)) if head.state.last_index <= base => first = nth,
            Ok(_) | Err(StorageError::Damaged { .. } | StorageError::Foreign { .. }) => {}
            Err(error) => return Err(error),
        }
    }

    let mut reader = Reader::new(files, None);
    // Segments after a gap in the numbers do not continue the log.
    let run = numbers[first..].chunk_by(|a, b| a + 1 == *b).next().unwrap_or_default();
    let read = segments.read_all(run, 1, |_, segment| {
        reader.check_continues(&segment.head)?;
        reader.add_closed(segment)
    });
    match read {
        Ok(()) | Err(StorageError::Damaged { .. } | StorageError::Foreign { .. }) => {}
        Err(error) => return Err(error),
    }

    let Some(replay) = reader.log else {
        let entries = Vec::new();
        let start_term = None;
        return Ok(SalvagedLog { entries, start_index: 0, start_term, current_term: 0 });
    };
    Ok(SalvagedLog {
        start_index: replay.start_index(),
        start_term: replay.start_term,
        current_term: replay.state.hard_state.current_term,
        entries: replay.entries,
    })
}

/// Replays segments in order, and checks that each continues the one before.
struct Reader<'a> {
    files: &'a Files,
    slot: Option<VoteSlot>,
    log: Option<Replay>,
    hard_state_batch: Option<(u64, bool)>,
    closed: Vec<ClosedSegment>,
    last: Option<LastSegment>,
    progress: ProgressLog,
}

impl<'a> Reader<'a> {
    fn new(files: &'a Files, slot: Option<VoteSlot>) -> Self {
        Self {
            files,
            slot,
            log: None,
            hard_state_batch: None,
            closed: Vec::new(),
            last: None,
            progress: ProgressLog::begin(),
        }
    }

    fn report_progress(&mut self, done: u64, count: usize) {
        let dir = self.files.dir().display();
        self.progress
            .log_if_due(format_args!("opening {dir}: {done} of {count} segments are read"));
    }

    /// If `error` reports corruption, adds the index of the last valid entry to its message.
    fn add_position(&self, mut error: StorageError) -> StorageError {
        if let StorageError::Damaged { what, .. } = &mut error {
            let place = match &self.log {
                Some(replay) => format!("behind entry {}", replay.state.last_index),
                None => "before the first entry that can be read".to_owned(),
            };
            *what = format!("{what}, {place}");
        }
        error
    }

    /// Checks that the segment with the header `head` starts exactly where the previous segment
    /// ended. The first segment that is read has no predecessor, so its header provides the initial
    /// state of the replay instead.
    fn check_continues(&mut self, head: &SegmentHead) -> Result<(), StorageError> {
        let files = self.files;
        let (Some(before), Some(replay)) = (self.closed.last(), &mut self.log) else {
            self.log = Some(Replay::new(head.state));
            return Ok(());
        };

        let BatchesEnd { at, next_batch, chain } = before.end;
        if head.first_batch > next_batch {
            let what = format!("batches {next_batch} to {} are gone", head.first_batch - 1);
            return Err(files.damaged(&segment::name(before.head.number), at, what));
        }

        // The replay does not know the last entry's term if a truncation went back into a segment
        // that has since been deleted. Take the term from this header then.
        if replay.state.last_term.is_none() {
            replay.state.last_term = head.state.last_term;
            replay.start_term = head.state.last_term;
        }
        let state = replay.state;
        if head.first_batch != next_batch || head.previous_chain != chain || head.state != state {
            let name = segment::name(head.number);
            return Err(files.damaged(&name, 0, "it does not continue the segment before it"));
        }
        Ok(())
    }

    fn add_closed(&mut self, segment: ReadSegment) -> Result<(), StorageError> {
        let name = segment::name(segment.head.number);
        let head = segment.head;
        let end = segment.end;

        // A closed segment should end with a seal. If the seal is missing or torn, or its header is
        // corrupt, the segment is accepted as unsealed. The invalid bytes could also be a lost
        // batch, but `check_continues` detects that from the next segment's header.
        let found = match self.apply(&name, segment)? {
            Err(defect) if defect.last_batch.is_none() => return Err(self.damaged(&name, defect)),
            found => found.unwrap_or(End::Torn),
        };
        let replay = self.log.as_ref().expect("the segment's head was checked");
        self.closed.push(ClosedSegment {
            head,
            end,
            is_sealed: found == End::Seal,
            last_index: replay.state.last_index,
        });
        Ok(())
    }

    /// Replays the last segment, and decides whether it is safe to continue the log after its last
    /// valid batch.
    ///
    /// That is unsafe if more data is known to have been durable. There are three kinds of
    /// evidence:
    ///
    /// - The segment ends with a seal, so another segment existed.
    /// - The file `VOTE` refers to a later batch.
    /// - The segment's header says that the file was created with more batches (`born_batches`).
    ///
    /// The exception is a lost batch that contained only a term and vote, because it can be rebuilt
    /// from the copy in `VOTE`.
    fn add_last(&mut self, mut segment: ReadSegment) -> Result<(), StorageError> {
        let name = segment::name(segment.head.number);
        let head = segment.head;
        let end = segment.end;
        let bytes = segment.bytes.take().expect("the last segment is kept in memory");
        let found = self.apply(&name, segment)?;
        let BatchesEnd { at, next_batch: number, .. } = end;
        let lost = self.lost_hard_state(number);
        let attested = self.slot.is_some_and(|slot| slot.batch >= number);
        if let (Some(slot), Some(replay)) = (lost, &mut self.log) {
            replay.state.generation = slot.generation;
            replay.state.hard_state = slot.hard_state;
            self.hard_state_batch = Some((number, true));
        }

        let is_torn = match found {
            Ok(End::Seal) => {
                let missing = segment::name(head.number + 1);
                return Err(self.files.damaged(
                    &missing,
                    0,
                    "it is missing, but the previous segment's seal refers to it",
                ));
            }
            Err(defect) if defect.last_batch != Some(number) || lost.is_none() => {
                let may_be_unfinished = defect.last_batch == Some(number) && !attested;
                let mut error = self.damaged(&name, defect);
                if let StorageError::Damaged { cure, .. } = &mut error
                    && may_be_unfinished
                {
                    *cure = LAST_BATCH_ADVICE;
                }
                return Err(error);
            }
            Err(_) => true,
            Ok(found) => {
                let was_born = number < head.first_batch.saturating_add(head.born_batches);
                if lost.is_none() && (attested || was_born) {
                    let what = format!("batch {number} is gone, although it was durable");
                    return Err(self.files.damaged(&name, at, what));
                }
                found == End::Torn
            }
        };
        self.last = Some(LastSegment { head, bytes, end, is_torn, lost });
        Ok(())
    }

    /// Applies the batches of a segment. The outer error is fatal. The inner result describes what
    /// follows the last valid batch, and the caller decides whether that is acceptable.
    fn apply(
        &mut self,
        name: &str,
        segment: ReadSegment,
    ) -> Result<Result<End, Defect>, StorageError> {
        let replay = self.log.as_mut().expect("the segment's head was checked");
        let mut entries = segment.entries.into_iter();
        for ReadBatch { header, at, split } in segment.batches {
            replay
                .apply(&header, split, &mut entries)
                .map_err(|what| self.files.damaged(name, at, what))?;
            if header.changes.hard_state.is_some() {
                self.hard_state_batch = Some((header.number, header.is_hard_state_alone()));
            }
        }
        Ok(segment.found)
    }

    /// Returns the copy of the term and vote from the file `VOTE`, if batch `number` can be rebuilt
    /// from it. The copy must refer to that batch, say that the batch contained nothing else, and
    /// be the next change after the log's own term and vote.
    fn lost_hard_state(&self, number: u64) -> Option<VoteSlot> {
        let generation = self.log.as_ref()?.state.generation.next();
        self.slot.filter(|slot| slot.batch == number && slot.alone && slot.generation == generation)
    }

    fn damaged(&self, name: &str, defect: Defect) -> StorageError {
        self.files.damaged(name, defect.offset as u64, defect.what)
    }
}

/// Checks `slot`, the copy of the term and vote in the file `VOTE`, against the log.
///
/// Each change of the term or vote has a sequence number, its *generation*. The copy may have an
/// older generation than the log, because the log is written first. It must not have a newer one,
/// and if the generations are equal, the values must be equal too.
fn check_slot(
    files: &Files,
    identity: Identity,
    log: &Log,
    slot: Option<VoteSlot>,
) -> Result<(), StorageError> {
    let state = &log.replay.state;
    let Some(slot) = slot else { return Ok(()) };
    let offset = (slot.generation.0 % 2) * crate::format::SLOT_STRIDE as u64;
    if slot.identity != identity {
        return Err(files.foreign(vote::VOTE, "it is another node's"));
    }

    let Generation(in_log) = state.generation;
    if slot.generation.0 > in_log
        || slot.generation.0 == in_log && slot.hard_state != state.hard_state
    {
        let what = format!(
            "generation {} of the hard state contradicts the log, which ends with {in_log}",
            slot.generation.0
        );
        return Err(files.damaged(vote::VOTE, offset, what));
    }
    Ok(())
}
