//! The log-structured merge tree that holds all keys and values.
//!
//! The newest writes are in a memtable. A snapshot is taken in three steps:
//!
//! 1. The applier [freezes](LsmTree::freeze) the memtable, which copies nothing, and begins a new one.
//! 2. The snapshot thread writes the frozen memtable, together with the sections of the last snapshot that the
//!    compaction policy rewrites. The output of each finished compaction replaces its input files.
//! 3. Once the new snapshot is published, the applier [rebases](LsmTree::rebase_on) the tree on it, and drops the
//!    tables that it replaces.
//!
//! Taking a [view](LsmTree::view), from which a digest is computed to compare replicas, also freezes the memtable if it
//! is large. The next snapshot includes that frozen memtable too.
//!
//! The tree thus needs memory only for the writes since the last snapshot, however large the state is.
//!
//! Replicas take snapshots at different times, so one replica may have a key in a memtable while another has it in a
//! snapshot section. Results, digests and the bytes of a snapshot that is written in full must therefore not depend on
//! which of these *tables* holds a key.

use std::cell::LazyCell;
use std::iter;
use std::mem::{replace, take};
use std::ops::RangeInclusive;
use std::sync::Arc;

use oarlock_storage::{Snapshot, Spill, StorageError};

use crate::bytes::Bytes;
use crate::collection::field_times::FieldTimes;
use crate::key::{Key, Record, SPACES, Value, space_begin, space_last, space_of};
use crate::tree::ahead::Ahead;
use crate::tree::compaction::{DiskRoom, LEVEL_TWO_SECTIONS_MAX, Policy, SECTIONS_MAX};
use crate::tree::fetch_ahead;
use crate::tree::gaps::{Gaps, LiveRecords};
use crate::tree::memtable::{MemTable, RECORD_MEMORY_BYTES, Space, Write, heap_bytes_of};
use crate::tree::merge::{Merged, Source};
use crate::tree::older::OlderTables;
use crate::tree::section::Section;
use crate::tree::totals::{Total, Totals};
use crate::tree::view::TreeView;

/// When a space is cleared, as by `FLUSHDB`, the applier frees its memtable records itself if there are at most this
/// many. Freeing more would take too long, so that is left to the snapshot thread.
const FREED_AT_ONCE_MAX: usize = 4096;

/// The size from which a value counts as large. A large value may be moved to a file when memory is short (*spilled*),
/// or may point into a snapshot file. Shorter values are always copied.
const LARGE_VALUE_BYTES: usize = 16 << 10;

/// A value that was moved from memory to a file (*spilled*) still counts towards `LsmTree::unsaved_bytes`, with its
/// length divided by this number.
///
/// Because the value counts only a little, the applier can continue for a long time while a large snapshot is written.
/// Because it counts at all, the applier cannot outrun the disk indefinitely.
const SPILLED_BYTES_PER_UNSAVED_BYTE: u64 = 16;

/// The largest memtable that `LsmTree::view` copies, which takes a few milliseconds. It freezes a larger memtable
/// instead.
///
/// If every view froze the memtable, a store with few writes would accumulate many tables before its next snapshot.
const COPIED_BYTES_MAX: u64 = 4 << 20;

/// All keys and values.
#[derive(Clone, Debug, Default)]
pub struct LsmTree {
    /// The newest writes. It has a tombstone only for a key that exists in `older`.
    memtable: MemTable,
    older: OlderTables,
    /// How many of the frozen memtables belong to the snapshot that was started last. It is 0 once that snapshot is
    /// published.
    tables_being_saved: usize,
    /// The totals of the whole tree; while counting is off, those of `older` alone.
    totals: Totals,
    is_counting_off: bool,
    /// Large spaces that were cleared, and are freed with the next snapshot.
    garbage: Vec<Space>,
    /// Present while there is a [`Savepoint`].
    undo_log: Option<UndoLog>,
    /// The field expiry times of the hash whose bytes `take_value` took last. The next `put` must report the old
    /// value's field times to its caller, and can no longer read them from the emptied value.
    taken_field_times: Option<FieldTimes>,
    /// The number of records written since the tree was created. The count differs between replicas, but its increase
    /// during a command does not.
    pub(crate) write_count: u64,
    /// The disk space that was last reported for planning the next snapshot.
    disk_room: Option<DiskRoom>,
    gaps: Gaps,
    memory: Memory,
}

