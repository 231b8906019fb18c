//! Writes a section one record at a time. Only the directory and the current block's index and filter are kept in
//! memory.

use std::io::{self, Write};
use std::mem::take;

use super::filter;
use super::layout::{BLOCK_NUMBERS, HAS_BLOCKS, TRAILER_NUMBERS};
use super::record::write_record;
use crate::key::{Record, space_of};
use crate::tree::index::IndexBuilder;

/// A block ends once its records have this length, or where their space ends. The records of one
/// position are never in two blocks.
pub(super) const BLOCK_BYTES: usize = 1 << 20;

/// A section that is being written.
#[derive(Debug, Default)]
pub struct SectionWriter {
    head_len: usize,
    /// The total length of the finished blocks.
    blocks_len: usize,
    directory: Vec<[u64; BLOCK_NUMBERS]>,
    /// The positions in the current block.
    positions: Vec<u64>,
    /// The length of the current block's records.
    records_len: usize,
    index: IndexBuilder,
    /// A buffer for the beginning of a record.
    prefix: Vec<u8>,
}

impl SectionWriter {
    /// A writer for a section whose header of `head_len` bytes has already been written.
    pub fn after_head(head_len: usize) -> Self {
        Self { head_len, ..Self::default() }
    }

    /// Writes a record. Its key must be greater than all earlier ones.
    pub fn push(&mut self, out: &mut dyn Write, record: Record<'_>) -> io::Result<()> {
        let position = record.key.position;
        if let Some(&last) = self.positions.last()
            && last != position
            && (self.records_len >= BLOCK_BYTES || space_of(last) != space_of(position))
        {
            self.end_block(out)?;
        }

        let len = write_record(out, record, &mut self.prefix)?;
        self.positions.push(position);
        self.index.push(position, len);
        self.records_len += len;
        Ok(())
    }

    /// Finishes the last block, and writes the directory and the trailer.
    pub fn finish(mut self, out: &mut dyn Write, cleared_spaces: u64) -> io::Result<()> {
        self.end_block(out)?;
        let directory = self.directory.as_flattened();
        let numbers_len = size_of::<u64>() * (directory.len() + TRAILER_NUMBERS);
        let section_len = self.head_len + self.blocks_len + numbers_len;

        let blocks = HAS_BLOCKS | self.directory.len() as u64;
        let trailer = [blocks, self.head_len as u64, section_len as u64, cleared_spaces];
        directory.iter().chain(&trailer).try_for_each(|number| out.write_all(&number.to_le_bytes()))
    }

    fn end_block(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let Some((&first, &last)) = self.positions.first().zip(self.positions.last()) else {
            return Ok(());
        };
        let index = take(&mut self.index).into_bytes();
        let filter = filter::of(&self.positions);
        out.write_all(&index)?;
        out.write_all(&filter)?;

        let records_len = take(&mut self.records_len);
        self.directory.push([
            first,
            last,
            records_len as u64,
            index.len() as u64,
            filter.len() as u64,
        ]);
        self.blocks_len += records_len + index.len() + filter.len();
        self.positions.clear();
        Ok(())
    }
}
