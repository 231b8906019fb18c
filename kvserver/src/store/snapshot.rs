//! The state as bytes, and back. Equal states that are written as a whole give equal bytes. Keys and values are not
//! copied out of the bytes, but read where they lie.
//!
//! All integers are little-endian. Bytes from anywhere are checked before they are used: no memory is allocated for a
//! count alone, no length may exceed the bytes that remain, keys and clients must ascend, and every byte must have its
//! place. In a snapshot of this peer, or of its leader, the records are not read at all: storage has verified them, and to
//! look at each would take the longer the larger the state.
//!
//! A snapshot has one section, or several, of which each says what has changed since the one before:
//!
//! ```text
//! u8   version, 5
//!      the sessions (`sessions::encoding`), with encoded `Answers`
//! var  the clock: term, microseconds, the leader's offset, the Unix offset
//! var  number of spaces with records; for each, of the whole state: space, records, bytes of keys and values
//! var  number of watches so far, number of marks; for each: position, first and last watch
//! u32  length, the annex
//! for each key that was written, in the order of `Place`:
//!        u64 position, u32 length of the rest, u8 kind: 0 deleted, 1 string; plus 128 with a deadline
//!        deleted: the key
//!        else: var deadline if it has one, var index of its last change, var length of the key, the key, the value
//! the index (`index`), for each entry:
//!        u64 position of a record, u64 its offset behind the first one
//! u64  number of index entries
//! u64  offset of the first record, from the beginning of the section
//! u64  length of the section
//! u64  a bit for each space that was cleared since the section before
//! ```
//!
//! `var` are numbers in LEB128. Sections are found from the end. Of all that stands before the records, that of the last
//! section counts.

use std::io::{self, Write};
use std::sync::Arc;

use oarlock_raft::{Part, Snapshot};

use crate::clock::Clock;
use crate::sessions::encoding::{self, Input, length, put_varint};
use crate::sessions::table::{Limits, SessionTable, Sessions};
use crate::store::key::{Record, SPACES, Value, space_begin};
use crate::store::keyspace::Keyspace;
use crate::store::operation::Answers;
use crate::store::tree::compaction::SECTIONS_MAX;
use crate::store::tree::lsm::LsmTree;
use crate::store::tree::section::{self, Section};
use crate::store::tree::totals::{Total, Totals};
use crate::store::version_4;
use crate::store::watches::Watches;

const VERSION: u8 = 5;

/// The sessions, the keys, and the annex: bytes of a state machine that is built around the store.
pub(crate) type State = (SessionTable<Answers>, Keyspace, Vec<u8>);

/// All of a state but its records.
#[derive(Debug)]
pub(crate) struct Head {
    horizon: u64,
    sessions: Sessions<Answers>,
    /// What stands behind the sessions.
    rest: Vec<u8>,
}

impl Head {
    pub(crate) fn new(sessions: &SessionTable<Answers>, data: &Keyspace, annex: &[u8]) -> Self {
        let Clock { term, micros, leader_offset, unix_offset } = data.clock;
        let totals = data.tree.totals();
        let spaces = (0..SPACES as u8).filter(|space| totals[*space].len > 0);
        let mut numbers = vec![term];
        numbers.extend([micros, leader_offset, unix_offset].map(i64::cast_unsigned));
        numbers.push(spaces.clone().count() as u64);
        numbers.extend(spaces.flat_map(|n| [n.into(), totals[n].len, totals[n].bytes]));
        let mut rest = Vec::new();
        for number in numbers {
            put_varint(&mut rest, number);
        }
        data.watches.write(&mut rest);
        rest.extend(length(annex.len()));
        rest.extend(annex);
        Self { horizon: sessions.horizon(), sessions: sessions.sessions().clone(), rest }
    }

    /// Writes a section with this head: the spaces that it clears, and its records in order.
    pub(crate) fn write<'a>(
        &self,
        out: &mut dyn Write,
        (cleared, records): (u64, impl Iterator<Item = Record<'a>>),
    ) -> io::Result<()> {
        out.write_all(&[VERSION])?;
        let written = encoding::write(out, self.horizon, &self.sessions)?;
        out.write_all(&self.rest)?;
        section::write(out, 1 + written + self.rest.len(), cleared, records)
    }

    /// A snapshot of one section.
    fn whole<'a>(&self, records: impl Iterator<Item = Record<'a>>) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out, (0, records)).expect("memory takes everything");
        out
    }
}

