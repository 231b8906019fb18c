//! Looks up keys in a section, and iterates over its records.

use std::cell::OnceCell;
use std::io::{self, ErrorKind};
use std::iter;
use std::mem::take;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use oarlock_storage::{SnapshotFile, StorageError};

use super::filter;
use super::layout::{Block, Layout, TRAILER_NUMBERS};
use super::record::{INTACT, RawRecord, claimed_len, encode_up_to_value};
use super::writer::BLOCK_BYTES;
use crate::bytes::warm;
use crate::key::{CHUNKS, KeyRef, LEASES, Record, SCRIPTS, has_space, space_last, space_of};
use crate::operation::KEY_BYTES_MAX;
use crate::size_limits::SizeLimits;
use crate::tree::ahead::Ahead;
use crate::tree::index::{ENTRY_BYTES, IndexBuilder, SparseIndex};

/// No record is longer than this.
const RECORD_BYTES_MAX: usize = 128 + KEY_BYTES_MAX + SizeLimits::CEILING.element_bytes();

/// Checksums are verified for at least this many bytes at a time. It is a multiple of the bytes that
/// one checksum covers.
const VERIFIED_AT_ONCE_BYTES: usize = 1 << 20;

/// A scan starts prefetching from disk once it has read this many bytes of a block. Each prefetch covers as many bytes
/// as the scan has read so far, up to 1 MiB.
const LONG_SCAN_BYTES: usize = 32 << 10;

/// The kernel's read-ahead stays on for a block whose index entries are on average more than this many bytes apart.
/// Such a block has large values, which read-ahead helps to load.
const LOOKUP_BYTES_MAX: usize = 8 << 10;

/// The kernel's read-ahead also stays on for a block that is longer than this, which happens if its last value is
/// large.
const LOOKUP_BLOCK_BYTES_MAX: usize = BLOCK_BYTES + (256 << 10);

/// The most ranges of a section for which the kernel's read-ahead is turned off. The number is limited because each
/// range with its own `madvise` setting counts against the process's limit on memory mappings.
const LOOKUP_RANGES_MAX: usize = 64;

/// One section, open for reading.
#[derive(Clone, Debug)]
pub struct Section {
    pub(crate) file: SnapshotFile,
    pub(crate) layout: Layout,
    blocks: Arc<[Block]>,
}

/// The progress of a sequential read that verifies checksums.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    block: usize,
    /// The file offset of the next record. If the current block begins after it, the read continues at the block's
    /// start.
    pub(crate) offset: usize,
    /// The file offset up to which checksums have been verified.
    verified_end: usize,
}

impl Cursor {
    /// This cursor with the verified range of a `later` one, so that those bytes are not verified again.
    pub(crate) fn verified_as_far_as(self, later: Self) -> Self {
        Self { verified_end: later.verified_end, ..self }
    }
}

impl Section {
    /// Opens the last section in the first `end` bytes of `file`. It checks the trailer and the
    /// directory, and reads no record.
    pub(crate) fn last_of(file: &SnapshotFile, end: usize) -> Result<Self, String> {
        let layout = Layout::of_last(&file[..end], TRAILER_NUMBERS)?;
        file.prefetch(layout.records.end..end);
        let blocks = layout.blocks(file).ok_or("the directory of a section is malformed")?;
        let section = Self { file: file.clone(), layout, blocks: blocks.into() };
        if !section.has_blocks() {
            section.index(&section.blocks[0]).check()?;
        }
        section.expect_lookups();
        Ok(section)
    }

    /// Turns off the kernel's read-ahead for blocks of short records. If the data exceeds memory, a single lookup would
    /// otherwise read hundreds of KiB from disk.
    fn expect_lookups(&self) {
        let has_long_values = |block: &Block| {
            let len = block.records.len();
            len > LOOKUP_BLOCK_BYTES_MAX || block.index.len() / ENTRY_BYTES < len / LOOKUP_BYTES_MAX
        };
        let range_of = |run: &[Block]| Some(run.first()?.records.start..run.last()?.filter.end);
        let ranges = self.blocks.split(has_long_values).filter_map(range_of);
        ranges.take(LOOKUP_RANGES_MAX).for_each(|range| self.file.expect_lookups(range));
    }

