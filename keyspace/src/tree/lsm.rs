//! The log-structured merge tree that holds all keys and values.
//!
//! The newest writes are in a [`MemTable`]. To take a snapshot the store freezes that table, which copies nothing, and
//! begins a new one ([`LsmTree::freeze`]). The snapshot thread merges the frozen table with the sections of the last
//! snapshot that are to be written again. Once the new snapshot is published, the tree reads it in place of both
//! ([`LsmTree::rebase`]). So the tree takes memory for the writes since about the last snapshot but one, however large
//! the state is.
//!
//! No answer, and no byte of a snapshot, depends on the table that a key is in.

use std::cell::{LazyCell, OnceCell};
use std::io;
use std::mem::{replace, take};
use std::sync::Arc;

use oarlock_storage::{Part, Snapshot};

use crate::key::{Key, Record, SPACES, Value, space_begin, space_of};
use crate::tree::compaction::{Policy, SECTIONS_MAX};
use crate::tree::memtable::{MemTable, Space, Write};
use crate::tree::merge::{Merged, Source};
use crate::tree::section::Section;
use crate::tree::totals::{Total, Totals};

/// A cleared space of more records than this is dropped by the snapshot thread: the applier would take too long.
const DROPPED_MAX: usize = 4096;

/// All keys and values.
#[derive(Clone, Debug, Default)]
pub struct LsmTree {
    /// Has a deletion only of keys that are in `older`.
    newest: MemTable,
    older: Immutable,
    /// Of everything; while the tree does not count, of `older` alone.
    totals: Totals,
    is_uncounted: bool,
    /// Spaces of `newest` that were cleared, until the next snapshot.
    garbage: Vec<Space>,
    undo: Option<Undo>,
}

/// How to take back the writes since [`LsmTree::begin`].
#[derive(Clone, Debug)]
struct Undo {
    /// Oldest first.
    replaced: Vec<Replaced>,
    totals: Totals,
    is_uncounted: bool,
    written_bytes: usize,
}

/// What the newest table held before a write.
#[derive(Clone, Debug)]
enum Replaced {
    Key(Key, Option<Write>),
    Space(u8, Space),
}

/// The tables that do not change until the next snapshot.
#[derive(Clone, Debug, Default)]
pub struct Immutable {
    /// Newer than the sections.
    frozen: Option<Arc<MemTable>>,
    /// The sections of each part of the last snapshot, oldest first.
    parts: Vec<Vec<Section>>,
    /// The snapshot that is being written keeps so many of the parts.
    kept: usize,
}

impl Immutable {
    fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        let frozen = self.frozen.as_ref().and_then(|table| table[key.space()].get(key));
        let in_sections =
            || self.sections(key.space()).find_map(|section| section.get(key.place()));
        frozen.or_else(in_sections)?.value
    }

    /// The sections whose records of `space` count, newest first.
    fn sections(&self, space: u8) -> impl Iterator<Item = &Section> {
        let mut is_cleared = self.frozen.as_ref().is_some_and(|table| table[space].is_cleared);
        let sections = self.parts.iter().flatten().rev();
        sections.take_while(move |section| !replace(&mut is_cleared, has(section.cleared(), space)))
    }

    /// The cleared spaces and the records to be written behind the kept parts. A snapshot that keeps none deletes
    /// nothing. For `damage`, see [`Section::checked`].
    pub fn to_write<'a>(
        &'a self,
        damage: &'a OnceCell<io::Error>,
    ) -> (u64, impl Iterator<Item = Record<'a>>) {
        let frozen = self.frozen.iter().map(|table| Box::new(table.all()) as Source<'a>);
        let mut cleared = self.frozen.as_ref().map_or(0, |table| table.cleared());
        let sections = self.parts[self.kept..].iter().flatten().rev().map(|section| {
            let hidden = cleared;
            cleared |= section.cleared();
            let counts = move |record: &Record<'_>| !has(hidden, space_of(record.place.position));
            Box::new(section.checked(damage).filter(counts)) as Source<'a>
        });
        let has_deletions = self.kept > 0;
        let records = Merged::new(frozen.chain(sections))
            .take_while(|_| damage.get().is_none())
            .filter(move |record| has_deletions || record.value.is_some());
        (if has_deletions { cleared } else { 0 }, records)
    }

    /// About how many bytes these records take; `totals` are those of everything.
    pub fn len_to_write(&self, totals: &Totals) -> u64 {
        if self.kept == 0 {
            return totals.record_bytes();
        }
        self.frozen_bytes()
            + self.parts().skip(self.kept).map(|part| part.len() as u64).sum::<u64>()
    }

    fn frozen_bytes(&self) -> u64 {
        self.frozen.as_ref().map_or(0, |table| table.record_bytes())
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().map(|sections| &sections[0].part)
    }

    /// The parts that the next snapshot keeps.
    pub fn kept_parts(&self) -> Vec<Part> {
        self.parts().take(self.kept).cloned().collect()
    }

    /// Decides how many parts the next snapshot keeps. `current` is the last snapshot. Each part has the sessions,
    /// which take `sessions` bytes; a snapshot with everything would take `whole`.
    fn keep(&mut self, current: Option<&Snapshot>, sessions: u64, whole: u64, policy: Policy) {
        let is_ours = |current: &Snapshot| {
            let mut pairs = self.parts().zip(current.parts());
            self.parts.len() == current.parts().len() && pairs.all(|(our, its)| our.is(its))
        };
        let section_count = self.parts.iter().map(Vec::len).sum::<usize>();
        self.kept = if section_count < SECTIONS_MAX && current.is_some_and(is_ours) {
            let lens: Vec<u64> = self.parts().map(|part| part.len() as u64).collect();
            policy(&lens, sessions + self.frozen_bytes(), whole)
        } else {
            0
        };
    }
}

