//! The tables that are older than the active memtable: the frozen memtables, and the sections of the last snapshot.
//! They do not change, so the applier can share them with the threads that write snapshots and compute digests.

use std::cell::OnceCell;
use std::io;
use std::iter;
use std::mem::replace;
use std::ops::Range;
use std::sync::Arc;

use oarlock_storage::{Part, PartMerge, Snapshot};

use crate::bytes::Bytes;
use crate::key::{Key, Record, Value, has_space, space_of};
use crate::tree::compaction::{self, DiskRoom, MergePlan, PartSize, Policy};
use crate::tree::compaction_filter::{self, CompactionFilter};
use crate::tree::fetch_ahead::with_prefetching;
use crate::tree::memtable::{MemTable, Space};
use crate::tree::merge::{Merged, Source};
use crate::tree::part_merge::SectionMerge;
use crate::tree::section::{Cursor, Section};
use crate::tree::totals::Totals;

/// The tables that do not change until the next snapshot.
#[derive(Clone, Debug, Default)]
pub struct OlderTables {
    /// The writes that the next snapshot adds, oldest first. They are newer than all sections.
    pub(super) frozen: Vec<Arc<MemTable>>,
    /// The sections of each part of the last snapshot, oldest first.
    pub(super) parts: Vec<Vec<Section>>,
    /// The next snapshot keeps this many of the oldest parts as they are.
    pub(super) kept: usize,
    /// `None` if the disk sets no limit.
    pub(super) disk_room: Option<DiskRoom>,
}