    /// Opens a snapshot file that this replica has written, and that therefore consists of one section.
    pub fn of_whole(file: &SnapshotFile) -> Self {
        let section = Self::last_of(file, file.len()).expect("storage verifies snapshots");
        assert_eq!(section.layout.begin, 0, "a file is written as one section");
        section
    }

    /// The section's header: the bytes before the first record.
    pub fn head(&self) -> &[u8] {
        &self.file[self.layout.begin..self.layout.records.start]
    }

    /// A bit for each space whose records in older sections are deleted.
    pub(crate) fn cleared_spaces(&self) -> u64 {
        self.layout.fourth
    }

    /// Whether the section has the block format of feature level 3 and later.
    pub(crate) fn has_blocks(&self) -> bool {
        self.layout.has_blocks
    }

    /// The record of `key`, if the section has one.
    pub(crate) fn get(&self, key: KeyRef<'_>) -> Option<Record<'_>> {
        let position = key.position;
        let mut rest = self.records_near(position)?;
        warm(rest);
        iter::from_fn(|| take_intact(&mut rest))
            .skip_while(|raw| raw.position < position)
            .take_while(|raw| raw.position == position)
            .map(|raw| raw.decode().expect(INTACT))
            .find(|record| record.key.bytes == key.bytes)
    }

    /// The bytes in which to search for the record at `position`. They start shortly before that position, and extend
    /// to the end of the block's records. Returns `None` if the block directory or the Bloom filter shows that the
    /// section has no such record.
    fn records_near(&self, position: u64) -> Option<&[u8]> {
        let block = self.block_at(position).filter(|block| self.may_hold(block, position))?;
        Some(self.records_in(block, position))
    }

    /// Like [`records_near`](Self::records_near), for several `positions`. Removes each position that has a result, and
    /// adds that result to `found`.
    ///
    /// Each step has a loop of its own, which does not branch on the bytes that it loads. The CPU can therefore load
    /// the filters of several positions in parallel, and then their indexes. In a single loop, the branch on a filter's
    /// result is often mispredicted, so that each cache miss has to wait for the previous one.
    pub(crate) fn take_found<'a>(
        &'a self,
        positions: &mut Ahead<u64>,
        found: &mut Ahead<&'a [u8]>,
    ) {
        let blocks: Ahead<_> = positions.iter().map(|position| self.block_at(*position)).collect();
        let check_filter = |(block, position): (Option<&Block>, &u64)| {
            block.is_some_and(|block| self.may_hold(block, *position))
        };
        let passed: Ahead<bool> =
            blocks.iter().copied().zip(&*positions).map(check_filter).collect();

        let mut hits = Ahead::new();
        for ((position, block), has_passed) in take(positions).into_iter().zip(blocks).zip(passed) {
            match block.filter(|_| has_passed) {
                Some(block) => hits.push((block, position)),
                None => positions.push(position),
            }
        }

        hits.iter().for_each(|(block, position)| self.index(block).warm_near(*position));
        found.extend(hits.iter().map(|(block, position)| self.records_in(block, *position)));
    }

    /// The block whose range of positions contains `position`.
    fn block_at(&self, position: u64) -> Option<&Block> {
        self.blocks_from(position).first().filter(|block| block.first <= position)
    }

    fn may_hold(&self, block: &Block, position: u64) -> bool {
        filter::may_hold(&self.file[block.filter.clone()], position)
    }

    /// The records of `block`, from shortly before `position` on.
    fn records_in(&self, block: &Block, position: u64) -> &[u8] {
        &self.file[self.start_of(block, position)..block.records.end]
    }