/// What the tree holds besides its memtable, and where large values go when memory is short.
#[derive(Clone, Debug, Default)]
struct Memory {
    /// The memory of the memtables that are being saved, and the values that they have spilled.
    frozen_bytes: u64,
    /// The memory of the memtables that views have frozen since.
    viewed_bytes: u64,
    /// The memory of the garbage.
    garbage_bytes: u64,
    /// The amount that the values spilled since the last freeze add to the unsaved bytes.
    spilled_bytes: u64,
    spill: Option<Arc<dyn Spill>>,
    /// The next write keeps a value of up to this length in memory, instead of spilling it to a file. This is set when
    /// the write stores a value that was modified in place.
    ///
    /// More modifications are likely, and each would have to copy a spilled value back into memory.
    hot_bytes_max: usize,
}

/// A state of the tree to which it can be rolled back. Savepoints nest: each is committed or rolled
/// back before the one that was begun before it.
#[must_use = "a savepoint is committed or rolled back"]
pub(crate) struct Savepoint {
    /// The length of the undo log at this point; `None` for the outermost savepoint.
    undo_len: Option<usize>,
    totals: Totals,
    is_counting_off: bool,
}

/// What is needed to roll back the writes since the outermost [`Savepoint`].
#[derive(Clone, Debug, Default)]
struct UndoLog {
    /// Oldest first.
    replaced: Vec<Replaced>,
    /// The sum of the lengths of the written keys and values.
    written_bytes: usize,
    /// About how much memory `replaced` takes.
    memory_bytes: u64,
}

/// Describes the value that a write has replaced, so that the caller can clean up the records that belonged to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overwritten {
    pub(crate) deadline: Option<u64>,
    pub(crate) field_times: Option<FieldTimes>,
    pub(crate) collection_number: Option<u64>,
    pub(crate) was_stream: bool,
}

/// What the memtable held before one write.
#[derive(Clone, Debug)]
enum Replaced {
    /// The last write to a key; `None` if the memtable had none.
    Key(Key, Option<Write>),
    /// A whole space, before it was cleared.
    Space(u8, Space),
}

/// Reading and writing.
impl LsmTree {
    /// A tree of the sections of a snapshot: for each file its sections, oldest first.
    pub(crate) fn new(files: Vec<Vec<Section>>, totals: Totals) -> Self {
        let older = OlderTables { files, ..OlderTables::default() };
        Self { older, totals, ..Self::default() }
    }

