//! A section of a snapshot: records in order, read where they lie, in mapped bytes or in memory.
//!
//! A snapshot has one section with everything, or several, of which the later say what has changed since the one before.
//! `snapshot` has the format.
//! Behind the records is their index ([`SparseIndex`]), so that a large state is open at once, without a look at each
//! record.

use std::cell::OnceCell;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;

use oarlock_storage::Part;

use crate::encoding::{Input, length, put_varint};
use crate::key::{DEADLINES, Place, Record, Value, space_of};
use crate::operation::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::tree::index::{ENTRY_BYTES, IndexBuilder, SparseIndex};

/// The kinds of records, and the bit that is added to the kind of a record with a deadline.
const DELETED: u8 = 0;
const STRING: u8 = 1;
const EXPIRES: u8 = 0x80;

/// A section ends in so many numbers.
const TAIL_NUMBERS: usize = 4;

/// A record is no longer than this.
const RECORD_BYTES_MAX: usize = 64 + KEY_BYTES_MAX + VALUE_BYTES_MAX;

/// So many bytes are compared with their checksums at a time: a multiple of what has one checksum.
const CHECK_BYTES: usize = 1 << 20;

/// Where in its part a section begins, and where its records and their index are.
#[derive(Clone, Debug)]
pub struct Layout {
    pub begin: usize,
    pub records: Range<usize>,
    index: Range<usize>,
    /// The fourth of the numbers that the section ends in. Its meaning depends on the version.
    pub fourth: u64,
}

impl Layout {
    /// That of the last section of `bytes`, which ends in so many `numbers`.
    pub fn of_last(bytes: &[u8], numbers: usize) -> Result<Self, &'static str> {
        let locate = || {
            let index_end = bytes.len().checked_sub(8 * numbers)?;
            let tail = bytes[index_end..].as_chunks().0;
            let number = |n: usize| usize::try_from(u64::from_le_bytes(tail[n])).ok();
            let begin = bytes.len().checked_sub(number(2)?)?;
            let records_end = index_end.checked_sub(number(0)?.checked_mul(ENTRY_BYTES)?)?;
            let records_at = begin.checked_add(number(1)?)?;
            let (records, index) = (records_at..records_end, records_end..index_end);
            let is_possible = begin < records_at && records_at <= records_end;
            is_possible.then(|| Self { begin, records, index, fourth: u64::from_le_bytes(tail[3]) })
        };
        locate().ok_or("a section is cut")
    }
}

/// The records of a section.
#[derive(Clone, Debug)]
pub struct Section {
    pub part: Part,
    pub layout: Layout,
    /// See [`SparseIndex::spaces`].
    spaces: Vec<usize>,
}

/// Writes `records`, which are in order, and the end of a section whose first `records_at` bytes are written. For
/// `cleared`, see [`Section::cleared`].
pub fn write<'a>(
    out: &mut dyn Write,
    records_at: usize,
    cleared: u64,
    records: impl Iterator<Item = Record<'a>>,
) -> io::Result<()> {
    let (mut index, mut end, mut head) = (IndexBuilder::default(), records_at, Vec::new());
    for record in records {
        let value = encode(record, &mut head);
        out.write_all(&head)?;
        out.write_all(value)?;
        index.push(record.place.position, head.len() + value.len());
        end += head.len() + value.len();
    }
    let index = index.into_bytes();
    out.write_all(&index)?;
    let (entries, len) = (index.len() / ENTRY_BYTES, end + index.len() + 8 * TAIL_NUMBERS);
    let tail = [entries as u64, records_at as u64, len as u64, cleared];
    out.write_all(tail.map(u64::to_le_bytes).as_flattened())
}

impl Section {
    /// The last section of the first `end` bytes of `part`. The index and the numbers behind it are checked. The records
    /// are not read: storage has verified them.
    pub fn last_of(part: &Part, end: usize) -> Result<Self, String> {
        let layout = Layout::of_last(&part[..end], TAIL_NUMBERS)?;
        let section = Self { part: part.clone(), layout, spaces: Vec::new() };
        section.index().check()?;
        Ok(Self { spaces: section.index().spaces(), ..section })
    }

    /// The one section of a part that this peer has written.
    pub fn of_whole(part: &Part) -> Self {
        let section = Self::last_of(part, part.len()).expect("storage verifies snapshots");
        assert_eq!(section.layout.begin, 0, "a part is written as one section");
        section
    }

    /// A bit for each space whose records in older sections do not count.
    pub fn cleared(&self) -> u64 {
        self.layout.fourth
    }

