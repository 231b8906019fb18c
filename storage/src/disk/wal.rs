//! The write-ahead log: appends to the active segment, rotates to a new one, and purges the oldest.
//!
//! Space is reserved before anything is written. With spare segments, long batches also leave a
//! reserve: they use the last eighth of a segment only if the next spare is ready, and start no new
//! segment while the disk has no space for spares. Short batches, such as a vote or a snapshot's
//! mark, thus still fit on a full disk.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use super::files::{Files, io_error};
use super::segment::{self, Blank, Segment};
use super::segment_pool::{ReservedSpace, SPARES_MAX, SegmentPool};
use crate::format::{
    BatchHeader, Changes, HEAD_BYTES, LogState, SECTOR_BYTES, SegmentHead, extent_of,
};
use crate::fs::WriteBuffer;
use crate::{Entry, StorageError};

/// A batch of up to this many bytes may use the reserve.
const SHORT_BATCH_BYTES: usize = 4096;

/// A segment that takes no more batches.
pub(crate) struct Closed {
    pub(crate) number: u64,
    /// The last index of the log when the segment was closed.
    pub(crate) last_index: u64,
}

/// The write-ahead log.
pub(crate) struct Wal {
    files: Arc<Files>,
    segment_bytes: u64,
    pool: SegmentPool,
    /// Whether spare segments are prepared in advance.
    uses_spares: bool,
    /// The closed segments, oldest first. Their numbers lead up to `active` without a gap.
    closed: VecDeque<Closed>,
    active: Segment,
    /// The file for the next segment, once `make_room` has needed one.
    next: Option<Blank>,
    /// The memory in which batches are encoded.
    buffer: WriteBuffer,
    written_bytes: u64,
}

impl Wal {
    pub(crate) fn new(
        files: Arc<Files>,
        segment_bytes: u64,
        uses_spares: bool,
        closed: VecDeque<Closed>,
        active: Segment,
    ) -> Self {
        let pool = SegmentPool::new(Arc::clone(&files), segment_bytes);
        let next = None;
        let buffer = WriteBuffer::default();
        let written_bytes = 0;
        let mut wal = Self {
            files,
            segment_bytes,
            pool,
            uses_spares,
            closed,
            active,
            next,
            buffer,
            written_bytes,
        };
        wal.prepare_ahead();
        wal
    }

    /// Whether the log may grow: false once a segment is wanted and there is no space for it.
    pub(crate) fn has_room(&self) -> bool {
        !self.pool.is_short()
    }

    /// How many bytes of segments were used since the directory was opened.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The numbers of the closed segments. The active one has the next number.
    pub(crate) fn closed_numbers(&self) -> Range<u64> {
        self.closed.front().map_or(self.active.number, |oldest| oldest.number)..self.active.number
    }

    /// Where the batches of the active segment end.
    pub(crate) fn active_end(&self) -> u64 {
        self.active.end.at
    }

    /// Whether the pool has finished its work, so that `has_room` is up to date.
    #[cfg(test)]
    pub(crate) fn is_settled(&self) -> bool {
        self.pool.is_settled()
    }

    /// A handle for borrowing the spare segments' disk space.
    pub(crate) fn reserved_space(&self) -> ReservedSpace {
        self.pool.reserved_space()
    }

    /// Reserves space for a batch of `len` bytes, without changing the log. Fails with
    /// [`StorageError::NoSpace`] if there is none now.
    pub(crate) fn make_room(&mut self, len: usize) -> Result<(), StorageError> {
        let is_long = len > SHORT_BATCH_BYTES;
        if self.active.has_room(len) {
            if self.uses_spares && self.active.would_be_nearly_full(len) {
                self.pool.prepare(1);
                if !self.pool.is_one_ready() && is_long {
                    return self.check_has_room();
                }
            }
            return Ok(());
        }

        if is_long {
            // Keep the last spare for short batches. The next recovery also needs its space, to
            // copy a segment.
            self.check_has_room()?;
        }

        let file_bytes = segment_bytes_for(self.segment_bytes, self.files.whole_blocks(len as u64));
        if self.next.as_ref().is_some_and(|next| next.file_bytes >= file_bytes) {
            return Ok(());
        }

        // An existing file is too short, and the new one needs its name.
        if let Some(Blank { name, .. }) = self.next.take() {
            self.files.unlink(&name)?;
        }
        self.next = Some(self.blank(file_bytes)?);
        Ok(())
    }

