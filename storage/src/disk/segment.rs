//! Segment files: naming them, creating them, and appending to the active one.
//!
//! A segment has a fixed size, and is filled with zeros and synced before it is used. It is created
//! under a temporary name, and is renamed only after its header is durable. A file with a segment's
//! name therefore always has a valid header unless it is corrupt.
//!
//! Each appended batch starts in a new disk block, and its last block is padded with zeros. A power
//! failure can destroy the whole block that is being written, so packing batches more tightly would
//! put the previous, acknowledged batch at risk.
//!
//! Obsolete segment files are never reused for new batches without being zeroed. An old directory
//! may contain such *recycled* segments, so recovery reads them (see `format::sector_sums`).

use super::files::{File, Files};
use crate::format::{
    BatchHeader, HEAD_BYTES, Identity, SECTOR_BYTES, SegmentHead, encode_batch, seal_frame,
};
use crate::fs::{OpenMode, PAGE_BYTES, Page};
use crate::{Entry, StorageError};

/// The size of each write that fills a file with zeros.
const ZERO_BYTES: usize = 256 * 1024;

/// Page-aligned zeros, suitable for direct I/O.
#[repr(align(4096))]
struct Zeros([u8; ZERO_BYTES]);
static ZEROS: Zeros = Zeros([0; ZERO_BYTES]);

/// The name of segment `number`.
pub(crate) fn name(number: u64) -> String {
    format!("wal-{number:020}.log")
}

/// The number in a segment's name.
pub(crate) fn number_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("wal-")?.strip_suffix(".log")?;
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// A synced, zero-filled file that can become a segment.
///
/// The zeros are actually written, and not merely allocated with `fallocate`. The first write to an
/// allocated but unwritten extent changes file system metadata, which every sync of a batch would
/// then have to commit as well.
pub(crate) struct ZeroedFile {
    pub(crate) name: String,
    pub(crate) file: File,
    pub(crate) file_bytes: u64,
}

impl ZeroedFile {
    /// Creates the file, fills it with zeros and syncs it.
    pub(crate) fn make(files: &Files, name: String, file_bytes: u64) -> Result<Self, StorageError> {
        let file = files.open(&name, OpenMode::CreateLog)?;
        zero(&file, 0, file_bytes)?;
        file.sync()?;
        Ok(Self { name, file, file_bytes })
    }
}

/// Writes zeros, without a sync.
pub(crate) fn zero(file: &File, from: u64, to: u64) -> Result<(), StorageError> {
    let mut at = from;
    while at < to {
        let len = (to - at).min(ZERO_BYTES as u64);
        file.write_at(&ZEROS.0[..len as usize], at)?;
        at += len;
    }
    Ok(())
}

/// The position after a segment's last batch: the file offset and number of the next batch, and the
/// running checksum (*chain value*) that its header must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchesEnd {
    pub(crate) at: u64,
    pub(crate) next_batch: u64,
    pub(crate) chain: u32,
}

/// The active segment, to which batches are appended.
pub(crate) struct Segment {
    file: File,
    pub(crate) number: u64,
    pub(crate) identity: Identity,
    salt: u64,
    file_bytes: u64,
    block_bytes: u64,
    pub(crate) end: BatchesEnd,
}

impl Segment {
    /// The segment with `head` in `file`, whose batches end at `end`.
    pub(crate) fn new(file: File, head: &SegmentHead, end: BatchesEnd) -> Self {
        Self {
            file,
            number: head.number,
            identity: head.identity,
            salt: head.salt,
            file_bytes: head.file_bytes,
            block_bytes: u64::from(head.block_bytes),
            end,
        }
    }

    /// Turns `blank` into a segment: writes the header and renames the file, durably.
    pub(crate) fn make(
        files: &Files,
        blank: ZeroedFile,
        head: &SegmentHead,
    ) -> Result<Self, StorageError> {
        let file = publish(files, &blank.name, blank.file, head)?;
        let next_batch = head.first_batch;
        let chain = head.previous_chain;
        Ok(Self::new(file, head, BatchesEnd { at: head.batches_at(), next_batch, chain }))
    }

    /// Whether a batch of `len` bytes fits, and still leaves space for the record that closes the
    /// segment (seal).
    pub(crate) fn has_room(&self, len: usize) -> bool {
        self.end_of(len) + SECTOR_BYTES as u64 <= self.file_bytes
    }

    /// The offset of the next batch, after appending one of `len` bytes.
    fn end_of(&self, len: usize) -> u64 {
        (self.end.at + len as u64).next_multiple_of(self.block_bytes)
    }

    /// Whether more than half of the segment is used.
    pub(crate) fn is_half_full(&self) -> bool {
        self.end.at * 2 > self.file_bytes
    }

    /// How many more bytes can be appended before the spare segments should be ready. The log writer
    /// waits for a spare once the segment is nearly full, so they are due a sixteenth of the segment
    /// earlier.
    pub(crate) fn bytes_until_spares_are_due(&self) -> u64 {
        (self.file_bytes / 16 * 13).saturating_sub(self.end.at)
    }

    /// Whether a batch of `len` bytes would leave less than an eighth of the segment.
    pub(crate) fn would_be_nearly_full(&self, len: usize) -> bool {
        self.file_bytes.saturating_sub(self.end.at + len as u64) < self.file_bytes / 8
    }

    /// Encodes a batch in `buffer`, and makes it durable with one write and one sync. Returns how
    /// many bytes of the segment it used, including padding.
    ///
    /// `len` is the batch's encoded length. `buffer` must be one disk block longer, to leave space
    /// for the padding.
    pub(crate) fn append(
        &mut self,
        buffer: &mut [u8],
        len: usize,
        header: BatchHeader,
        entries: &[Entry],
    ) -> Result<u64, StorageError> {
        assert!(self.has_room(len), "the writer rotates before a batch that does not fit");
        let BatchesEnd { at, next_batch, chain } = self.end;
        let header =
            BatchHeader { salt: self.salt, number: next_batch, previous_chain: chain, ..header };
        // Write whole blocks, so that the disk need not read and merge the last one.
        let end_at = self.end_of(len);
        let bytes = &mut buffer[..(end_at - at) as usize];
        let chain = encode_batch(bytes, header, entries);
        self.file.write_synced(bytes, at)?;
        self.end = BatchesEnd { at: end_at, next_batch: next_batch + 1, chain };
        Ok(end_at - at)
    }

    /// Closes the segment by durably writing its *seal*, a final record which says that another
    /// segment follows. The next segment must already be durable, because recovery treats a seal
    /// without a next segment as a lost file.
    pub(crate) fn seal(&self) -> Result<(), StorageError> {
        let mut block = Page([0; PAGE_BYTES]);
        let frame = seal_frame(self.salt, self.end.next_batch, self.end.chain);
        block.0[..SECTOR_BYTES].copy_from_slice(&frame);
        let len = PAGE_BYTES.min(self.block_bytes as usize);
        self.file.write_synced(&block.0[..len], self.end.at)
    }
}

/// Writes the header `head` to `file`, and gives the file its final name.
///
/// The file is synced, then renamed from `temp_name`, and then the directory is synced. The sync of
/// the file also covers everything that the caller has written to it.
pub(crate) fn publish(
    files: &Files,
    temp_name: &str,
    file: File,
    head: &SegmentHead,
) -> Result<File, StorageError> {
    const { assert!(HEAD_BYTES == PAGE_BYTES, "a head fills a page") };
    file.write_synced(&Page(head.encode()).0, 0)?;
    let name = name(head.number);
    files.rename(temp_name, &name)?;
    files.sync_dir()?;
    Ok(file.renamed(files, &name))
}
