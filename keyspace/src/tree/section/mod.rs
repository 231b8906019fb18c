//! A section of a snapshot: sorted records, which are read in place from mapped bytes or from memory.
//!
//! ```text
//!      the head (`snapshot`)
//! for each record, in the order of the keys:
//!        u64 position, u32 length of the rest of the record
//!        u8  0 for a tombstone, or else the value's `Kind`; plus 128 if it has a deadline
//!        a tombstone: the key
//!        a value: var deadline if it has one, var index of its last change, var length of the key,
//!                 the key, the value
//! for each entry of the sparse index (`index`):
//!        u64 position of a record, u64 its offset from the first record
//! the trailer:
//! u64  number of index entries
//! u64  offset of the first record from the beginning of the section
//! u64  length of the section
//! u64  a bit for each space that was cleared since the section before
//! ```
//!
//! A section is found from its trailer. Because the index is stored, opening a section reads no record.

use std::cell::OnceCell;
use std::io::{self, ErrorKind, Write};
use std::iter;
use std::ops::{Range, RangeInclusive};

use oarlock_storage::{Part, StorageError};

use crate::encoding::{Input, length, put_varint};
use crate::key::{CHUNKS, DELIVERIES, KeyRef, Kind, Record, SCRIPTS, Value, space_of};
use crate::operation::KEY_BYTES_MAX;
use crate::size_limits::SizeLimits;
use crate::tree::index::{ENTRY_BYTES, IndexBuilder, SparseIndex};

/// Stands in the place of a value's kind.
const TOMBSTONE: u8 = 0;

/// The bit that is added to the kind of a record with a deadline.
const HAS_DEADLINE: u8 = 0x80;

/// The trailer has this many numbers of eight bytes.
const TRAILER_NUMBERS: usize = 4;

/// Where the length stands in a record, after the position.
const LENGTH_FIELD: Range<usize> = 8..12;

/// No record is longer than this.
const RECORD_BYTES_MAX: usize = 128 + KEY_BYTES_MAX + SizeLimits::CEILING.element_bytes();

/// Checksums are verified for at least this many bytes at a time. It is a multiple of the bytes that
/// one checksum covers.
const VERIFIED_AT_ONCE_BYTES: usize = 1 << 20;

/// An index that does not fit in memory is written in pieces of this size.
const INDEX_PIECE_BYTES: usize = 4 << 10;

/// The reason why a record that storage has verified can be decoded.
const INTACT: &str = "records are as they were written";

/// Where a section, its records and its index lie in their part.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Where the section begins.
    pub begin: usize,
    /// Where its records are.
    pub records: Range<usize>,
    index: Range<usize>,
    /// The fourth number of the trailer. Its meaning depends on the version of the snapshot.
    pub fourth: u64,
}

impl Layout {
    /// The layout of the last section in `bytes`, whose trailer has `trailer_numbers` numbers.
    pub fn of_last(bytes: &[u8], trailer_numbers: usize) -> Result<Self, &'static str> {
        Self::from_trailer(bytes, trailer_numbers).ok_or("a section is cut")
    }

    fn from_trailer(bytes: &[u8], trailer_numbers: usize) -> Option<Self> {
        let index_end = bytes.len().checked_sub(size_of::<u64>() * trailer_numbers)?;
        let trailer = bytes[index_end..].as_chunks().0;
        let number = |nth: usize| usize::try_from(u64::from_le_bytes(trailer[nth])).ok();
        let index_entries = number(0)?;
        let head_len = number(1)?;
        let section_len = number(2)?;

        let begin = bytes.len().checked_sub(section_len)?;
        let records_begin = begin.checked_add(head_len)?;
        let records_end = index_end.checked_sub(index_entries.checked_mul(ENTRY_BYTES)?)?;
        (begin < records_begin && records_begin <= records_end).then(|| Self {
            begin,
            records: records_begin..records_end,
            index: records_end..index_end,
            fourth: u64::from_le_bytes(trailer[3]),
        })
    }
}