    /// Makes one batch durable and returns its number. `state` is the result of all earlier
    /// batches.
    pub(crate) fn append(
        &mut self,
        state: &LogState,
        changes: Changes,
        entries: &[Entry],
    ) -> Result<u64, StorageError> {
        let len = extent_of(entries);
        if !self.active.has_room(len) {
            self.rotate(state)?;
        }

        // Leave room to pad the batch to the end of its last block.
        let buffer =
            self.buffer.room(len + self.files.block_bytes() as usize).map_err(|error| {
                let path = self.files.path(&segment::name(self.active.number));
                io_error("find memory for a write to", &path, error)
            })?;
        let number = self.active.end.next_batch;
        let header = BatchHeader { changes, ..BatchHeader::default() };
        self.written_bytes += self.active.append(buffer, len, header, entries)?;
        self.prepare_ahead();
        Ok(number)
    }

    /// Asks for a spare once the active segment is half full. While that segment is nearly full,
    /// the spare must not be lent.
    fn prepare_ahead(&mut self) {
        if self.uses_spares && self.active.is_half_full() {
            self.pool.prepare(1);
            self.pool.keep(usize::from(self.active.would_be_nearly_full(0)));
        }
    }

    /// Rotates to the file that `make_room` has prepared.
    ///
    /// The order matters: first the new segment becomes durable under its name, then the old one is
    /// sealed durably, and only then is a batch written to the new one. So a seal proves that a
    /// successor existed, and a batch in the successor proves that the old segment was complete.
    fn rotate(&mut self, state: &LogState) -> Result<(), StorageError> {
        let old = &self.active;
        let blank = self.next.take().expect("room was made for the batch");
        let head = SegmentHead {
            identity: old.identity,
            number: old.number + 1,
            salt: fastrand::u64(..),
            file_bytes: blank.file_bytes,
            first_batch: old.end.next_batch,
            previous_chain: old.end.chain,
            born_batches: 0,
            sums_crc: None,
            block_bytes: self.files.block_bytes() as u32,
            state: *state,
        };
        let new = Segment::make(&self.files, blank, &head)?;
        self.active.seal()?;
        self.closed.push_back(Closed { number: old.number, last_index: state.last_index });
        self.active = new;

        // A log that has filled one segment will probably fill more soon.
        if self.uses_spares {
            self.pool.prepare(SPARES_MAX);
            self.pool.keep(0);
        }
        Ok(())
    }

    /// A zero-filled file of `file_bytes` for the next segment: a spare if possible, otherwise a
    /// new file.
    fn blank(&self, file_bytes: u64) -> Result<Blank, StorageError> {
        if file_bytes == self.segment_bytes
            && let Some(prepared) = self.pool.take()
        {
            return Ok(prepared);
        }

        self.check_has_room()?;
        let temp_name = format!("{}.tmp", segment::name(self.active.number + 1));
        Blank::make(&self.files, temp_name.clone(), file_bytes).map_err(|error| {
            // Free the unfinished file's space, which is needed elsewhere.
            if error.is_out_of_space()
                && let Err(error) = self.files.unlink(&temp_name)
            {
                log::warn!("an unfinished segment stays until the next opening: {error}");
            }
            error.into_retryable()
        })
    }

    /// Fails with `NoSpace` while the pool cannot make a spare; making a segment here would fail
    /// too.
    fn check_has_room(&self) -> Result<(), StorageError> {
        if self.has_room() {
            return Ok(());
        }
        let path = self.files.path(&segment::name(self.active.number + 1));
        let source = ErrorKind::StorageFull.into();
        Err(StorageError::NoSpace { operation: "make", path, source })
    }

    /// Forgets the oldest segments whose entries are all at or below `floor`, and returns their
    /// file names. The caller removes the files in this order. If a crash undoes some removals, the
    /// next recovery recognises the stragglers.
    pub(crate) fn purge(&mut self, floor: u64) -> Vec<String> {
        let count = self.closed.partition_point(|closed| closed.last_index <= floor);
        self.closed.drain(..count).map(|oldest| segment::name(oldest.number)).collect()
    }
}

/// The size of a segment that holds a head, `needed` bytes and a seal: at least `segment_bytes`.
pub(crate) fn segment_bytes_for(segment_bytes: u64, needed: u64) -> u64 {
    let least = HEAD_BYTES as u64 + needed + SECTOR_BYTES as u64;
    segment_bytes.max(least.next_multiple_of(HEAD_BYTES as u64))
}