    /// The value of `key`, even if it has expired.
    pub(crate) fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        match self.memtable[key.space()].get(key) {
            Some(record) => record.value,
            None => self.older_unless_cleared(key.space())?.get(key),
        }
    }

    /// Prefetches the records at these `positions` in `space` into the CPU cache.
    pub(crate) fn fetch_ahead(&self, space: u8, positions: Ahead<u64>) {
        // While the tree does not keep exact totals, as during log replay, writes must not read the snapshot from the
        // disk. So only the memtable is prefetched then.
        let older = self.older_unless_cleared(space).filter(|_| self.is_counted());
        let frozen = older.into_iter().flat_map(|older| older.frozen_spaces(space));
        let sections = older.into_iter().flat_map(|older| older.sections(space));
        fetch_ahead::fetch(positions, iter::once(&self.memtable[space]).chain(frozen), sections);
    }

    /// Sets a key, or deletes it if `write` is `None`. The result describes the old value only while the tree keeps
    /// exact totals (`set_counting`), because the old value is not looked up otherwise.
    pub(crate) fn put(&mut self, key: &Key, mut write: Write) -> Overwritten {
        self.write_count += 1;
        let hot_bytes_max = take(&mut self.memory.hot_bytes_max);
        if let Some(value) = &mut write {
            self.gaps.fill(key.position());
            if value.bytes.len() > hot_bytes_max {
                self.spill_if_short(&mut value.bytes);
            }
        }

        let is_counting = !self.is_counting_off;
        let written_bytes = key.bytes().len() + write.as_ref().map_or(0, |value| value.bytes.len());
        if is_counting {
            self.totals.count(key.borrowed(), None, write.as_ref().map(Value::borrowed));
        }

        // The search in the older tables is the costly step, so it happens only when it is needed.
        let space = &mut self.memtable[key.space()];
        let older = (!space.is_cleared).then_some(&self.older);
        let older_value = LazyCell::new(|| older?.get(key));

        // A deleted key needs a tombstone only to hide an older value.
        let needs_record = write.is_some() || older_value.is_some();
        let replaced = if needs_record { space.put(key.clone(), write) } else { space.remove(key) };

        let old_value = match &replaced {
            _ if !is_counting => None,
            Some(write) => write.as_ref().map(Value::borrowed),
            None => *older_value,
        };
        self.totals.count(key.borrowed(), old_value, None);
        let overwritten = Overwritten {
            deadline: old_value.and_then(|value| value.deadline),
            field_times: self.taken_field_times.take().or(old_value.and_then(FieldTimes::of)),
            collection_number: old_value.and_then(Value::collection_number),
            was_stream: old_value.is_some_and(|value| value.kind == crate::key::Kind::Stream),
        };

        if let Some(undo_log) = &mut self.undo_log {
            let replaced_bytes = replaced.as_ref().map_or(0, heap_bytes_of);
            undo_log.memory_bytes += RECORD_MEMORY_BYTES + key.heap_bytes() + replaced_bytes;
            undo_log.replaced.push(Replaced::Key(key.clone(), replaced));
            undo_log.written_bytes += written_bytes;
        }
        overwritten
    }

    /// The bytes of the value of `key`, for a caller that writes the key next.
    ///
    /// The bytes are moved out of the memtable if they are there and no rollback can need them. Otherwise they are
    /// copied. `is_rewritten` must be true only if the key was written since the latest savepoint. The undo log then
    /// already has the key's earlier value, so a rollback does not need the current one.
    pub(crate) fn take_bytes(&mut self, key: &Key, is_rewritten: bool) -> Vec<u8> {
        self.take_value(key, is_rewritten).into_vec()
    }

    /// Like [`take_bytes`](Self::take_bytes), for a caller that writes the bytes back unchanged. A large value that
    /// points into a log entry or a snapshot file is not copied out of it.
    pub(crate) fn take_value(&mut self, key: &Key, is_rewritten: bool) -> Bytes {
        if self.totals.may_have_expiring_fields() && key.is_of_client() {
            self.taken_field_times = self.get(key).and_then(FieldTimes::of);
        }
        if (self.undo_log.is_none() || is_rewritten)
            && let Some(bytes) = self.memtable[key.space()].take_bytes(key)
        {
            if !self.is_counting_off {
                self.totals[key.space()].bytes -= bytes.len() as u64;
            }

            // A request is charged for a copy only the first time that it changes a key. So after later changes the
            // value must not be spilled to a file, because changing it again would then need another copy.
            let held_bytes = bytes.heap_bytes() as usize;
            self.memory.hot_bytes_max = if is_rewritten { usize::MAX } else { 2 * held_bytes };
            return bytes;
        }

        self.memtable[key.space()].bytes_of(key).cloned().unwrap_or_else(|| {
            let bytes = self.get(key).unwrap_or_default().bytes;
            if bytes.len() < LARGE_VALUE_BYTES {
                bytes.into()
            } else {
                self.older.share(key, bytes)
            }
        })
    }

    /// Deletes all records of a space, without reading any.
    pub(crate) fn clear(&mut self, space: u8) {
        let old = take(&mut self.memtable[space]);
        self.memtable[space].is_cleared = true;
        self.totals[space] = Total::default();
        match &mut self.undo_log {
            Some(undo_log) => {
                undo_log.memory_bytes += old.memory_bytes();
                undo_log.replaced.push(Replaced::Space(space, old));
            }
            None => self.free(old),
        }
    }

    fn free(&mut self, space: Space) {
        if space.len() > FREED_AT_ONCE_MAX {
            self.memory.garbage_bytes += space.memory_bytes();
            self.garbage.push(space);
        }
    }

    /// The records from `position` to the end of its space, in order and without tombstones.
    pub(crate) fn iter_from(&self, position: u64) -> impl Iterator<Item = Record<'_>> + Clone {
        self.iter_range(position..=space_last(space_of(position)))
    }

    /// The records of `positions`, which lie in one space, in order and without tombstones. Finding
    /// the next record takes logarithmic time on average, however many keys were deleted before it.
    pub(crate) fn iter_range(
        &self,
        positions: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Record<'_>> + Clone {
        LiveRecords::new(&self.gaps, positions, |from| self.iter_with_tombstones_from(from))
    }

    /// Verifies the checksums of what [`iter_range`](Self::iter_range) reads from the snapshot.
    pub(crate) fn verify_range(&self, positions: &RangeInclusive<u64>) -> Result<(), StorageError> {
        let space = space_of(*positions.start());
        let older = self.older_unless_cleared(space).filter(|_| !positions.is_empty());
        let mut sections = older.into_iter().flat_map(|older| older.sections(space));
        sections.try_for_each(|section| section.verify_records(positions))
    }

    /// Like [`iter_from`](Self::iter_from), but includes tombstones. Replicas have different tombstones, so no result
    /// or cost may depend on them.
    pub(crate) fn iter_with_tombstones_from(
        &self,
        position: u64,
    ) -> impl Iterator<Item = Record<'_>> + Clone {
        let space = space_of(position);
        let older = self.older_unless_cleared(space);
        let frozen = older.into_iter().flat_map(|older| older.frozen_spaces(space));

        let tables = iter::once(&self.memtable[space]).chain(frozen);
        let tables = tables.map(|table| Source::MemTable(table.iter_from(position)));
        let sections = older.into_iter().flat_map(|older| older.sections(space));
        Merged::new(tables.chain(sections.map(|it| Source::Section(it.iter_from(position)))))
    }

    /// The records of all spaces, in order and without tombstones.
    pub(crate) fn all(&self) -> impl Iterator<Item = Record<'_>> {
        (0..SPACES as u8).flat_map(|space| self.iter_from(space_begin(space)))
    }

    /// The older tables, unless the memtable has cleared `space`.
    fn older_unless_cleared(&self, space: u8) -> Option<&OlderTables> {
        (!self.memtable[space].is_cleared).then_some(&self.older)
    }
}

