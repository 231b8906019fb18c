//! Reads the log when a directory is opened: the head of every segment, every batch behind the current snapshot, and how the
//! log ends. Writes nothing.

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

/// What an operator can do if the last batch holds bytes that were never written. A disk may leave those when it loses power
/// during the write, and nothing on this disk tells that from damage to a batch that was acknowledged.
const CURE_OF_LAST_BATCH: &str = "type `oarlock log repair DIR --as-node ID` to save everything before it for a node \
                                  with a new ID; if the power failed during the last write, that is all that was acknowledged";

/// The content of a log.
pub(crate) struct Log {
    pub(crate) replay: Replay,
    /// The batch that holds the newest hard state, if it still exists, and whether it holds nothing
    /// else.
    pub(crate) hard_state_batch: Option<(u64, bool)>,
    /// The oldest segments, which the current snapshot covers, and which were not read.
    pub(crate) standby: Vec<Standby>,
    /// All other segments but the last, oldest first.
    pub(crate) closed: Vec<ClosedSegment>,
    pub(crate) last: LastSegment,
    /// Segments before a gap in the numbers, which an interrupted removal leaves.
    pub(crate) stragglers: Vec<u64>,
}

/// How much of a log is to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    All,
    /// All but the segments that the current snapshot covers, of which only the heads are read. They replace the snapshot if
    /// it is lost.
    WithoutStandby,
}

/// A segment all of whose entries are in the current snapshot.
pub(crate) struct Standby {
    pub(crate) number: u64,
    /// The last index of the log before it.
    start_index: u64,
    /// The last index of the log at its end.
    pub(crate) last_index: u64,
}

/// A segment that takes no more batches.
pub(crate) struct ClosedSegment {
    pub(crate) head: SegmentHead,
    pub(crate) end: BatchesEnd,
    pub(crate) is_sealed: bool,
    /// The last index of the log at its end.
    pub(crate) last_index: u64,
}

/// The segment that takes the next batch.
pub(crate) struct LastSegment {
    pub(crate) head: SegmentHead,
    /// The file up to the end of its last good batch.
    pub(crate) bytes: Arc<Vec<u8>>,
    pub(crate) end: BatchesEnd,
    /// Something stands behind the last good batch.
    pub(crate) is_torn: bool,
    /// The batch behind the last good one held only this hard state, and was lost after it was
    /// durable: it is to be written again.
    pub(crate) lost: Option<VoteSlot>,
}

/// Reads the log of a directory whose other evidence is `slot`, and whose segments are about
/// `segment_bytes` long. With `map`, the entries of all segments but the last stay in their files.
pub(crate) fn read(
    files: &Files,
    identity: Identity,
    slot: Option<VoteSlot>,
    (map, segment_bytes): (bool, u64),
    extent: Extent,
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
        Extent::All => Vec::new(),
        Extent::WithoutStandby => match standby(&segments, &run) {
            // Reading all of it says where.
            Err(StorageError::Damaged { .. }) => Vec::new(),
            found => found?,
        },
    };
    let run = &run[standby.len()..];
    let (first, last) = (run[0], run[run.len() - 1]);
    let mut reader = Reader::new(files, slot);
    let threads = threads_for(run.len(), segment_bytes);
    let done = segments.read_all(run, threads, |number, segment| {
        reader.tell(number - first, run.len());
        reader.check_continues(&segment.head)?;
        if number == last { reader.take_last(segment) } else { reader.take_closed(segment) }
    });
    done.map_err(|error| reader.locate(error))?;
    let Reader { log, hard_state_batch, closed, last, .. } = reader;
    let replay = log.expect("the last segment was read");
    let last = last.expect("the last segment was read");
    if let Some(oldest) = standby.first() {
        // The segments that were not read may begin further back than their heads say, if entries were dropped behind that; and
        // they may be needed, if the current snapshot is older than one that was damaged.
        let covers = |current: SnapshotRef| current.last_included.index >= replay.start_index();
        if oldest.start_index > replay.state.floor() || !replay.state.current.is_some_and(covers) {
            drop((replay, closed, last));
            return read(files, identity, slot, (map, segment_bytes), Extent::All);
        }
    } else if replay.start_index() > replay.state.floor() {
        let missing = segment::name(first.saturating_sub(1));
        let (from, to) = (replay.state.floor() + 1, replay.start_index());
        return Err(files.damaged(
            &missing,
            0,
            format!("it is missing, with entries {from} to {to}"),
        ));
    }
    let log = Log { replay, hard_state_batch, standby, closed, last, stragglers: numbers };
    check_slot(files, identity, &log, slot)?;
    Ok(log)
}

/// The segments at the beginning of `run` that the current snapshot covers.
///
/// The last segment may say anew which snapshot is current; that covers as much, unless it takes the
/// place of a damaged one. The segment before the last is always read: it may lack its seal.
fn standby(segments: &SegmentReader<'_>, run: &[u64]) -> Result<Vec<Standby>, StorageError> {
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
        standby.push(Standby { number: *number, start_index: start, last_index: end });
        start_index = Some(end);
    }
    Ok(standby)
}

/// The part of a log before its first defect.
pub(crate) struct SalvagedLog {
    /// Contiguous.
    pub(crate) entries: Vec<Entry>,
    /// The index before the first of them, and its term, if that is known.
    pub(crate) start_index: u64,
    pub(crate) start_term: Option<u64>,
    pub(crate) current_term: u64,
}