/// Writes the rest of a section whose head of `head_len` bytes is written: `records`, which are in
/// order, their index, and the trailer.
///
/// The index takes a 64th of the records' length. Up to `index_bytes_max` of it are kept in memory,
/// and the rest is made by reading the later records a second time.
pub fn write<'a>(
    out: &mut dyn Write,
    head_len: usize,
    cleared_spaces: u64,
    mut records: impl Iterator<Item = Record<'a>> + Clone,
    index_bytes_max: usize,
) -> io::Result<()> {
    let mut index = IndexBuilder::default();
    let mut prefix = Vec::new();
    let mut section_len = head_len;
    while index.bytes().len() < index_bytes_max
        && let Some(record) = records.next()
    {
        let record_len = write_record(out, record, &mut prefix)?;
        index.push(record.key.position, record_len);
        section_len += record_len;
    }

    let unindexed = (index.bytes().len() >= index_bytes_max).then_some(records);
    for record in unindexed.clone().into_iter().flatten() {
        section_len += write_record(out, record, &mut prefix)?;
    }

    let mut index_len = 0;
    let mut write_entries = |index: &mut IndexBuilder| {
        index_len += index.bytes().len();
        out.write_all(&index.take_bytes())
    };
    for record in unindexed.into_iter().flatten() {
        if index.bytes().len() >= INDEX_PIECE_BYTES {
            write_entries(&mut index)?;
        }
        let value = encode_up_to_value(record, &mut prefix);
        index.push(record.key.position, prefix.len() + value.len());
    }
    write_entries(&mut index)?;

    let index_entries = index_len / ENTRY_BYTES;
    section_len += index_len + size_of::<u64>() * TRAILER_NUMBERS;
    let trailer = [index_entries as u64, head_len as u64, section_len as u64, cleared_spaces];
    out.write_all(trailer.map(u64::to_le_bytes).as_flattened())
}

/// Writes a record, and returns its length. `prefix` is a buffer.
fn write_record(
    out: &mut dyn Write,
    record: Record<'_>,
    prefix: &mut Vec<u8>,
) -> io::Result<usize> {
    let value = encode_up_to_value(record, prefix);
    out.write_all(prefix)?;
    out.write_all(value)?;
    Ok(prefix.len() + value.len())
}

/// One section, open for reading.
#[derive(Clone, Debug)]
pub struct Section {
    pub(crate) part: Part,
    pub(crate) layout: Layout,
    /// See [`SparseIndex::space_starts`].
    space_starts: Vec<usize>,
}

impl Section {
    /// Opens the last section in the first `end` bytes of `part`. It checks the trailer and the index,
    /// and reads no record.
    pub(crate) fn last_of(part: &Part, end: usize) -> Result<Self, String> {
        let layout = Layout::of_last(&part[..end], TRAILER_NUMBERS)?;
        let section = Self { part: part.clone(), layout, space_starts: Vec::new() };
        section.index().check()?;
        Ok(Self { space_starts: section.index().space_starts(), ..section })
    }

    /// Opens the one section of a part that this peer has written.
    pub fn of_whole(part: &Part) -> Self {
        let section = Self::last_of(part, part.len()).expect("storage verifies snapshots");
        assert_eq!(section.layout.begin, 0, "a part is written as one section");
        section
    }

    /// The bytes in front of the records.
    pub fn head(&self) -> &[u8] {
        &self.part[self.layout.begin..self.layout.records.start]
    }

    /// A bit for each space whose records in older sections are deleted.
    pub(crate) fn cleared_spaces(&self) -> u64 {
        self.layout.fourth
    }

    /// Reads every record, and checks it against the format and the index. An error says what is wrong.
    /// The first section of a snapshot may not delete anything, since there is nothing before it.
    pub fn check(&self, is_first: bool) -> Result<(), String> {
        let mut input = Input(self.record_bytes());
        let mut index = IndexBuilder::default();
        let mut prefix = Vec::new();
        let mut previous_key = None;
        let mut deletes = self.cleared_spaces() != 0;
        while !input.0.is_empty() {
            let from_record_on = input.0;
            let record = RawRecord::take(&mut input)?.decode()?;
            let key = record.key;
            deletes |= record.value.is_none();

            let value = encode_up_to_value(record, &mut prefix);
            let space = space_of(key.position);
            let has_elements = space >= CHUNKS || space == DELIVERIES;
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
            index.push(key.position, from_record_on.len() - input.0.len());
        }

        if is_first && deletes {
            return Err("a deleted key in the first section".to_owned());
        }
        if index.into_bytes() != self.part[self.layout.index.clone()] {
            return Err("the index does not match the records".to_owned());
        }
        Ok(())
    }

    /// The record of `key`, if the section has one.
    pub(crate) fn get(&self, key: KeyRef<'_>) -> Option<Record<'_>> {
        self.raw_records_from(key.position)
            .take_while(|raw| raw.position == key.position)
            .map(|raw| raw.decode().expect(INTACT))
            .find(|record| record.key.bytes == key.bytes)
    }

    /// The records from `position` to the end of its space, in order.
    pub(crate) fn iter_from(&self, position: u64) -> impl Iterator<Item = Record<'_>> + Clone {
        self.raw_records_from(position)
            .take_while(move |raw| space_of(raw.position) == space_of(position))
            .map(|raw| raw.decode().expect(INTACT))
    }