/// Counting records and bytes.
///
/// To keep the totals exact, each write has to search the snapshot for the value that it replaces. During the log
/// replay after a restart, those searches would read most of a large snapshot from the disk. So the state machine turns
/// this *counting* off for the replay. The tree brings the totals up to date when counting is turned on again.
impl LsmTree {
    /// The exact totals. While counting is off, this searches the snapshot for every key in the memtable.
    pub fn totals(&self) -> Totals {
        let mut totals = self.totals.clone();
        if self.is_counting_off {
            // In the order of the keys, so that each search in a section ends close to the last one.
            for record in self.memtable.all() {
                let key = record.key.to_key();
                let old = self.older_unless_cleared(key.space()).and_then(|older| older.get(&key));
                totals.count(record.key, old, record.value);
            }
        }
        totals
    }

    /// The totals, without the writes since counting was turned off.
    pub fn counted(&self) -> &Totals {
        &self.totals
    }

    /// Whether counting is on, so that [`counted`](Self::counted) is exact.
    pub fn is_counted(&self) -> bool {
        !self.is_counting_off
    }

    /// Turns counting on or off. It can be turned off only while the memtable is empty.
    pub fn set_counting(&mut self, counting: bool) {
        if counting && self.is_counting_off {
            self.totals = self.totals();
            self.is_counting_off = false;
        } else if !counting && self.memtable.is_empty() {
            self.is_counting_off = true;
        }
    }
}