    /// Reads every record; an error says what is wrong. Only the first section is about `everything`, and deletes nothing.
    pub fn check(&self, everything: bool) -> Result<(), String> {
        let (mut rest, mut index) = (Input(self.records()), IndexBuilder::default());
        let (mut last, mut head, mut deletes) = (None, Vec::new(), self.cleared() != 0);
        while !rest.0.is_empty() {
            let before = rest.0;
            let record @ Record { place, value } = decode(take(&mut rest)?)?;
            deletes |= value.is_none();
            let (value, space) = (encode(record, &mut head), space_of(place.position));
            if place.key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
                return Err("a key or a value is too long".to_owned());
            }
            if !before.starts_with(&head) {
                return Err("a record is not in its shortest form".to_owned());
            }
            if last >= Some(place) || (space < DEADLINES && place != Place::of(space, place.key)) {
                return Err("the keys are out of order".to_owned());
            }
            last = Some(place);
            index.push(place.position, before.len() - rest.0.len());
        }
        if everything && deletes {
            return Err("a deleted key in the first section".to_owned());
        }
        if index.into_bytes() != self.part[self.layout.index.clone()] {
            return Err("the index is another than that of the records".to_owned());
        }
        Ok(())
    }

    /// The record of this key, if there is one.
    pub fn get(&self, place: Place<'_>) -> Option<Record<'_>> {
        let equal = self.raw_from(place.position).take_while(|raw| raw.0 == place.position);
        equal.map(|raw| decode(raw).expect(WRITTEN)).find(|record| record.place.key == place.key)
    }

    /// Every record from this position to the end of its space, in order.
    pub fn from(&self, position: u64) -> impl Iterator<Item = Record<'_>> {
        let is_in_space = move |raw: &Raw<'_>| space_of(raw.0) == space_of(position);
        self.raw_from(position).take_while(is_in_space).map(|raw| decode(raw).expect(WRITTEN))
    }

    fn raw_from(&self, position: u64) -> impl Iterator<Item = Raw<'_>> {
        let mut rest = Input(&self.records()[self.index().around(position, &self.spaces).start..]);
        std::iter::from_fn(move || (!rest.0.is_empty()).then(|| take(&mut rest).expect(WRITTEN)))
            .skip_while(move |raw| raw.0 < position)
    }

    /// Every record, for a copy. Each is compared with its checksum before: what a disk has spoilt would get a good
    /// checksum in the copy. Damage ends the records and is put into `damage`, as [`ErrorKind::InvalidData`].
    pub fn checked<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> impl Iterator<Item = Record<'a>> {
        let Range { start: mut checked, end } = self.layout.records;
        let mut rest = Input(self.records());
        std::iter::from_fn(move || {
            let at = end - rest.0.len();
            if checked < end.min(at + RECORD_BYTES_MAX) {
                let until = end.min(at + RECORD_BYTES_MAX + CHECK_BYTES);
                if let Err(error) = self.part.check(checked..until) {
                    damage.get_or_init(|| io::Error::new(ErrorKind::InvalidData, error));
                    return None;
                }
                checked = until;
            }
            (at < end).then(|| take(&mut rest).and_then(decode).expect(WRITTEN))
        })
    }

    /// What is in front of the records.
    pub fn head(&self) -> &[u8] {
        &self.part[self.layout.begin..self.layout.records.start]
    }

    fn records(&self) -> &[u8] {
        &self.part[self.layout.records.clone()]
    }

    fn index(&self) -> SparseIndex<'_> {
        SparseIndex::new(&self.part[self.layout.index.clone()], self.layout.records.len())
    }
}

const WRITTEN: &str = "records are as they were written";

/// The position of a record, and the rest of it.
type Raw<'a> = (u64, &'a [u8]);

fn take<'a>(rest: &mut Input<'a>) -> Result<Raw<'a>, String> {
    Ok((rest.u64("position")?, rest.bytes("a record", RECORD_BYTES_MAX)?))
}

fn decode((position, rest): Raw<'_>) -> Result<Record<'_>, String> {
    let mut rest = Input(rest);
    let deadline = match rest.array("kind")? {
        [DELETED] => return Ok(Record { place: Place { position, key: rest.0 }, value: None }),
        [STRING] => None,
        [kind] if kind == STRING | EXPIRES => Some(rest.varint("deadline")?),
        [kind] => return Err(format!("a record of the unknown kind {kind}")),
    };
    let (changed, key_len) = (rest.varint("index")?, rest.varint("length")?);
    let (key, bytes) = rest.0.split_at_checked(key_len as usize).ok_or("a key is cut")?;
    Ok(Record { place: Place { position, key }, value: Some(Value { bytes, deadline, changed }) })
}

/// Puts all of a record into `head` but for the bytes of its value, which are returned.
fn encode<'a>(Record { place, value }: Record<'a>, head: &mut Vec<u8>) -> &'a [u8] {
    head.clear();
    head.extend(place.position.to_le_bytes());
    head.extend([0; 4]);
    match value {
        None => head.push(DELETED),
        Some(Value { deadline, changed, .. }) => {
            head.push(if deadline.is_some() { STRING | EXPIRES } else { STRING });
            for number in deadline.into_iter().chain([changed, place.key.len() as u64]) {
                put_varint(head, number);
            }
        }
    }
    head.extend(place.key);
    let bytes = value.unwrap_or_default().bytes;
    let len = length(head.len() - 12 + bytes.len());
    head[8..12].copy_from_slice(&len);
    bytes
}
