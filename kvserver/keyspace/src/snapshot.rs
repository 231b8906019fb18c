//! The keyspace's part of a snapshot: its fields in the header, and the sections that hold its records.
//!
//! A snapshot has one or more sections. The first holds all records; each later one holds the changes
//! since the section before it. Keys and values are never copied out of a section, but read in place.
//!
//! ```text
//!      bytes of the service, at least one: its version, the level and its sessions
//! var  the clock: term, microseconds, the leader's offset, the Unix offset
//! var  number of spaces with records; for each: space, records, bytes of keys and values
//! var  number of watches so far, number of marks; for each: position, first and last watch
//! var  from level 2 on: number of changes of the settings, number of values; each value
//! var  from level 2 on: number of users and libraries; for each: four bytes of length, its record
//!      (`users::user`, `libraries`)
//! var  from level 2 on: the highest number that a collection has had
//!      more bytes of the service
//!      the blocks of records, their directory and the trailer (`tree::section`)
//! ```
//!
//! A `var` is a number in LEB128. Everything before the records is the section's header (*head*). Each header describes
//! the whole state, so only that of the last section is used.

use oarlock_storage::Snapshot;

use crate::clock::Clock;
use crate::encoding::{Input, put_varint};
use crate::key::{Record, SPACES, space_begin};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::settings::Settings;
use crate::tree::compaction::SECTIONS_MAX;
use crate::tree::lsm::LsmTree;
use crate::tree::section::Section;
use crate::tree::totals::{Total, Totals};
use crate::watches::Watches;

impl Keyspace {
    /// Appends the keyspace's fields of a section header to `out`.
    pub fn write_head(&self, out: &mut Vec<u8>) {
        let Clock { term, micros, leader_offset, unix_offset } = self.clock;
        put_varint(out, term);
        for time in [micros, leader_offset, unix_offset] {
            put_varint(out, time.cast_unsigned());
        }

        let totals = self.tree.totals();
        put_varint(out, totals.used_spaces().count() as u64);
        for space in totals.used_spaces() {
            put_varint(out, space.into());
            put_varint(out, totals[space].records);
            put_varint(out, totals[space].bytes);
        }

        self.watches.write(out);
        self.settings.write(self.level(), out);
        if self.level().rules().has_collections {
            put_varint(out, self.last_collection_number);
        }
    }

    /// Opens a keyspace at the feature level `level` from the `sections` of a snapshot. `head` is the header of the
    /// last section, positioned at the keyspace's fields.
    ///
    /// It reads no record. An error says what is wrong with the head.
    pub fn open(
        level: Level,
        sections: Vec<Vec<Section>>,
        head: &mut Input<'_>,
    ) -> Result<Self, String> {
        let clock = Clock {
            term: head.varint("term")?,
            micros: head.varint("time")?.cast_signed().max(0),
            leader_offset: head.varint("time")?.cast_signed(),
            unix_offset: head.varint("time")?.cast_signed(),
        };

        let mut totals = Totals::default();
        for _ in 0..head.varint("total")? {
            let space = head.varint("total")? % SPACES as u64;
            totals[space as u8] =
                Total { records: head.varint("total")?, bytes: head.varint("total")? };
        }

        let watches = Watches::read(head)?;
        let mut keyspace = Self::new(LsmTree::new(sections, totals), clock, watches);
        keyspace.raise_level(level);
        keyspace.settings = Settings::read(level, head)?;
        if level.rules().has_collections {
            keyspace.last_collection_number = head.varint("number of a collection")?;
        }
        Ok(keyspace)
    }

    /// Every record in order, for a snapshot of one section.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> + Clone {
        let spaces: Vec<u8> = self.tree.totals().used_spaces().collect();
        spaces.into_iter().flat_map(|space| self.tree.iter_from(space_begin(space)))
    }

    /// Reads every record, and fails if the totals in the head are not those of the records.
    pub fn check_totals(&self) -> Result<(), String> {
        if Totals::of(self.tree.all()) != self.tree.totals() {
            return Err("the totals are not those of the records".to_owned());
        }
        Ok(())
    }
}

/// Finds the sections in each file of `snapshot`. Files and sections are returned oldest first. An error says
/// what is wrong.
pub fn sections_of(snapshot: &Snapshot) -> Result<Vec<Vec<Section>>, String> {
    let mut files = Vec::new();
    let mut section_count = 0;
    for file in snapshot.files() {
        // A section's length is stored at its end, so the sections are found from last to first.
        let mut sections = Vec::new();
        let mut end = file.len();
        while end > 0 {
            let section = Section::last_of(file, end)?;
            end = section.layout.begin;
            sections.insert(0, section);

            section_count += 1;
            if section_count > SECTIONS_MAX {
                return Err(format!("more than the {SECTIONS_MAX} sections allowed"));
            }
        }

        if sections.is_empty() {
            return Err("a snapshot file is empty".to_owned());
        }
        files.push(sections);
    }
    Ok(files)
}

/// Snapshots of a keyspace without a service around it.
#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use oarlock_storage::SnapshotMeta;

    use super::*;
    use crate::tree::section;

    /// The head of a section: the level as the service's only byte, and the keyspace's share.
    pub(crate) fn head_of(keyspace: &Keyspace) -> Vec<u8> {
        let mut head = vec![keyspace.level().number() as u8];
        keyspace.write_head(&mut head);
        head
    }

    /// A section with this head, in the format of the head's level.
    pub(crate) fn section_of<'a>(
        head: &[u8],
        cleared_spaces: u64,
        records: impl Iterator<Item = Record<'a>> + Clone,
    ) -> Vec<u8> {
        let mut bytes = head.to_vec();
        if Level::new(head[0].into()).rules().writes_blocks {
            let mut writer = section::SectionWriter::after_head(head.len());
            records.for_each(|record| writer.push(&mut bytes, record).unwrap());
            writer.finish(&mut bytes, cleared_spaces).unwrap();
            return bytes;
        }

        // Most of the index is made in a second pass; `decode` checks that it is the same.
        section::write(&mut bytes, head.len(), cleared_spaces, records, 32).unwrap();
        bytes
    }

    /// The whole keyspace as one section.
    pub(crate) fn encode(keyspace: &Keyspace) -> Vec<u8> {
        section_of(&head_of(keyspace), 0, keyspace.records())
    }

    pub(crate) fn snapshot_of(bytes: Vec<u8>) -> Snapshot {
        Snapshot::new(SnapshotMeta::default(), Arc::new(bytes))
    }

    /// The keyspace in `snapshot`, after a check of all its records.
    pub(crate) fn decode(snapshot: &Snapshot) -> Keyspace {
        let sections = sections_of(snapshot).unwrap();
        for (nth, section) in sections.iter().flatten().enumerate() {
            section.check(nth == 0).unwrap();
        }
        let last = sections.iter().flatten().last().unwrap().clone();
        let level = Level::new(last.head()[0].into());
        let keyspace = Keyspace::open(level, sections, &mut Input(&last.head()[1..])).unwrap();
        keyspace.check_totals().unwrap();
        keyspace
    }
}