/// Memory accounting. All of this differs between replicas, so no result or cost may depend on it.
impl LsmTree {
    /// The approximate memory used by the writes that are not yet in a snapshot.
    ///
    /// It excludes the log entries that those writes point into. It includes a fraction of the size of the values that
    /// were spilled to a file.
    pub fn unsaved_bytes(&self) -> u64 {
        let Memory { frozen_bytes, viewed_bytes, garbage_bytes, spilled_bytes, .. } = self.memory;
        let undo_bytes = self.undo_log.as_ref().map_or(0, |undo_log| undo_log.memory_bytes);
        let tables_bytes = self.memtable.memory_bytes() + frozen_bytes + viewed_bytes;
        tables_bytes + garbage_bytes + spilled_bytes + undo_bytes
    }

    /// From now on, large new values go to `spill` while memory is short.
    pub fn set_spill(&mut self, spill: Option<Arc<dyn Spill>>) {
        self.memory.spill = spill;
    }

    /// The place for large values that [`set_spill`](Self::set_spill) gave.
    pub fn spill(&self) -> Option<Arc<dyn Spill>> {
        self.memory.spill.clone()
    }

    fn spill_if_short(&mut self, bytes: &mut Bytes) {
        if bytes.len() >= LARGE_VALUE_BYTES
            && bytes.heap_bytes() > 0
            && let Some(spill) = &self.memory.spill
            && let Some(mapped) = spill.spill_if_short(self.unsaved_bytes(), bytes)
        {
            self.memory.spilled_bytes += bytes.len() as u64 / SPILLED_BYTES_PER_UNSAVED_BYTE;
            *bytes = Bytes::mapped(mapped);
        }
    }
}

/// Snapshots.
impl LsmTree {
    /// Whether the applier can write the whole state itself, without the snapshot thread.
    ///
    /// That requires that neither the state nor the last snapshot is larger than `bytes_max`, and that the last
    /// snapshot still matches its checksums.
    pub fn is_small(&self, bytes_max: u64) -> bool {
        let state_bytes = self.totals().sum(0..SPACES as u8).bytes;
        let snapshot_bytes: usize = self.older.snapshot_files().map(|file| file.len()).sum();
        state_bytes <= bytes_max
            && snapshot_bytes as u64 <= bytes_max
            && self.garbage.is_empty()
            && self.older.frozen.is_empty()
            && self.older.snapshot_files().all(|file| file.check(0..file.len()).is_ok())
    }

    /// Reports the available disk space. The next [`freeze`](Self::freeze) plans its files and compactions to fit into
    /// it.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.disk_room = Some(room);
    }

    /// Freezes the memtable, and returns the tables from which the next snapshot is written.
    ///
    /// `policy` decides how many files of `current`, the last snapshot, the next snapshot keeps. `head_bytes`
    /// is the size of the header of the section that the next snapshot adds.
    pub fn freeze(
        &mut self,
        current: Option<&Snapshot>,
        head_bytes: u64,
        policy: Policy,
    ) -> OlderTables {
        self.set_counting(true);
        let memtable = take(&mut self.memtable);
        self.memory.frozen_bytes += memtable.memory_bytes() + take(&mut self.memory.spilled_bytes);
        self.memory.frozen_bytes += take(&mut self.memory.viewed_bytes);
        let has_failed = self.tables_being_saved > 0;
        match self.older.frozen.last_mut().and_then(Arc::get_mut) {
            // The previous snapshot failed, so its frozen memtable is still here. Add the new writes to that memtable,
            // so that repeated failures do not add one memtable each.
            Some(newest) if has_failed => newest.extend(memtable),
            _ => self.older.frozen.push(Arc::new(memtable)),
        }
        self.tables_being_saved = self.older.frozen.len();

        let whole_bytes = head_bytes + self.totals.record_bytes();
        let has_blocks = self.older.files.iter().flatten().any(Section::has_blocks);
        let sections_max = if has_blocks { SECTIONS_MAX } else { LEVEL_TWO_SECTIONS_MAX };
        self.older.disk_room = self.disk_room;
        self.older.choose_kept_files(current, head_bytes, whole_bytes, policy, sections_max);
        self.older.clone()
    }

    /// Whether the oldest section of the last snapshot has blocks.
    pub fn begins_with_blocks(&self) -> bool {
        self.older.files.first().is_some_and(|sections| sections[0].has_blocks())
    }

    /// Switches the tree to reading from `snapshot`, which must have been written from the most recently frozen tables.
    ///
    /// Returns the memory that is no longer needed. Freeing it may take long, so the caller leaves that
    /// to another thread.
    pub fn rebase_on(&mut self, snapshot: &Snapshot) -> Box<dyn Send> {
        self.set_files(self.older.sections_in(snapshot.files()))
    }

    fn set_files(&mut self, files: Vec<Vec<Section>>) -> Box<dyn Send> {
        let frozen = self.older.frozen.split_off(take(&mut self.tables_being_saved));
        let replaced =
            replace(&mut self.older, OlderTables { frozen, files, ..OlderTables::default() });
        self.memory.frozen_bytes = 0;
        self.memory.garbage_bytes = 0;
        Box::new((replaced, take(&mut self.garbage)))
    }

    /// Copies the memtable's keys and values out of the entries of the log, so that these can be freed.
    pub fn detach_from_log(&mut self) {
        self.memtable.detach_from_log();
        self.memory.spilled_bytes = 0;
    }
}