    /// The records from `position` to the end of its space, in order.
    pub(crate) fn iter_from(&self, position: u64) -> impl Iterator<Item = Record<'_>> + Clone {
        let last = space_last(space_of(position));
        let blocks = self.blocks_from(position).iter().take_while(move |block| block.first <= last);
        blocks
            .flat_map(move |block| self.scan(self.start_of(block, position)..block.records.end))
            .skip_while(move |raw| raw.position < position)
            .take_while(move |raw| raw.position <= last)
            .map(|raw| raw.decode().expect(INTACT))
    }

    /// The record that contains the byte at `offset`, counted from the first record. If that byte belongs to a block's
    /// index or filter, returns the first record of the next block.
    pub(crate) fn record_at(&self, offset: usize) -> Option<Record<'_>> {
        let wanted = self.layout.records.start + offset;
        let block = self.blocks.get(self.blocks.partition_point(|it| it.records.end <= wanted))?;
        let Range { start, end } = block.records;
        let first = start + self.index(block).start_before(wanted.saturating_sub(start));

        let mut rest = &self.file[first..end];
        loop {
            let raw = take_intact(&mut rest)?;
            if end - rest.len() > wanted {
                return Some(raw.decode().expect(INTACT));
            }
        }
    }

    /// The records in a `range` of the file.
    fn scan(&self, range: Range<usize>) -> impl Iterator<Item = RawRecord<'_>> + Clone {
        let mut rest = &self.file[range.clone()];
        let mut fetched_end = range.start + LONG_SCAN_BYTES;
        iter::from_fn(move || {
            let offset = range.end - rest.len();
            if offset >= fetched_end {
                fetched_end = offset + (offset - range.start).min(VERIFIED_AT_ONCE_BYTES);
                self.file.prefetch(offset..fetched_end.min(range.end));
            }
            take_intact(&mut rest)
        })
    }

    /// The blocks that may hold `position` or a later one.
    fn blocks_from(&self, position: u64) -> &[Block] {
        &self.blocks[self.blocks.partition_point(|block| block.last < position)..]
    }

    /// The file offset at which a search of `block` for `position` begins.
    fn start_of(&self, block: &Block, position: u64) -> usize {
        block.records.start + self.index(block).start_of(position)
    }

    fn index(&self, block: &Block) -> SparseIndex<'_> {
        SparseIndex::new(
            &self.file[block.index.clone()],
            block.records.len(),
            block.first..=block.last,
        )
    }
}

/// Checksum verification. Bytes must be verified before they are copied, because data that the disk has corrupted would
/// otherwise get a valid checksum in the copy.
impl Section {
    /// The next record that lies in none of the `hidden_spaces`.
    ///
    /// If a checksum is wrong, it returns `None` and stores an error of the kind [`ErrorKind::InvalidData`] in
    /// `damage`.
    pub(crate) fn next_verified(
        &self,
        cursor: &mut Cursor,
        hidden_spaces: u64,
        damage: &OnceCell<io::Error>,
    ) -> Option<Record<'_>> {
        let is_hidden = |space| has_space(hidden_spaces, space);
        loop {
            let block = self.blocks.get(cursor.block)?;
            let Range { start, end } = block.records;
            let offset = cursor.offset.max(start);
            if offset >= end || block.space().is_some_and(is_hidden) {
                cursor.block += 1;
                continue;
            }

            // The record's length field is read before its checksum is verified. That is safe: the field lies within
            // the range that is verified next, so corruption is detected before the record is decoded.
            let mut rest = &self.file[offset..end];
            cursor.offset = offset + claimed_len(rest);
            if cursor.verified_end < cursor.offset {
                let new_end = self.layout.records.end.min(cursor.offset + VERIFIED_AT_ONCE_BYTES);
                if let Err(error) = self.verify(cursor.verified_end.max(offset)..new_end) {
                    damage.get_or_init(|| error);
                    return None;
                }
                cursor.verified_end = new_end;
            }

            let raw = take_intact(&mut rest)?;
            if !is_hidden(space_of(raw.position)) {
                return Some(raw.decode().expect(INTACT));
            }
        }
    }

    /// Verifies the records at `positions`, which lie in one space.
    pub(crate) fn verify_records(
        &self,
        positions: &RangeInclusive<u64>,
    ) -> Result<(), StorageError> {
        let (first, last) = positions.clone().into_inner();
        let mut blocks = self.blocks_from(first).iter().take_while(|block| block.first <= last);
        blocks.try_for_each(|block| {
            let end = block.records.start + self.index(block).end_of(last);
            self.file.check(self.start_of(block, first)..end)
        })
    }

    /// Verifies the indexes and filters, by which searches find their records.
    pub(crate) fn verify_index(&self) -> io::Result<()> {
        self.blocks.iter().try_for_each(|block| self.verify(block.index.start..block.filter.end))
    }

    /// Verifies the header, the directory and the trailer.
    pub(crate) fn verify_ends(&self) -> io::Result<()> {
        self.verify(self.layout.begin..self.layout.records.start)?;
        self.verify(self.layout.records.end..self.layout.end())
    }

    fn verify(&self, range: Range<usize>) -> io::Result<()> {
        self.file.check(range).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }
}

