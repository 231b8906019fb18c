//! Scans one segment batch by batch, and decides whether it ends normally, with a torn write, or
//! with corruption. This module does no I/O.
//!
//! A checksum mismatch in the last batch is not enough to conclude that the write was torn. The
//! batch may have been synced and acknowledged, and corrupted afterward, in which case discarding
//! it would silently lose data. The scan therefore requires evidence that part of the batch was
//! never written. It relies on four properties of the writer:
//!
//! - A segment is filled with zeros before it is used, so bytes that were never written are zeros.
//! - A batch is written only after the previous one is synced, so only the last batch can be torn.
//! - No two batches share a sector, so a torn write cannot affect an earlier batch.
//! - A batch's header records how many of its sectors consist of zeros anyway, so zeros in an
//!   entry's data are not mistaken for missing sectors.
//!
//! # What counts as a torn write
//!
//! A power failure can lose any subset of the sectors of a write, and the operating system can end
//! a write early at any byte. An invalid batch is thus considered torn in these cases:
//!
//! - Its header is valid, only zeros follow the batch, and either it has more all-zero sectors than
//!   the header records, or its trailer is correct up to some byte and zero from there on.
//! - Its first sector is all zeros, and no header of a later batch follows.
//! - It consists of a prefix of the expected header, followed only by zeros.
//!
//! Anything else is corruption.
//!
//! # Limits
//!
//! If the disk loses a whole sector of an acknowledged last batch and returns zeros, the result is
//! identical to a torn write. `log_reader` can detect the loss only if something else proves that
//! the batch was durable: either the file `VOTE` refers to the batch, or an earlier recovery copied
//! it into the segment (see `SegmentHead::born_batches`).
//!
//! Conversely, a power failure that leaves garbage in the last block is reported as corruption,
//! although the batch was never acknowledged.
//!
//! # Recycled segments
//!
//! A recycled segment is an old file that was reused without being zeroed. It has a checksum of each
//! sector's old content. A sector that still matches that checksum is treated as zeros. In such a
//! segment, a partial write is assumed to end at a sector boundary.

use crate::format::{
    BatchHeader, SECTOR_BYTES, SegmentHead, has_unwritten_sectors, is_header_cut_short,
    is_trailer_cut_short, is_zero,
};

/// What follows the last valid batch of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The seal: the segment ends here, and another one follows.
    Seal,
    /// Zeros to the end of the file.
    Nothing,
    /// A torn write: parts of it are still zeros, and nothing follows it.
    Torn,
}

/// Corruption: bytes that a torn write cannot explain.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Defect {
    /// The offset in the file.
    pub(crate) offset: usize,
    pub(crate) what: String,
    /// The number of the corrupt batch, if it is the last one in the segment. The caller may be
    /// able to rebuild such a batch, if it was the segment's closing record (seal) or contained
    /// only a term and vote.
    pub(crate) last_batch: Option<u64>,
}

/// A cursor in a segment. The caller supplies the bytes.
pub(crate) struct Scan {
    salt: u64,
    /// Whether the file was zero-filled, and not recycled.
    was_zero_filled: bool,
    file_bytes: usize,
    /// The number of the first batch that was appended to this file. Appended batches start at a
    /// multiple of `block_bytes`. Any earlier batches were copied in when recovery created the
    /// file, and are aligned only to sectors.
    aligned_from: u64,
    block_bytes: usize,
    at: usize,
    number: u64,
    chain: u32,
}

impl Scan {
    /// Starts at the first batch of a segment.
    pub(crate) fn new(head: &SegmentHead) -> Self {
        Self {
            salt: head.salt,
            was_zero_filled: head.sums_crc.is_none(),
            file_bytes: usize::try_from(head.file_bytes).expect("a segment fits in memory"),
            aligned_from: head.first_batch.saturating_add(head.born_batches),
            block_bytes: head.block_bytes as usize,
            at: usize::try_from(head.batches_at()).expect("a segment fits in memory"),
            number: head.first_batch,
            chain: head.previous_chain,
        }
    }