impl LsmTree {
    /// Everything is in these sections, each part's together, oldest first.
    pub fn new(parts: Vec<Vec<Section>>, totals: Totals) -> Self {
        let older = Immutable { parts, ..Immutable::default() };
        Self { older, totals, ..Self::default() }
    }

    /// The value of `key`.
    pub fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        match self.newest[key.space()].get(key) {
            Some(record) => record.value,
            None => self.older_of(key.space())?.get(key),
        }
    }

    /// Sets or deletes a key. If the tree counts, it returns the deadline of the value that is replaced.
    pub fn put(&mut self, key: &Key, write: Write) -> Option<u64> {
        let (space, counts) = (&mut self.newest[key.space()], !self.is_uncounted);
        let older = (!space.is_cleared).then_some(&self.older);
        let older = LazyCell::new(|| older?.get(key));
        let len = key.place().key.len() + write.as_ref().map_or(0, |value| value.bytes.len());
        if counts {
            self.totals.count(key.place(), None, write.as_ref().map(Value::borrowed));
        }
        let is_needed = write.is_some() || older.is_some();
        let replaced = if is_needed { space.put(key.clone(), write) } else { space.remove(key) };
        let old = match &replaced {
            _ if !counts => None,
            Some(write) => write.as_ref().map(Value::borrowed),
            None => *older,
        };
        self.totals.count(key.place(), old, None);
        let deadline = old.and_then(|value| value.deadline);
        if let Some(undo) = &mut self.undo {
            undo.replaced.push(Replaced::Key(key.clone(), replaced));
            undo.written_bytes += len;
        }
        deadline
    }

    /// The bytes of the value of `key`, which the caller is about to replace. They are not copied if that can be avoided.
    pub fn take_bytes(&mut self, key: &Key) -> Vec<u8> {
        if self.undo.is_none()
            && let Some(bytes) = self.newest[key.space()].take_bytes(key)
        {
            if !self.is_uncounted {
                self.totals[key.space()].bytes -= bytes.len() as u64;
            }
            return bytes.into_vec();
        }
        self.get(key).unwrap_or_default().bytes.to_vec()
    }

    /// Deletes all records of a space, without a look at any.
    pub fn clear(&mut self, space: u8) {
        let old = take(&mut self.newest[space]);
        self.newest[space].is_cleared = true;
        self.totals[space] = Total::default();
        match &mut self.undo {
            Some(undo) => undo.replaced.push(Replaced::Space(space, old)),
            None => self.discard(old),
        }
    }

    fn discard(&mut self, space: Space) {
        if space.len() > DROPPED_MAX {
            self.garbage.push(space);
        }
    }

    /// Every key from this position to the end of its space, with its value, in order.
    pub fn from(&self, position: u64) -> impl Iterator<Item = Record<'_>> {
        self.writes_from(position).filter(|record| record.value.is_some())
    }

    /// [`from`](Self::from), with the deletions that the tables of this peer still hold.
    pub fn writes_from(&self, position: u64) -> impl Iterator<Item = Record<'_>> {
        let space = space_of(position);
        let older = self.older_of(space);
        let tables = std::iter::once(&self.newest).chain(older.and_then(|it| it.frozen.as_deref()));
        let tables = tables.map(|table| Box::new(table[space].from(position)) as Source<'_>);
        let sections = older.into_iter().flat_map(|older| older.sections(space));
        let sections = sections.map(|section| Box::new(section.from(position)) as Source<'_>);
        Merged::new(tables.chain(sections))
    }

    /// Every key of every space, with its value, in order.
    pub fn all(&self) -> impl Iterator<Item = Record<'_>> {
        (0..SPACES as u8).flat_map(|space| self.from(space_begin(space)))
    }

    /// The totals of everything.
    pub fn totals(&self) -> Totals {
        let mut totals = self.totals.clone();
        if self.is_uncounted {
            // In order, so that one search in a section is close to the last.
            for record in self.newest.all() {
                let key = record.place.to_key();
                let old = self.older_of(key.space()).and_then(|older| older.get(&key));
                totals.count(record.place, old, record.value);
            }
        }
        totals
    }

    /// The totals, without the writes since the tree ceased to count.
    pub fn counted(&self) -> &Totals {
        &self.totals
    }

    /// About how much memory the writes since the last freeze take, in bytes.
    pub fn unsaved_bytes(&self) -> u64 {
        self.newest.record_bytes() + self.garbage.iter().map(Space::record_bytes).sum::<u64>()
    }

    /// Whether the totals are known, so that to ask for them costs nothing.
    pub fn is_counted(&self) -> bool {
        !self.is_uncounted
    }

    /// Counts writes from now on, or stops counting them.
    ///
    /// To count a write, the tree searches for the key in the snapshot. At a restart that would read most of a large
    /// snapshot from the disk, so the tree does not count until the log is applied again.
    pub fn set_counting(&mut self, counting: bool) {
        if counting && self.is_uncounted {
            self.totals = self.totals();
            self.is_uncounted = false;
        } else if !counting && self.newest.is_empty() {
            self.is_uncounted = true;
        }
    }

    /// Whether neither the state nor the tables that hold it take more bytes than this, and the disk still holds them as
    /// they were written.
    pub fn is_small(&self, limit: u64) -> bool {
        let parts: usize = self.older.parts().map(|part| part.len()).sum();
        let is_small = self.totals().sum(0..SPACES as u8).bytes <= limit && parts as u64 <= limit;
        let mut parts = self.older.parts();
        is_small
            && self.garbage.is_empty()
            && self.older.frozen.is_none()
            && parts.all(|part| part.check(0..part.len()).is_ok())
    }

    /// The state as it is now, to be written while this one changes. The snapshot keeps parts of `current`, the last
    /// one, as `policy` says. The sessions take `sessions` bytes of each part.
    pub fn freeze(
        &mut self,
        current: Option<&Snapshot>,
        sessions: u64,
        policy: Policy,
    ) -> Immutable {
        self.set_counting(true);
        let newest = take(&mut self.newest);
        match &mut self.older.frozen {
            // The last frozen state could not be written.
            Some(frozen) => Arc::make_mut(frozen).extend(newest),
            none => *none = Some(Arc::new(newest)),
        }
        let whole = sessions + self.totals.record_bytes();
        self.older.keep(current, sessions, whole, policy);
        self.older.clone()
    }

    /// Copies the newest writes out of the entries of the log that they came with, so that the entries can go.
    pub fn leave_entries(&mut self) {
        self.newest.leave_entries();
    }

    /// The frozen state is written: its records are in `section` and the kept parts. Returns the tables that this
    /// replaces; to drop them may take long.
    pub fn rebase(&mut self, section: Section) -> (Immutable, Vec<Space>) {
        let mut parts = self.older.parts[..self.older.kept].to_vec();
        parts.push(vec![section]);
        (
            replace(&mut self.older, Immutable { parts, ..Immutable::default() }),
            take(&mut self.garbage),
        )
    }

    /// The older tables, unless `space` was cleared since.
    fn older_of(&self, space: u8) -> Option<&Immutable> {
        (!self.newest[space].is_cleared).then_some(&self.older)
    }
}