    fn raw_records_from(&self, position: u64) -> impl Iterator<Item = RawRecord<'_>> + Clone {
        let start = self.index().range_around(position, &self.space_starts).start;
        let mut input = Input(&self.record_bytes()[start..]);
        iter::from_fn(move || {
            (!input.0.is_empty()).then(|| RawRecord::take(&mut input).expect(INTACT))
        })
        .skip_while(move |raw| raw.position < position)
    }

    /// All records, to be copied into the next snapshot.
    ///
    /// Their checksums are verified first. Otherwise bytes that the disk has damaged would get a valid
    /// checksum in the copy. At damage the records end, and `damage` gets an error of the kind
    /// [`ErrorKind::InvalidData`].
    pub(crate) fn verified_records<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> impl Iterator<Item = Record<'a>> + Clone {
        let Range { start: mut verified_end, end } = self.layout.records;
        let mut input = Input(self.record_bytes());
        iter::from_fn(move || {
            // The length may be damaged, but it lies within the bytes that are verified.
            let offset = end - input.0.len();
            let claimed = input.0.get(LENGTH_FIELD).and_then(|it| it.try_into().ok());
            let record_end =
                offset + LENGTH_FIELD.end + claimed.map_or(0, u32::from_le_bytes) as usize;
            if verified_end < end.min(record_end) {
                let new_end = end.min(record_end + VERIFIED_AT_ONCE_BYTES);
                if let Err(error) = self.part.check(verified_end..new_end) {
                    damage.get_or_init(|| io::Error::new(ErrorKind::InvalidData, error));
                    return None;
                }
                verified_end = new_end;
            }
            (offset < end)
                .then(|| RawRecord::take(&mut input).and_then(RawRecord::decode).expect(INTACT))
        })
    }

    /// Verifies the checksums of the records at `positions`, which lie in one space.
    pub(crate) fn verify_records(
        &self,
        positions: &RangeInclusive<u64>,
    ) -> Result<(), StorageError> {
        let around = |position: &u64| self.index().range_around(*position, &self.space_starts);
        let first = self.layout.records.start;
        self.part
            .check(first + around(positions.start()).start..first + around(positions.end()).end)
    }

    /// Verifies the checksums of the index, by which searches find their records.
    pub(crate) fn verify_index(&self) -> io::Result<()> {
        let verified = self.part.check(self.layout.index.clone());
        verified.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }

    fn record_bytes(&self) -> &[u8] {
        &self.part[self.layout.records.clone()]
    }

    fn index(&self) -> SparseIndex<'_> {
        SparseIndex::new(&self.part[self.layout.index.clone()], self.layout.records.len())
    }
}

/// A record of which only the position is decoded. A search skips most records in this form.
#[derive(Clone)]
struct RawRecord<'a> {
    position: u64,
    rest: &'a [u8],
}

impl<'a> RawRecord<'a> {
    fn take(input: &mut Input<'a>) -> Result<Self, String> {
        Ok(Self {
            position: input.u64("position")?,
            rest: input.bytes("a record", RECORD_BYTES_MAX)?,
        })
    }

    fn decode(self) -> Result<Record<'a>, String> {
        let position = self.position;
        let mut input = Input(self.rest);
        let [number] = input.array("kind")?;
        if number == TOMBSTONE {
            return Ok(Record { key: KeyRef { position, bytes: input.0 }, value: None });
        }

        let kind = Kind::from_number(number & !HAS_DEADLINE)
            .ok_or_else(|| format!("a record of the unknown kind {number}"))?;
        let has_deadline = number & HAS_DEADLINE != 0;
        let deadline = has_deadline.then(|| input.varint("deadline")).transpose()?;
        let changed = input.varint("index")?;
        let key_len = input.varint("length")?;

        let (key, bytes) = input.0.split_at_checked(key_len as usize).ok_or("a key is cut")?;
        let value = Value { kind, bytes, deadline, changed };
        Ok(Record { key: KeyRef { position, bytes: key }, value: Some(value) })
    }
}

/// Encodes a record into `prefix`, up to the bytes of its value. Returns these bytes, uncopied.
fn encode_up_to_value<'a>(Record { key, value }: Record<'a>, prefix: &mut Vec<u8>) -> &'a [u8] {
    prefix.clear();
    prefix.extend(key.position.to_le_bytes());
    prefix.resize(LENGTH_FIELD.end, 0);
    match value {
        None => prefix.push(TOMBSTONE),
        Some(Value { kind, deadline, changed, .. }) => {
            prefix.push(if deadline.is_some() { kind as u8 | HAS_DEADLINE } else { kind as u8 });
            if let Some(deadline) = deadline {
                put_varint(prefix, deadline);
            }
            put_varint(prefix, changed);
            put_varint(prefix, key.bytes.len() as u64);
        }
    }
    prefix.extend(key.bytes);

    let value_bytes = value.unwrap_or_default().bytes;
    let rest_len = length(prefix.len() - LENGTH_FIELD.end + value_bytes.len());
    prefix[LENGTH_FIELD].copy_from_slice(&rest_len);
    value_bytes
}