/// Views.
impl LsmTree {
    /// A point-in-time view of all records, which another thread can read while the tree continues to change.
    pub fn view(&mut self) -> TreeView {
        self.view_copying(COPIED_BYTES_MAX)
    }

    fn view_copying(&mut self, bytes_max: u64) -> TreeView {
        if self.memtable.memory_bytes() > bytes_max {
            self.set_counting(true);
            self.memory.viewed_bytes += self.memtable.memory_bytes();
            self.older.frozen.push(Arc::new(take(&mut self.memtable)));
        }
        let mut tables = self.older.clone();
        tables.frozen.push(Arc::new(self.memtable.clone()));
        TreeView::of(tables)
    }
}

/// Writes that can be rolled back, within one entry of the log.
impl LsmTree {
    /// Begins a savepoint. Until it ends, the undo log records what each write replaces.
    pub(crate) fn begin(&mut self) -> Savepoint {
        let undo_len = self.undo_log.as_ref().map(|undo_log| undo_log.replaced.len());
        self.undo_log.get_or_insert_default();
        Savepoint { undo_len, totals: self.totals.clone(), is_counting_off: self.is_counting_off }
    }

    /// Whether there is a savepoint.
    pub(crate) fn can_roll_back(&self) -> bool {
        self.undo_log.is_some()
    }

    /// The sum of the lengths of the keys and values written since the outermost savepoint. It is the
    /// same at every peer.
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts pay for bytes"))]
    pub(crate) fn bytes_written_since_begin(&self) -> usize {
        self.undo_log.as_ref().map_or(0, |undo_log| undo_log.written_bytes)
    }

    /// Keeps the writes since `savepoint`. An earlier savepoint can still undo them.
    pub(crate) fn commit(&mut self, savepoint: Savepoint) {
        let Some(undo_log) = self.undo_log.take_if(|_| savepoint.undo_len.is_none()) else {
            return;
        };
        for replaced in undo_log.replaced {
            if let Replaced::Space(_, old) = replaced {
                self.free(old);
            }
        }
    }

    /// Undoes the writes since `savepoint`.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        let undo_log = self.undo_log.as_mut().expect("a savepoint has an undo log");
        for replaced in undo_log.replaced.drain(savepoint.undo_len.unwrap_or(0)..).rev() {
            match &replaced {
                Replaced::Key(key, _) => self.gaps.fill(key.position()),
                Replaced::Space(..) => self.gaps = Gaps::default(),
            }
            match replaced {
                Replaced::Key(key, Some(old)) => drop(self.memtable[key.space()].put(key, old)),
                Replaced::Key(key, None) => drop(self.memtable[key.space()].remove(&key)),
                Replaced::Space(space, old) => self.memtable[space] = old,
            }
        }

        self.totals = savepoint.totals;
        self.is_counting_off = savepoint.is_counting_off;
        if savepoint.undo_len.is_none() {
            self.undo_log = None;
        }
    }
}

#[cfg(test)]
mod tests;