impl OlderTables {
    pub(super) fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        let in_frozen = self.frozen_spaces(key.space()).find_map(|table| table.get(key));
        let in_sections =
            || self.sections(key.space()).find_map(|section| section.get(key.borrowed()));
        in_frozen.or_else(in_sections)?.value
    }

    /// Returns `bytes`, the value of `key`, as an owned value. If the bytes lie in a memory-mapped file, the result
    /// points into that file. Any other bytes are copied, so that the result does not keep a log entry in memory.
    pub(super) fn share(&self, key: &Key, bytes: &[u8]) -> Bytes {
        let in_frozen = self.frozen_spaces(key.space()).find_map(|table| table.bytes_of(key));
        if let Some(mapped) = in_frozen.filter(|bytes| bytes.is_mapped()) {
            return mapped.clone();
        }
        let in_section = self.part_files().find_map(|part| part.share(bytes));
        in_section.map_or_else(|| bytes.into(), Bytes::mapped)
    }

    /// The frozen writes to `space`, newest first, back to the last time that it was cleared.
    pub(super) fn frozen_spaces(&self, space: u8) -> impl Iterator<Item = &Space> {
        let mut is_hidden = false;
        let tables = self.frozen.iter().rev().map(move |table| &table[space]);
        tables.take_while(move |table| !replace(&mut is_hidden, table.is_cleared))
    }

    /// The sections that may hold live records of `space`, newest first. If a frozen memtable or a section has cleared
    /// the space, as `FLUSHDB` does, all older sections are left out.
    pub(super) fn sections(&self, space: u8) -> impl Iterator<Item = &Section> {
        let mut is_hidden = self.frozen.iter().any(|table| table[space].is_cleared);
        self.parts.iter().flatten().rev().take_while(move |section| {
            let is_visible = !is_hidden;
            is_hidden = has_space(section.cleared_spaces(), space);
            is_visible
        })
    }

    /// The content of the section that the next snapshot adds.
    ///
    /// The first result has a bit for each space whose older records the section deletes. The second result yields its
    /// records: the frozen memtables, merged with those files (parts) of the last snapshot that are not kept.
    ///
    /// If a part is damaged, the records end early, and the error is put into `damage`.
    pub fn to_write<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> (u64, impl Iterator<Item = Record<'a>> + Clone) {
        let (cleared_spaces, records) = self.merged(damage);

        // Tombstones and cleared spaces are only needed to hide the records of kept parts.
        let keeps_parts = self.kept > 0;
        let records = records.filter(move |record| keeps_parts || record.value.is_some());
        (if keeps_parts { cleared_spaces } else { 0 }, records)
    }

    /// Like [`to_write`](Self::to_write), with all cleared spaces and tombstones.
    pub(super) fn merged<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> (u64, impl Iterator<Item = Record<'a>> + Clone) {
        let outside = |hidden: u64| {
            move |record: &Record<'_>| !has_space(hidden, space_of(record.key.position))
        };
        let mut sources = Vec::new();
        let mut cleared_spaces = 0;
        for table in self.frozen.iter().rev() {
            let records = table.all().filter(outside(cleared_spaces));
            sources.push(Source::MemTable(with_prefetching(records)));
            cleared_spaces |= table.cleared_spaces();
        }
        for section in self.parts[self.kept..].iter().flatten().rev() {
            let mut cursor = Cursor::default();
            let next = move || section.next_verified(&mut cursor, cleared_spaces, damage);
            sources.push(Source::Section(iter::from_fn(next)));
            cleared_spaces |= section.cleared_spaces();
        }
        (cleared_spaces, Merged::new(sources.into_iter()).take_while(|_| damage.get().is_none()))
    }

    /// About how many bytes the records of [`to_write`](Self::to_write) take. `totals` are those of the
    /// whole tree.
    pub fn len_to_write(&self, totals: &Totals) -> u64 {
        if self.kept == 0 {
            return totals.record_bytes();
        }
        let rewritten: u64 = self.part_files().skip(self.kept).map(|part| part.len() as u64).sum();
        self.frozen_bytes() + rewritten
    }

    /// The parts of the last snapshot that the next one keeps.
    pub fn kept_parts(&self) -> Vec<Part> {
        self.part_files().take(self.kept).cloned().collect()
    }

    /// The merge that should start among `parts`, if any, and the positions of its inputs.
    ///
    /// `parts` are the snapshot files that the next snapshot keeps, except that the output of each finished merge
    /// replaces its inputs. The ranges of `parts` in `busy` are being merged already. `whole_bytes` is the size of the
    /// state as a single part.
    pub fn next_merge(
        &self,
        parts: &[Part],
        busy: &[Range<usize>],
        whole_bytes: u64,
    ) -> Option<(Range<usize>, Box<dyn PartMerge>)> {
        let sections = self.sections_in(parts);
        // A merge writes the block format, and copies its header from the newest section. So that section must be of a
        // feature level that uses the block format.
        let newest = sections.last()?.last().filter(|it| it.has_blocks())?.clone();

        let size = |(nth, it): (usize, &Vec<Section>)| PartSize {
            bytes: it[0].part.len() as u64,
            sections: it.len(),
            is_busy: busy.iter().any(|range| range.contains(&nth)),
        };
        let sizes: Vec<PartSize> = sections.iter().enumerate().map(size).collect();
        let plan =
            compaction::plan(&sizes, whole_bytes, self.room(), || needed_bytes_of(&sections))?;

        let (MergePlan::Join(range) | MergePlan::Purge(range)) = plan.clone();
        let older = match plan {
            _ if range.start == 0 => Some(Vec::new()),
            MergePlan::Join(_) => None,
            MergePlan::Purge(_) => self.sections_before(&parts[range.start]),
        };
        let compaction_filter = CompactionFilter { older, newer: sections[range.end..].concat() };
        let merged = sections[range.clone()].concat();
        Some((
            range,
            Box::new(SectionMerge::new(
                merged,
                newest,
                compaction_filter,
                self.room().speed_of_merges(),
            )),
        ))
    }

    /// The sections before `part` in the last snapshot, or `None` if that snapshot does not contain the part.
    ///
    /// These sections decide which tombstones a merge still needs. They must be the sections of the last snapshot, even
    /// if a finished merge is about to replace some of them. The output of that merge has fewer keys than its inputs,
    /// and is discarded if the next snapshot fails. If a tombstone had been dropped because the output lacks its key,
    /// the deleted key would then reappear from the inputs.
    fn sections_before(&self, part: &Part) -> Option<Vec<Section>> {
        let count = self.part_files().position(|ours| ours.is(part))?;
        Some(self.parts[..count].concat())
    }

    fn room(&self) -> DiskRoom {
        self.disk_room.unwrap_or(DiskRoom::UNLIMITED)
    }

    /// The sections in each of the snapshot files `parts`. A file that is not among `self.parts` yet was just written
    /// by this replica, and so consists of a single section.
    pub(super) fn sections_in(&self, parts: &[Part]) -> Vec<Vec<Section>> {
        let sections = |part: &Part| {
            let known = self.parts.iter().find(|sections| sections[0].part.is(part));
            known.cloned().unwrap_or_else(|| vec![Section::of_whole(part)])
        };
        parts.iter().map(sections).collect()
    }

    /// Lets `policy` decide how many parts the next snapshot keeps.
    ///
    /// `current` is the latest snapshot in storage. `head_bytes` is the size of a section's header. `whole_bytes` is
    /// the size that the next snapshot would have if it kept no part.
    pub(super) fn choose_kept_parts(
        &mut self,
        current: Option<&Snapshot>,
        head_bytes: u64,
        whole_bytes: u64,
        policy: Policy,
        sections_max: usize,
    ) {
        // A snapshot received from a leader is one file, which may have nearly `sections_max` sections. Too few
        // sections could then be added to it, so it is rewritten instead of kept.
        let has_room = self.parts.first().is_none_or(|first| first.len() + 2 < sections_max);
        let may_keep = has_room && current.is_some_and(|it| self.are_parts_of(it));
        self.kept = if may_keep {
            let part_lens: Vec<u64> = self.part_files().map(|part| part.len() as u64).collect();
            let kept = policy(&part_lens, head_bytes + self.frozen_bytes(), whole_bytes);
            let rewritten_bytes = part_lens[kept..].iter().sum::<u64>().min(whole_bytes);
            let is_too_long = rewritten_bytes > self.room().part_bytes_max();
            if is_too_long { part_lens.len() } else { kept }
        } else {
            0
        };

        while self.parts[..self.kept].iter().map(Vec::len).sum::<usize>() >= sections_max {
            self.kept -= 1;
        }
    }

    /// Whether the sections are in exactly the parts of `snapshot`. Only then can storage keep those parts.
    fn are_parts_of(&self, snapshot: &Snapshot) -> bool {
        let mut pairs = self.part_files().zip(snapshot.parts());
        self.parts.len() == snapshot.parts().len() && pairs.all(|(ours, theirs)| ours.is(theirs))
    }

    fn frozen_bytes(&self) -> u64 {
        self.frozen.iter().map(|table| table.record_bytes()).sum()
    }

    pub(super) fn part_files(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().map(|sections| &sections[0].part)
    }
}

/// For each part, about how many bytes of its `sections` are still needed.
fn needed_bytes_of(sections: &[Vec<Section>]) -> Vec<u64> {
    let all = sections.concat();
    let mut section_bytes = (0..all.len()).map(|nth| compaction_filter::needed_bytes(&all, nth));
    sections
        .iter()
        .map(|part_sections| section_bytes.by_ref().take(part_sections.len()).sum())
        .collect()
}
