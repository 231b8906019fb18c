//! Locates a section and its blocks, starting from the trailer at the section's end.
//!
//! ```text
//! the directory; for each block:
//!      u64 its first position, u64 its last position
//!      u64 each: the lengths of its records, of its index and of its filter
//! the trailer:
//! u64  number of blocks, plus 2^63
//! u64  offset of the first record from the beginning of the section
//! u64  length of the section
//! u64  a bit for each space that was cleared since the section before
//! ```
//!
//! Up to feature level 2, a section has a single index instead of the directory, and the trailer begins with the number
//! of index entries.

use std::ops::Range;

use crate::key::space_of;
use crate::tree::index::ENTRY_BYTES;

/// The number of `u64` fields in the trailer.
pub(super) const TRAILER_NUMBERS: usize = 4;

/// A flag in the trailer's first field. It is set if that field counts blocks rather than index entries.
pub(super) const HAS_BLOCKS: u64 = 1 << 63;

/// The number of `u64` fields in the directory for each block.
pub(super) const BLOCK_NUMBERS: usize = 5;

/// The byte offsets of a section and its records in their snapshot file.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Where the section begins.
    pub begin: usize,
    /// Where its blocks are, or its records if it has no blocks.
    pub records: Range<usize>,
    /// The directory, or the index if the section has no blocks.
    table: Range<usize>,
    pub(super) has_blocks: bool,
    /// The fourth number of the trailer. Its meaning depends on the version of the snapshot.
    pub fourth: u64,
}

/// The byte ranges of a block's records, index and filter in their snapshot file.
#[derive(Clone, Debug)]
pub(super) struct Block {
    /// No record has a lower position.
    pub(super) first: u64,
    /// No record has a higher position.
    pub(super) last: u64,
    pub(super) records: Range<usize>,
    pub(super) index: Range<usize>,
    pub(super) filter: Range<usize>,
}

impl Block {
    /// The space of the block's records, if its first and last positions are in the same space.
    pub(super) fn space(&self) -> Option<u8> {
        Some(space_of(self.first)).filter(|space| *space == space_of(self.last))
    }
}

impl Layout {
    /// The layout of the last section in `bytes`, whose trailer has `trailer_numbers` numbers.
    pub fn of_last(bytes: &[u8], trailer_numbers: usize) -> Result<Self, &'static str> {
        Self::from_trailer(bytes, trailer_numbers).ok_or("a section is cut")
    }

    fn from_trailer(bytes: &[u8], trailer_numbers: usize) -> Option<Self> {
        let table_end = bytes.len().checked_sub(size_of::<u64>() * trailer_numbers)?;
        let trailer = bytes[table_end..].as_chunks().0;
        let number = |nth: usize| u64::from_le_bytes(trailer[nth]);
        let has_blocks = number(0) & HAS_BLOCKS != 0;
        let rows = usize::try_from(number(0) & !HAS_BLOCKS).ok()?;
        let row_len = if has_blocks { BLOCK_NUMBERS * size_of::<u64>() } else { ENTRY_BYTES };

        let begin = bytes.len().checked_sub(number(2).try_into().ok()?)?;
        let records_begin = begin.checked_add(number(1).try_into().ok()?)?;
        let records_end = table_end.checked_sub(rows.checked_mul(row_len)?)?;
        (begin < records_begin && records_begin <= records_end).then(|| Self {
            begin,
            records: records_begin..records_end,
            table: records_end..table_end,
            has_blocks,
            fourth: number(3),
        })
    }

    /// Where the section ends.
    pub(super) fn end(&self) -> usize {
        self.table.end + TRAILER_NUMBERS * size_of::<u64>()
    }

    /// Reads the directory of this section of `file`; `None` if the blocks are out of order or do not exactly fill the
    /// section.
    pub(super) fn blocks(&self, file: &[u8]) -> Option<Vec<Block>> {
        if !self.has_blocks {
            let records = self.records.clone();
            let index = self.table.clone();
            let filter = index.end..index.end;
            return Some(vec![Block { first: 0, last: u64::MAX, records, index, filter }]);
        }

        let mut end = self.records.start;
        let mut take = |len: u64| {
            let start = end;
            end = end.checked_add(len.try_into().ok()?)?;
            Some(start..end)
        };
        let block = |row: &[[u8; 8]; BLOCK_NUMBERS]| {
            let [first, last, records, index, filter] = row.map(u64::from_le_bytes);
            Some(Block {
                first,
                last,
                records: take(records)?,
                index: take(index)?,
                filter: take(filter)?,
            })
        };
        let rows = file[self.table.clone()].as_chunks().0.as_chunks().0;
        let blocks: Vec<Block> = rows.iter().map(block).collect::<Option<_>>()?;

        let is_in_order = blocks.is_sorted_by(|a, b| a.last < b.first);
        (is_in_order && end == self.records.end).then_some(blocks)
    }
}
