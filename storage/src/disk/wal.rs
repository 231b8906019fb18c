//! The write-ahead log: appends batches to the active segment, rotates to a new segment when that
//! one is full, and purges the oldest segments.
//!
//! The log is only appended to. Even a truncation is stored as a record in a new batch, and the
//! discarded entries stay in their segment until it is purged. Overwriting them in place would put
//! acknowledged data at risk if the write were torn.
//!
//! # Disk space
//!
//! A failed write to the log is fatal, but a full disk should not be. Each append therefore has two
//! steps. [`Wal::make_room`] allocates any file that the batch needs, and can fail without changing
//! the log. [`Wal::append`] then writes only over zeros that are already on disk.
//!
//! If spare segments (preallocated by `SegmentPool`) are enabled, some space is also held in
//! reserve for short batches, such as a vote or the record that makes a snapshot current. A node
//! with a full disk needs those to take part in elections and to save the snapshot that frees
//! space. While the disk has no space for a spare, a batch longer than `SHORT_BATCH_BYTES` is
//! subject to two restrictions:
//!
//! - It may use the last eighth of the active segment only if a spare is already available.
//! - It may not start a new segment.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use super::files::{Files, io_error};
use super::segment::{self, Segment, ZeroedFile};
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
    next: Option<ZeroedFile>,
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
        wal.prepare_ahead(0);
        wal
    }

    /// Whether the log may grow. This is false while a requested spare segment is missing for lack
    /// of disk space.
    pub(crate) fn has_room(&self) -> bool {
        !self.pool.is_short_of_space()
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
            // A long batch may not start a new segment while the disk is full. The last spare is
            // kept for short batches. The next recovery also needs the spare's space, to copy the
            // last segment.
            self.check_has_room()?;
        }

        let file_bytes = segment_bytes_for(self.segment_bytes, self.files.whole_blocks(len as u64));
        if self.next.as_ref().is_some_and(|next| next.file_bytes >= file_bytes) {
            return Ok(());
        }

        // If a file was already prepared for the next segment, it is too short for this batch.
        // Delete it, because its replacement may need the same name.
        if let Some(ZeroedFile { name, .. }) = self.next.take() {
            self.files.unlink(&name)?;
        }
        self.next = Some(self.blank(file_bytes)?);
        Ok(())
    }

    /// Appends one batch, makes it durable and returns its number. `make_room` must have succeeded
    /// for this batch.
    ///
    /// `state` is the state of the log before this batch. If the batch starts a new segment, that
    /// state is stored in the segment's header.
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
            self.buffer.next_region(len + self.files.block_bytes() as usize).map_err(|error| {
                let path = self.files.path(&segment::name(self.active.number));
                io_error("find memory for a write to", &path, error)
            })?;
        let number = self.active.end.next_batch;
        let header = BatchHeader { changes, ..BatchHeader::default() };
        let logged_bytes = self.active.append(buffer, len, header, entries)?;
        self.written_bytes += logged_bytes;
        self.prepare_ahead(logged_bytes);
        Ok(number)
    }

    /// Asks the pool for a spare segment once the active segment is half full. Once the active
    /// segment is nearly full, the log is about to need that spare, so the pool is also told not to
    /// delete it to free space for a snapshot.
    ///
    /// `logged_bytes` is the size of the batch that was just written, which earns the pool credit
    /// for writing zeros.
    fn prepare_ahead(&mut self, logged_bytes: u64) {
        if !self.uses_spares {
            return;
        }

        if self.active.is_half_full() {
            self.pool.prepare(1);
            self.pool.keep(usize::from(self.active.would_be_nearly_full(0)));
        }
        self.pool.pace(logged_bytes, self.active.bytes_until_spares_are_due());
    }

    /// Rotates to the file that `make_room` has prepared.
    ///
    /// The steps must become durable in this order:
    /// 1. The new segment gets its header and its final name.
    /// 2. The old segment gets its *seal*, the record that closes it.
    /// 3. The caller writes the first batch to the new segment.
    ///
    /// A seal therefore proves that the next segment existed, which lets recovery detect that the
    /// newest segment has been lost. If the seal were written first, a crash between the two steps
    /// would look exactly like that loss. In this order, such a crash leaves an unsealed segment
    /// followed by an empty one, and recovery writes the missing seal. Likewise, a batch in the new
    /// segment proves that the old segment was complete.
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
    fn blank(&self, file_bytes: u64) -> Result<ZeroedFile, StorageError> {
        if file_bytes == self.segment_bytes
            && let Some(prepared) = self.pool.take()
        {
            return Ok(prepared);
        }

        self.check_has_room()?;
        let temp_name = format!("{}.tmp", segment::name(self.active.number + 1));
        ZeroedFile::make(&self.files, temp_name.clone(), file_bytes).map_err(|error| {
            // Free the unfinished file's space, which is needed elsewhere.
            if error.is_out_of_space()
                && let Err(error) = self.files.unlink(&temp_name)
            {
                log::warn!("cannot delete an unfinished log segment, so it stays until the next start: {error}");
            }
            error.into_retryable()
        })
    }

    /// Fails with `NoSpace` while the disk has no space for a spare segment. An attempt to create a
    /// segment directly would then fail too.
    fn check_has_room(&self) -> Result<(), StorageError> {
        if self.has_room() {
            return Ok(());
        }
        let path = self.files.path(&segment::name(self.active.number + 1));
        let source = ErrorKind::StorageFull.into();
        Err(StorageError::NoSpace { operation: "make", path, source })
    }

    /// Forgets the oldest segments whose last entry is at or below the index `floor`, because the
    /// log no longer needs them. Returns their file names, oldest first. The caller removes the
    /// files.
    ///
    /// A power failure can undo any subset of those removals, which may leave a gap in the segment
    /// numbers. Recovery ignores and removes the segments before the gap.
    pub(crate) fn purge(&mut self, floor: u64) -> Vec<String> {
        let count = self.closed.partition_point(|closed| closed.last_index <= floor);
        self.closed.drain(..count).map(|oldest| segment::name(oldest.number)).collect()
    }
}

/// The size of a segment that holds a header, `needed` bytes and a seal: at least `segment_bytes`.
pub(crate) fn segment_bytes_for(segment_bytes: u64, needed: u64) -> u64 {
    let least = HEAD_BYTES as u64 + needed + SECTOR_BYTES as u64;
    segment_bytes.max(least.next_multiple_of(HEAD_BYTES as u64))
}
