//! Replays the batches of a log in order, to compute the resulting state.
//!
//! Replay starts from the state in a segment's header, so earlier segments need not exist. The
//! changes in a batch are applied in this order: hard state, truncation, entries, snapshot mark. A
//! batch that violates an invariant of the log causes an error and not a panic, because it comes
//! from a file and may be invalid even though its checksums match.

use std::sync::{Arc, OnceLock};

use crate::format::{BATCH_HEADER_BYTES, BatchHeader, LogState, RawEntry, split_entry};
use crate::{Entry, EntryId, Payload, SnapshotBytes};

/// The state of the log after the batches replayed so far, with the entries that those batches
/// contain.
///
/// Invariant: `entries` is contiguous and ends at `state.last_index`.
pub(crate) struct Replay {
    pub(crate) state: LogState,
    pub(crate) entries: Vec<Entry>,
    /// The term at [`start_index`](Self::start_index), if it is known.
    pub(crate) start_term: Option<u64>,
}

impl Replay {
    /// The state before the first batch of a segment, from its header.
    pub(crate) fn new(state: LogState) -> Self {
        Self { start_term: state.last_term, state, entries: Vec::new() }
    }

    /// The index before the first of `entries`.
    pub(crate) fn start_index(&self) -> u64 {
        self.state.last_index - self.entries.len() as u64
    }

    /// Applies a batch whose checksums have been verified. The batch's entries are the next
    /// `split.entry_count` items of the iterator `entries`. An error means that the batch
    /// contradicts the batches before it, for example by leaving a gap.
    pub(crate) fn apply(
        &mut self,
        header: &BatchHeader,
        split: Split,
        entries: &mut impl Iterator<Item = Entry>,
    ) -> Result<(), String> {
        let changes = header.changes;
        if let Some((generation, hard_state)) = changes.hard_state {
            if generation != self.state.generation.next() {
                return Err(format!("{header} skips a generation of the hard state"));
            }
            if hard_state.current_term < self.state.hard_state.current_term {
                return Err(format!("{header} takes current_term back"));
            }
            self.state.generation = generation;
            self.state.hard_state = hard_state;
        }

        if let Some(from) = changes.truncate_from {
            self.truncate(from).map_err(|what| format!("{header} {what}"))?;
        }

        self.append(header, split, entries).map_err(|what| format!("{header} {what}"))?;
        if let Some(mark) = changes.mark {
            let last_included = mark.snapshot.last_included;
            if mark.snapshot.resets_log {
                self.entries.clear();
                self.state.last_index = last_included.index;
                self.state.last_term = Some(last_included.term);
                self.start_term = self.state.last_term;
            } else if last_included.index > self.state.last_index {
                return Err(format!("{header} marks a snapshot at {last_included}, past the log"));
            }
            self.state.apply_mark(mark.snapshot, mark.replaces_damaged);
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), String> {
        if from == 0 {
            return Err("truncates the whole log away".to_owned());
        }

        let last_index = from - 1;
        if last_index >= self.state.last_index {
            return Ok(());
        }

        let dropped = self.state.last_index - last_index;
        let kept = (self.entries.len() as u64).saturating_sub(dropped);
        if dropped > self.entries.len() as u64 {
            self.start_term = None;
        }

        self.entries.truncate(usize::try_from(kept).expect("no more than there were"));
        self.state.last_index = last_index;

        // If no entry is left, the last entry of the log is in a segment that was purged or
        // skipped, so its term is unknown here. A snapshot covers that entry.
        self.state.last_term = self.entries.last().map(|entry| entry.id.term);
        Ok(())
    }

    fn append(
        &mut self,
        header: &BatchHeader,
        split: Split,
        entries: &mut impl Iterator<Item = Entry>,
    ) -> Result<(), String> {
        let first_index = header.first.index;
        if header.entry_count > 0 && Some(first_index) != self.state.last_index.checked_add(1) {
            return Err(format!("leaves a gap after entry {}", self.state.last_index));
        }

        if first_index.checked_add(u64::from(header.entry_count)).is_none() {
            return Err("counts past the last index there is".to_owned());
        }

        for entry in entries.take(split.entry_count) {
            let floor = self.state.last_term.unwrap_or(0);
            if entry.id.term < floor || entry.id.term > header.last_term {
                return Err(format!("holds {}, out of order after term {floor}", entry.id));
            }
            self.state.last_index = entry.id.index;
            self.state.last_term = Some(entry.id.term);
            self.entries.push(entry);
        }

        match split.rest {
            Remainder::Nothing => Ok(()),
            Remainder::CutShort => Err("has an entry cut short".to_owned()),
            Remainder::More => Err("holds more bytes than entries".to_owned()),
        }
    }
}

/// The bytes of a segment, into which the payloads of its entries point. The payloads are created
/// while the segment is still being read, so this cell starts empty. It is filled once the segment
/// has been read to its end.
#[derive(Default)]
pub(crate) struct SegmentBytes(OnceLock<Arc<dyn SnapshotBytes>>);

impl SegmentBytes {
    pub(crate) fn set(&self, bytes: Arc<dyn SnapshotBytes>) {
        assert!(self.0.set(bytes).is_ok(), "a segment is read once");
    }
}

impl SnapshotBytes for SegmentBytes {
    fn bytes(&self) -> &[u8] {
        self.0.get().expect("set before the entries are returned").bytes()
    }
}

/// The result of splitting a batch into entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Split {
    /// The number of complete entries, at most the number in the header.
    pub(crate) entry_count: usize,
    rest: Remainder,
}

/// The bytes after the complete entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remainder {
    Nothing,
    /// An entry that is longer than the batch.
    CutShort,
    /// More bytes than the header's number of entries accounts for.
    More,
}

/// Splits `batch`, which lies at offset `batch_at` of `segment`, and appends its entries to
/// `entries`. Their payloads point into `segment`.
pub(crate) fn split_entries(
    header: &BatchHeader,
    batch_at: usize,
    batch: &[u8],
    segment: &Arc<SegmentBytes>,
    entries: &mut Vec<Entry>,
) -> Split {
    let mut payload = &batch[BATCH_HEADER_BYTES..][..header.payload_bytes as usize];
    for nth in 0..header.entry_count {
        let index = header.first.index.checked_add(u64::from(nth));
        let (Some(index), Some(RawEntry { term, tag, data })) = (index, split_entry(&mut payload))
        else {
            return Split { entry_count: nth as usize, rest: Remainder::CutShort };
        };
        let at = batch_at + (data.as_ptr().addr() - batch.as_ptr().addr());
        let data = match (u32::try_from(at), u32::try_from(data.len())) {
            (Ok(at), Ok(len)) => Payload::part(Arc::clone(segment) as _, at, len),
            // The offset is beyond 4 GiB, which only a batch of nearly that size can cause.
            _ => Payload::from(data),
        };
        entries.push(Entry { id: EntryId::new(index, term), tag, data });
    }
    let rest = if payload.is_empty() { Remainder::Nothing } else { Remainder::More };
    Split { entry_count: header.entry_count as usize, rest }
}