/// The state as bytes.
pub(crate) fn encode(sessions: &SessionTable<Answers>, data: &Keyspace, annex: &[u8]) -> Vec<u8> {
    let totals = data.tree.totals();
    let spaces = (0..SPACES as u8).filter(|space| totals[*space].len > 0);
    Head::new(sessions, data, annex).whole(spaces.flat_map(|n| data.tree.from(space_begin(n))))
}

/// The state of a snapshot that storage has verified, without a look at the records. An error says what is wrong.
pub(crate) fn open(content: &Snapshot, limits: Limits) -> Result<State, String> {
    state_of(sections_of(content, limits)?, limits)
}

/// The state of a snapshot that may hold any bytes. An error says what is wrong with them.
pub(crate) fn decode(content: &Snapshot, limits: Limits) -> Result<State, String> {
    let parts = sections_of(content, limits)?;
    for (n, section) in parts.iter().flatten().enumerate() {
        state_of(vec![vec![section.clone()]], limits)?;
        section.check(n == 0)?;
    }
    let state = state_of(parts, limits)?;
    if totals_of(state.1.tree.all()) != state.1.tree.totals() {
        return Err("the totals are not those of the records".to_owned());
    }
    Ok(state)
}

fn totals_of<'a>(records: impl Iterator<Item = Record<'a>>) -> Totals {
    let mut totals = Totals::default();
    records.for_each(|record| totals.count(record.place, None, record.value));
    totals
}

/// The sections of each part, oldest first.
fn sections_of(content: &Snapshot, limits: Limits) -> Result<Vec<Vec<Section>>, String> {
    match Input(&content.parts()[0]).array("the version")? {
        [VERSION] => {}
        [version_4::VERSION] => return Ok(vec![vec![migrated(content, limits)?]]),
        [other] => return Err(format!("snapshot version {other}, but this build reads 4 and 5")),
    }
    let (mut parts, mut count) = (Vec::new(), 0);
    for part in content.parts() {
        let (mut sections, mut end) = (Vec::new(), part.len());
        while end > 0 {
            let section = Section::last_of(part, end)?;
            end = section.layout.begin;
            sections.insert(0, section);
            count += 1;
            if count > SECTIONS_MAX {
                return Err(format!("more than the {SECTIONS_MAX} sections allowed"));
            }
        }
        if sections.is_empty() {
            return Err("a part is empty".to_owned());
        }
        parts.push(sections);
    }
    Ok(parts)
}

/// A snapshot of version 4 as one section in memory, where it stays until the next snapshot.
fn migrated(content: &Snapshot, limits: Limits) -> Result<Section, String> {
    let (sessions, pairs) = version_4::read(content, limits)?;
    let value = |bytes| Value { bytes, ..Value::default() };
    let records = pairs.iter().map(|&(place, bytes)| Record { place, value: bytes.map(value) });
    let mut data = Keyspace::default();
    data.tree = LsmTree::new(Vec::new(), totals_of(records.clone()));
    let bytes = Head::new(&sessions, &data, &[]).whole(records);
    Ok(written(&Part::new(content.meta.last_included, Arc::new(bytes))))
}

/// The state of these sections, by the head of the last.
fn state_of(parts: Vec<Vec<Section>>, limits: Limits) -> Result<State, String> {
    let last = parts.iter().flatten().last().ok_or("there is no section")?.clone();
    let mut input = Input(last.head());
    let [version] = input.array("the version")?;
    let sessions = input.session_table(limits)?;
    let (rest, term) = (input.0, input.varint("term")?);
    let mut time = || input.varint("time").map(u64::cast_signed);
    let clock =
        Clock { term, micros: time()?.max(0), leader_offset: time()?, unix_offset: time()? };
    let (mut totals, mut next) = (Totals::default(), || input.varint("total"));
    for _ in 0..next()? {
        let space = next()? % SPACES as u64;
        totals[space as u8] = Total { len: next()?, bytes: next()? };
    }
    let data = Keyspace::new(LsmTree::new(parts, totals), clock, Watches::read(&mut input)?);
    let annex = input.bytes("the annex", usize::MAX)?;
    // This finds numbers that are out of range or out of order, and bytes that are left over.
    if version != VERSION || Head::new(&sessions, &data, annex).rest != rest {
        return Err(format!("the head of a section of version {version} is malformed"));
    }
    Ok((sessions, data, annex.to_vec()))
}

/// The section that `part` is, which was written here.
pub(crate) fn written(part: &Part) -> Section {
    let section = Section::last_of(part, part.len()).expect("storage verifies snapshots");
    assert_eq!(section.layout.begin, 0, "a part is written as one section");
    section
}

#[cfg(test)]
mod tests;