    /// Skips a defect, and continues at offset `at` with the valid batch `header`.
    pub(crate) fn skip_to(&mut self, at: usize, header: &BatchHeader) {
        assert!(at > self.at && header.number >= self.number, "a later batch is further on");
        self.at = at;
        self.number = header.number;
        self.chain = header.previous_chain;
    }

    /// Searches past the cursor for a valid header of a batch or seal that belongs to this file.
    /// Returns the header and its offset in the file. `rest` holds the file's bytes from the cursor
    /// on.
    pub(crate) fn find_later_batch(&self, rest: &[u8]) -> Option<(usize, BatchHeader)> {
        let headers = rest.chunks(SECTOR_BYTES).enumerate().skip(1);
        let is_later =
            |header: &BatchHeader| header.salt == self.salt && header.number >= self.number;
        headers
            .filter_map(|(nth, sector)| Some((nth, BatchHeader::decode(sector)?.0)))
            .find(|(_, header)| is_later(header))
            .map(|(nth, header)| (self.at + SECTOR_BYTES * nth, header))
    }

    /// Where the next batch begins, in bytes from the start of the file.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    /// The number the next batch must have.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The running checksum of the batches before the cursor (*chain value*). The next batch's
    /// header must contain it.
    pub(crate) fn chain(&self) -> u32 {
        self.chain
    }

