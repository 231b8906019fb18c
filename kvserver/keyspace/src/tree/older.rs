//! The tables that are older than the active memtable: the frozen memtables, and the sections of the last snapshot.
//! They do not change, so the applier can share them with the threads that write snapshots and compute digests.

use std::cell::OnceCell;
use std::io;
use std::iter;
use std::mem::replace;
use std::ops::Range;
use std::sync::Arc;

use oarlock_storage::{Compaction, Snapshot, SnapshotFile};

use crate::bytes::Bytes;
use crate::key::{Key, Record, Value, has_space, space_of};
use crate::tree::compaction::{self, CompactionPlan, DiskRoom, FileSize, Policy};
use crate::tree::compaction_filter::{self, CompactionFilter};
use crate::tree::fetch_ahead::with_prefetching;
use crate::tree::memtable::{MemTable, Space};
use crate::tree::merge::{Merged, Source};
use crate::tree::section::{Cursor, Section};
use crate::tree::section_compaction::SectionCompaction;
use crate::tree::totals::Totals;

/// The tables that do not change until the next snapshot.
#[derive(Clone, Debug, Default)]
pub struct OlderTables {
    /// The writes that the next snapshot adds, oldest first. They are newer than all sections.
    pub(super) frozen: Vec<Arc<MemTable>>,
    /// The sections of each file of the last snapshot, oldest first.
    pub(super) files: Vec<Vec<Section>>,
    /// The next snapshot keeps this many of the oldest files as they are.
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
        let in_section = self.snapshot_files().find_map(|file| file.share(bytes));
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
        self.files.iter().flatten().rev().take_while(move |section| {
            let is_visible = !is_hidden;
            is_hidden = has_space(section.cleared_spaces(), space);
            is_visible
        })
    }

    /// The content of the section that the next snapshot adds.
    ///
    /// The first result has a bit for each space whose older records the section deletes. The second result yields its
    /// records: the frozen memtables, merged with those files of the last snapshot that are not kept.
    ///
    /// If a file is damaged, the records end early, and the error is put into `damage`.
    pub fn to_write<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> (u64, impl Iterator<Item = Record<'a>> + Clone) {
        let (cleared_spaces, records) = self.merged(damage);

        // Tombstones and cleared spaces are only needed to hide the records of kept files.
        let keeps_files = self.kept > 0;
        let records = records.filter(move |record| keeps_files || record.value.is_some());
        (if keeps_files { cleared_spaces } else { 0 }, records)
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
        for section in self.files[self.kept..].iter().flatten().rev() {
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
        let rewritten: u64 =
            self.snapshot_files().skip(self.kept).map(|file| file.len() as u64).sum();
        self.frozen_bytes() + rewritten
    }

    /// The files of the last snapshot that the next one keeps.
    pub fn kept_files(&self) -> Vec<SnapshotFile> {
        self.snapshot_files().take(self.kept).cloned().collect()
    }

    /// The compaction that should start among `files`, if any, and the positions of its inputs.
    ///
    /// `files` are the snapshot files that the next snapshot keeps, except that the output of each finished compaction
    /// replaces its inputs. The ranges of `files` in `busy` are being compacted already. `whole_bytes` is the size of
    /// the state as a single file.
    pub fn next_compaction(
        &self,
        files: &[SnapshotFile],
        busy: &[Range<usize>],
        whole_bytes: u64,
    ) -> Option<(Range<usize>, Box<dyn Compaction>)> {
        let sections = self.sections_in(files);
        // A compaction writes the block format, and copies its header from the newest section. So that section must be
        // of a feature level that uses the block format.
        let newest = sections.last()?.last().filter(|it| it.has_blocks())?.clone();

        let size = |(nth, it): (usize, &Vec<Section>)| FileSize {
            bytes: it[0].file.len() as u64,
            sections: it.len(),
            is_busy: busy.iter().any(|range| range.contains(&nth)),
        };
        let sizes: Vec<FileSize> = sections.iter().enumerate().map(size).collect();
        let plan =
            compaction::plan(&sizes, whole_bytes, self.room(), || needed_bytes_of(&sections))?;

        let (CompactionPlan::Join(range) | CompactionPlan::Purge(range)) = plan.clone();
        let older = match plan {
            _ if range.start == 0 => Some(Vec::new()),
            CompactionPlan::Join(_) => None,
            CompactionPlan::Purge(_) => self.sections_before(&files[range.start]),
        };
        let compaction_filter = CompactionFilter { older, newer: sections[range.end..].concat() };
        let inputs = sections[range.clone()].concat();
        Some((
            range,
            Box::new(SectionCompaction::new(
                inputs,
                newest,
                compaction_filter,
                self.room().compaction_speed(),
            )),
        ))
    }

    /// The sections before `file` in the last snapshot, or `None` if that snapshot does not contain the file.
    ///
    /// These sections decide which tombstones a compaction still needs. They must be the sections of the last snapshot,
    /// even if a finished compaction is about to replace some of them. The output of that compaction has fewer keys
    /// than its inputs, and is discarded if the next snapshot fails. If a tombstone had been dropped because the output
    /// lacks its key, the deleted key would then reappear from the inputs.
    fn sections_before(&self, file: &SnapshotFile) -> Option<Vec<Section>> {
        let count = self.snapshot_files().position(|ours| ours.is(file))?;
        Some(self.files[..count].concat())
    }

    fn room(&self) -> DiskRoom {
        self.disk_room.unwrap_or(DiskRoom::UNLIMITED)
    }

    /// The sections in each of `files`. A file that is not among `self.files` yet was just written
    /// by this replica, and so consists of a single section.
    pub(super) fn sections_in(&self, files: &[SnapshotFile]) -> Vec<Vec<Section>> {
        let sections = |file: &SnapshotFile| {
            let known = self.files.iter().find(|sections| sections[0].file.is(file));
            known.cloned().unwrap_or_else(|| vec![Section::of_whole(file)])
        };
        files.iter().map(sections).collect()
    }

    /// Lets `policy` decide how many files the next snapshot keeps.
    ///
    /// `current` is the latest snapshot in storage. `head_bytes` is the size of a section's header. `whole_bytes` is
    /// the size that the next snapshot would have if it kept no file.
    pub(super) fn choose_kept_files(
        &mut self,
        current: Option<&Snapshot>,
        head_bytes: u64,
        whole_bytes: u64,
        policy: Policy,
        sections_max: usize,
    ) {
        // A snapshot received from a leader is one file, which may have nearly `sections_max` sections. Too few
        // sections could then be added to it, so it is rewritten instead of kept.
        let has_room = self.files.first().is_none_or(|first| first.len() + 2 < sections_max);
        let may_keep = has_room && current.is_some_and(|it| self.are_files_of(it));
        self.kept = if may_keep {
            let file_lens: Vec<u64> = self.snapshot_files().map(|file| file.len() as u64).collect();
            let kept = policy(&file_lens, head_bytes + self.frozen_bytes(), whole_bytes);
            let rewritten_bytes = file_lens[kept..].iter().sum::<u64>().min(whole_bytes);
            let is_too_long = rewritten_bytes > self.room().file_bytes_max();
            if is_too_long { file_lens.len() } else { kept }
        } else {
            0
        };

        while self.files[..self.kept].iter().map(Vec::len).sum::<usize>() >= sections_max {
            self.kept -= 1;
        }
    }

    /// Whether the sections are in exactly the files of `snapshot`. Only then can storage keep those files.
    fn are_files_of(&self, snapshot: &Snapshot) -> bool {
        let mut pairs = self.snapshot_files().zip(snapshot.files());
        self.files.len() == snapshot.files().len() && pairs.all(|(ours, theirs)| ours.is(theirs))
    }

    fn frozen_bytes(&self) -> u64 {
        self.frozen.iter().map(|table| table.record_bytes()).sum()
    }

    pub(super) fn snapshot_files(&self) -> impl Iterator<Item = &SnapshotFile> {
        self.files.iter().map(|sections| &sections[0].file)
    }
}

/// For each file, about how many bytes of its `sections` are still needed.
fn needed_bytes_of(sections: &[Vec<Section>]) -> Vec<u64> {
    let all = sections.concat();
    let mut section_bytes = (0..all.len()).map(|nth| compaction_filter::needed_bytes(&all, nth));
    sections
        .iter()
        .map(|file_sections| section_bytes.by_ref().take(file_sections.len()).sum())
        .collect()
}