/// Writes that can be taken back, within one entry of the log.
#[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts take writes back"))]
impl LsmTree {
    /// Notes from now on what each write replaces.
    pub fn begin(&mut self) {
        let (totals, is_uncounted) = (self.totals.clone(), self.is_uncounted);
        self.undo = Some(Undo { replaced: Vec::new(), totals, is_uncounted, written_bytes: 0 });
    }

    /// The sum of the lengths of the keys and values that were written since the beginning; the same at every peer.
    pub fn undo_bytes(&self) -> usize {
        self.undo.as_ref().map_or(0, |undo| undo.written_bytes)
    }

    /// Keeps the writes since the beginning.
    pub fn commit(&mut self) {
        for replaced in self.undo.take().into_iter().flat_map(|undo| undo.replaced) {
            if let Replaced::Space(_, old) = replaced {
                self.discard(old);
            }
        }
    }

    /// Takes back the writes since the beginning.
    pub fn roll_back(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        (self.totals, self.is_uncounted) = (undo.totals, undo.is_uncounted);
        for replaced in undo.replaced.into_iter().rev() {
            match replaced {
                Replaced::Key(key, Some(old)) => drop(self.newest[key.space()].put(key, old)),
                Replaced::Key(key, None) => drop(self.newest[key.space()].remove(&key)),
                Replaced::Space(space, old) => self.newest[space] = old,
            }
        }
    }
}

/// Whether the bit of `space` is set.
fn has(spaces: u64, space: u8) -> bool {
    spaces & (1 << space) != 0
}

#[cfg(test)]
mod tests;