/// Reads the log up to its first defect, from the newest segment on that begins at `base` or before it; if there is none, from
/// the oldest.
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
    // Segments behind a gap do not follow those before it.
    let run = numbers[first..].chunk_by(|a, b| a + 1 == *b).next().unwrap_or_default();
    let read = segments.read_all(run, 1, |_, segment| {
        reader.check_continues(&segment.head)?;
        reader.take_closed(segment)
    });
    match read {
        Ok(()) | Err(StorageError::Damaged { .. } | StorageError::Foreign { .. }) => {}
        Err(error) => return Err(error),
    }
    let Some(replay) = reader.log else {
        let (entries, start_term) = (Vec::new(), None);
        return Ok(SalvagedLog { entries, start_index: 0, start_term, current_term: 0 });
    };
    Ok(SalvagedLog {
        start_index: replay.start_index(),
        start_term: replay.start_term,
        current_term: replay.state.hard_state.current_term,
        entries: replay.entries,
    })
}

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

    fn tell(&mut self, done: u64, count: usize) {
        let dir = self.files.dir().display();
        self.progress.tell(format_args!("opening {dir}: {done} of {count} segments are read"));
    }

    /// Adds to an error about damage how far the log is good.
    fn locate(&self, mut error: StorageError) -> StorageError {
        if let StorageError::Damaged { what, .. } = &mut error {
            let place = match &self.log {
                Some(replay) => format!("behind entry {}", replay.state.last_index),
                None => "before the first entry that can be read".to_owned(),
            };
            *what = format!("{what}, {place}");
        }
        error
    }

    fn check_continues(&mut self, head: &SegmentHead) -> Result<(), StorageError> {
        let files = self.files;
        let (Some(before), Some(replay)) = (self.closed.last(), &self.log) else {
            self.log = Some(Replay::new(head.state));
            return Ok(());
        };
        let BatchesEnd { at, next_batch, chain } = before.end;
        if head.first_batch > next_batch {
            let what = format!("batches {next_batch} to {} are gone", head.first_batch - 1);
            return Err(files.damaged(&segment::name(before.head.number), at, what));
        }
        // The term of the last entry may have gone with an old segment.
        let mut state = replay.state;
        state.last_term = state.last_term.or(head.state.last_term);
        if head.first_batch != next_batch || head.previous_chain != chain || head.state != state {
            let name = segment::name(head.number);
            return Err(files.damaged(&name, 0, "it does not continue the segment before it"));
        }
        Ok(())
    }

    fn take_closed(&mut self, segment: ReadSegment) -> Result<(), StorageError> {
        let name = segment::name(segment.head.number);
        let (head, end) = (segment.head, segment.end);
        // Only the seal can be torn or damaged behind the last good batch: the head of the next segment says where the batches
        // end, and is compared with that.
        let found = match self.apply(&name, segment)? {
            Err(defect) if defect.last_batch.is_none() => return Err(self.damaged(&name, defect)),
            found => found.unwrap_or(End::Torn),
        };
        let replay = self.log.as_ref().expect("its head was taken");
        self.closed.push(ClosedSegment {
            head,
            end,
            is_sealed: found == End::Seal,
            last_index: replay.state.last_index,
        });
        Ok(())
    }

    fn take_last(&mut self, mut segment: ReadSegment) -> Result<(), StorageError> {
        let name = segment::name(segment.head.number);
        let (head, end) = (segment.head, segment.end);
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
                return Err(self.files.damaged(&missing, 0, "it is missing: a seal names it"));
            }
            Err(defect) if defect.last_batch != Some(number) || lost.is_none() => {
                let may_be_unfinished = defect.last_batch == Some(number) && !attested;
                let mut error = self.damaged(&name, defect);
                if let StorageError::Damaged { cure, .. } = &mut error
                    && may_be_unfinished
                {
                    *cure = CURE_OF_LAST_BATCH;
                }
                return Err(error);
            }
            Err(_) => true,
            Ok(found) => {
                let was_born = number < head.first_batch.saturating_add(head.born_batches);
                if lost.is_none() && (attested || was_born) {
                    let what = format!("batch {number} is gone, which was durable");
                    return Err(self.files.damaged(&name, at, what));
                }
                found == End::Torn
            }
        };
        self.last = Some(LastSegment { head, bytes, end, is_torn, lost });
        Ok(())
    }

    /// Applies the batches of a segment. The outer error ends the opening, the inner one is for the
    /// caller to judge.
    fn apply(
        &mut self,
        name: &str,
        segment: ReadSegment,
    ) -> Result<Result<End, Defect>, StorageError> {
        let replay = self.log.as_mut().expect("its head was taken");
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

    /// The hard state that batch `number` held, if the second copy attests that the batch was durable and held nothing else.
    fn lost_hard_state(&self, number: u64) -> Option<VoteSlot> {
        let generation = self.log.as_ref()?.state.generation.next();
        self.slot.filter(|slot| slot.batch == number && slot.alone && slot.generation == generation)
    }

    fn damaged(&self, name: &str, defect: Defect) -> StorageError {
        self.files.damaged(name, defect.offset as u64, defect.what)
    }
}

/// The two copies of the hard state must agree if they have the same generation.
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