    /// Returns the batch at the cursor and advances, if the batch is valid and completely within
    /// `rest`. `rest` begins at the cursor.
    pub(crate) fn batch<'a>(&mut self, rest: &'a [u8]) -> Option<(BatchHeader, &'a [u8])> {
        let (header, chain) = BatchHeader::decode(rest)?;
        if header.is_seal || self.check_order(&header).is_err() {
            return None;
        }
        let batch = rest.get(..header.extent()).filter(|batch| header.is_body_valid(batch))?;
        self.at += self.stride_of(&header).min(self.file_bytes - self.at);
        self.number += 1;
        self.chain = chain;
        Some((header, batch))
    }

    /// Whether the caller must read more bytes before the data at the cursor can be judged. That is
    /// the case if `rest` may be the beginning of a valid batch or seal.
    pub(crate) fn needs_more(&self, rest: &[u8]) -> bool {
        let is_cut = |(header, _): (BatchHeader, u32)| {
            self.check_order(&header).is_ok() && header.extent() > rest.len()
        };
        rest.len() < SECTOR_BYTES || BatchHeader::decode(rest).is_some_and(is_cut)
    }

    /// Whether `rest`, where [`batch`](Self::batch) found no valid batch, begins with an intact
    /// seal.
    pub(crate) fn is_seal(&self, rest: &[u8]) -> bool {
        let is_seal = BatchHeader::decode(rest).is_some_and(|(header, _)| header.is_seal);
        is_seal
            && rest
                .get(..SECTOR_BYTES)
                .is_some_and(|frame| self.classify_end(frame) == Ok(End::Seal))
    }

    /// The distance from the batch at the cursor to the next batch, including padding.
    fn stride_of(&self, header: &BatchHeader) -> usize {
        let is_aligned = self.number.saturating_add(1) >= self.aligned_from;
        let unit = if is_aligned { self.block_bytes } else { SECTOR_BYTES };
        (self.at + header.extent()).next_multiple_of(unit) - self.at
    }

    /// Classifies the bytes at the cursor, where [`batch`](Self::batch) found no valid batch.
    ///
    /// `rest` holds the file's bytes from the cursor to the end. For a recycled segment, the caller
    /// must first replace the sectors that still have their old content with zeros, using
    /// [`SectorSums::as_if_zero_filled`](crate::format::SectorSums::as_if_zero_filled).
    pub(crate) fn classify_end(&self, rest: &[u8]) -> Result<End, Defect> {
        if rest.len() < SECTOR_BYTES {
            return if is_zero(rest) { Ok(End::Nothing) } else { Err(self.defect("garbage")) };
        }

        let Some((header, _)) = BatchHeader::decode(rest) else {
            return self.without_header(rest);
        };

        self.check_order(&header)?;
        if header.is_seal {
            return self.seal(&header, rest);
        }

        let (Some(batch), Some(after)) =
            (rest.get(..header.extent()), rest.get(self.stride_of(&header)..))
        else {
            return Err(self.defect(format!("{header} is longer than the file")));
        };

        let is_good = self.was_zero_filled && header.is_body_valid(batch);
        assert!(!is_good, "a good batch is not the end");
        if !is_zero(after) {
            return Err(self.defect(format!("the body of {header} is wrong, and more follows")));
        }

        if self.is_cut_short(&header, batch) {
            return Ok(End::Torn);
        }
        let what = format!("the body of {header}, the last of the file, is wrong");
        Err(Defect { last_batch: Some(self.number), ..self.defect(what) })
    }

    /// Whether `batch`, with a valid header and an invalid body, was cut short.
    fn is_cut_short(&self, header: &BatchHeader, batch: &[u8]) -> bool {
        has_unwritten_sectors(header, batch)
            || self.was_zero_filled && is_trailer_cut_short(header, batch)
    }

    /// Checks that a valid header is also the one expected at the cursor.
    fn check_order(&self, header: &BatchHeader) -> Result<(), Defect> {
        if header.salt != self.salt {
            return Err(self.defect(format!("{header} belongs to another file")));
        }
        if header.number != self.number
            || header.number == u64::MAX
            || header.previous_chain != self.chain
        {
            let expected = self.number;
            return Err(self.defect(format!("{header} stands where batch {expected} belongs")));
        }
        Ok(())
    }

    fn seal(&self, header: &BatchHeader, rest: &[u8]) -> Result<End, Defect> {
        let (frame, after) = rest.split_at(SECTOR_BYTES);
        if !is_zero(after) {
            return Err(self.defect("something follows the seal"));
        }

        if header.extent() == SECTOR_BYTES && header.is_body_valid(frame) {
            return Ok(End::Seal);
        }

        if self.is_cut_short(header, frame) {
            Ok(End::Torn)
        } else {
            Err(self.defect("the seal is wrong"))
        }
    }

    /// Classifies the bytes at the cursor if they do not begin with a valid header. They are either
    /// the unused rest of the segment, a torn write whose first sector is missing, or corruption.
    fn without_header(&self, rest: &[u8]) -> Result<End, Defect> {
        let number = self.number;
        let (first, after) = rest.split_at(SECTOR_BYTES);

        // A batch is written only after the previous one is synced. So if a later batch follows,
        // this one was complete and is now corrupt.
        //
        // The search for a later header also runs over the data of this batch's entries, but cannot
        // find a false match there. A client cannot forge a header, because it does not know the
        // segment's random salt. Copies of this file's earlier headers have lower batch numbers.
        if let Some((offset, _)) = self.find_later_batch(rest) {
            let what = format!("batch {number} is unreadable, and a later one follows at {offset}");
            return Err(self.defect(what));
        }

        if is_zero(first) {
            return Ok(if is_zero(after) { End::Nothing } else { End::Torn });
        }

        if self.was_zero_filled && is_zero(after) && is_header_cut_short(first, self.salt, number) {
            return Ok(End::Torn);
        }

        // The sector was written, and is not a prefix of the expected header, so it is corrupt.
        let what = format!("the header of batch {number}, the last of the file, is wrong");
        Err(Defect { last_batch: Some(number), ..self.defect(what) })
    }

    fn defect(&self, what: impl Into<String>) -> Defect {
        Defect { offset: self.at, what: what.into(), last_batch: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{HEAD_BYTES, Identity, LogState, batch_without_entries};

    fn head() -> SegmentHead {
        SegmentHead {
            identity: Identity { cluster_id: 0, node_id: 1 },
            number: 1,
            salt: 77,
            file_bytes: 8192,
            first_batch: 5,
            previous_chain: 6,
            born_batches: 0,
            sums_crc: None,
            block_bytes: 512,
            state: LogState::default(),
        }
    }

    fn segment(headers: &[BatchHeader]) -> Vec<u8> {
        let mut bytes = vec![0; HEAD_BYTES];
        for header in headers {
            bytes.extend_from_slice(&batch_without_entries(*header).0);
        }
        bytes.resize(8192, 0);
        bytes
    }

    /// Classifies the bytes at the start of a segment.
    fn classify_end(bytes: &[u8]) -> Result<End, Defect> {
        let mut scan = Scan::new(&head());
        assert_eq!(scan.batch(&bytes[HEAD_BYTES..]), None);
        scan.classify_end(&bytes[HEAD_BYTES..])
    }

    #[test]
    fn a_valid_header_at_the_wrong_position_is_corruption() {
        let good = BatchHeader { salt: 77, number: 5, previous_chain: 6, ..BatchHeader::default() };
        let bytes = segment(&[good]);
        let mut scan = Scan::new(&head());
        assert!(scan.batch(&bytes[HEAD_BYTES..HEAD_BYTES + 511]).is_none(), "not all of it");
        assert_eq!(scan.batch(&bytes[HEAD_BYTES..]).unwrap().0.number, 5);
        assert_eq!(scan.at(), HEAD_BYTES + SECTOR_BYTES);
        assert_eq!(scan.classify_end(&bytes[scan.at()..]), Ok(End::Nothing));
        for (wrong, what) in [
            (BatchHeader { salt: 78, ..good }, "another file"),
            (BatchHeader { number: 4, ..good }, "where batch 5 belongs"),
            (BatchHeader { number: 6, ..good }, "where batch 5 belongs"),
            (BatchHeader { previous_chain: 7, ..good }, "where batch 5 belongs"),
        ] {
            let bytes = segment(&[wrong]);
            let defect = classify_end(&bytes).unwrap_err();
            assert!(defect.what.contains(what), "{}", defect.what);
            assert_eq!((defect.offset, defect.last_batch), (HEAD_BYTES, None));
        }
    }

    #[test]
    fn only_a_prefix_of_the_expected_header_counts_as_torn() {
        let good = BatchHeader { salt: 77, number: 5, previous_chain: 6, ..BatchHeader::default() };
        let whole = segment(&[good]);
        let cut = |at: usize| {
            let mut bytes = whole.clone();
            bytes[HEAD_BYTES + at..].fill(0);
            bytes
        };
        for at in [1, 4, 20, 100, 143] {
            assert_eq!(classify_end(&cut(at)), Ok(End::Torn), "cut at {at}");
            for wrong in [0, 9, 17] {
                let mut bytes = cut(at);
                bytes[HEAD_BYTES + wrong] ^= 0x10;
                let defect = classify_end(&bytes).unwrap_err();
                assert_eq!(defect.last_batch, Some(5), "cut at {at}, wrong at {wrong}");
            }
        }
    }

    #[test]
    fn a_later_batch_proves_corruption_only_if_its_salt_matches() {
        // Its salt is another one: these are not this file's bytes, but they are no torn write.
        let bytes = segment(&[BatchHeader { salt: 78, number: 9, ..BatchHeader::default() }]);
        let mut shifted = vec![0; HEAD_BYTES + SECTOR_BYTES];
        shifted.extend_from_slice(&bytes[HEAD_BYTES..8192 - SECTOR_BYTES]);
        assert_eq!(classify_end(&shifted), Ok(End::Torn));
        let same_life = segment(&[BatchHeader { salt: 77, number: 9, ..BatchHeader::default() }]);
        shifted[HEAD_BYTES + SECTOR_BYTES..].copy_from_slice(&same_life[HEAD_BYTES..7680]);
        let defect = classify_end(&shifted).unwrap_err();
        assert!(defect.what.contains("a later one follows at 4608"), "{}", defect.what);
    }
}