/// Validation of a section whose bytes are not trusted to be well-formed.
impl Section {
    /// Reads every record, and checks it against the format and the index. An error says what is wrong.
    /// The first section of a snapshot may not delete anything, since there is nothing before it.
    pub fn check(&self, is_first: bool) -> Result<(), String> {
        let mut deletes = self.cleared_spaces() != 0;
        for block in self.blocks.iter() {
            deletes |= self.check_block(block)?;
        }
        if is_first && deletes {
            return Err("a deleted key in the first section".to_owned());
        }
        Ok(())
    }

    /// Returns whether the block has a tombstone.
    fn check_block(&self, block: &Block) -> Result<bool, String> {
        let mut rest = &self.file[block.records.clone()];
        let mut index = IndexBuilder::default();
        let mut positions = Vec::new();
        let mut prefix = Vec::new();
        let mut previous_key = None;
        let mut deletes = false;
        while !rest.is_empty() {
            let from_record_on = rest;
            let len = claimed_len(rest);
            if len > RECORD_BYTES_MAX {
                return Err(format!(
                    "a record of {len} bytes, more than the {RECORD_BYTES_MAX} allowed"
                ));
            }
            let record = RawRecord::take(&mut rest).ok_or("a record is cut")?.decode()?;
            let key = record.key;
            deletes |= record.value.is_none();

            let value = encode_up_to_value(record, &mut prefix);
            let space = space_of(key.position);
            let has_elements = space >= CHUNKS || space == LEASES;
            let is_too_long = value.len() > SizeLimits::CEILING.value_bytes && !has_elements;
            if key.bytes.len() > KEY_BYTES_MAX || is_too_long {
                return Err("a key or a value is too long".to_owned());
            }
            if !from_record_on.starts_with(&prefix) {
                return Err("a record is not in its shortest form".to_owned());
            }
            let is_hashed = space <= SCRIPTS;
            let has_wrong_position = is_hashed && key != KeyRef::of(space, key.bytes);
            if has_wrong_position || previous_key >= Some(key) {
                return Err("the keys are out of order".to_owned());
            }

            previous_key = Some(key);
            index.push(key.position, len);
            positions.extend(self.has_blocks().then_some(key.position));
        }

        if index.into_bytes() != self.file[block.index.clone()] {
            return Err("the index does not match the records".to_owned());
        }
        if filter::of(&positions) != self.file[block.filter.clone()] {
            return Err("the filter does not match the records".to_owned());
        }
        let ends = positions.first().zip(positions.last());
        if self.has_blocks() && ends != Some((&block.first, &block.last)) {
            return Err("the directory does not match the records".to_owned());
        }
        Ok(deletes)
    }
}

/// Takes the next record out of bytes that storage has verified.
#[inline]
fn take_intact<'a>(bytes: &mut &'a [u8]) -> Option<RawRecord<'a>> {
    (!bytes.is_empty()).then(|| RawRecord::take(bytes).expect(INTACT))
}
