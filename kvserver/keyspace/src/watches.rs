//! The keys that clients watch, as part of the replicated state.
//!
//! `WATCH` gives a key a *mark* with a new number, unless the key has a mark already. Every write to the key removes
//! the mark. So a key that still has the same mark has not been written. This also detects a key that was absent, and
//! has been created and deleted again.
//!
//! A mark is shared by all clients that watch its key, and `UNWATCH` does not remove it. To bound the number of marks,
//! a mark is dropped if its key has not been watched again for a long time. A transaction that depends on a dropped
//! mark fails as if the key had changed.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::encoding::{Input, put_varint};

/// How long a mark is kept after its key was last watched, counted in `WATCH` operations on any keys. Old marks are
/// dropped once in each such interval, so there are at most about twice this many marks.
const MARK_LIFETIME: u64 = 1 << 16;

/// The marks, by the position of their key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watches {
    marks: BTreeMap<u64, Mark>,
    /// The number of the latest watch. Watches are numbered from 1.
    count: u64,
    /// While there is a savepoint: the marks that writes have removed since the outermost one.
    removed: Option<Vec<(u64, Mark)>>,
}

/// How many marks had been removed at a savepoint; `None` for the outermost savepoint.
#[derive(Clone, Copy)]
pub(crate) struct Savepoint(Option<usize>);

/// The numbers of the first and of the last watch of a key since it was written.
#[derive(Clone, Copy, Debug)]
struct Mark {
    first: u64,
    last: u64,
}

impl Watches {
    /// Records a watch of the key at `position`.
    pub(crate) fn add(&mut self, position: u64) {
        self.count += 1;
        let new_mark = Mark { first: self.count, last: self.count };
        self.marks.entry(position).or_insert(new_mark).last = self.count;

        if self.count.is_multiple_of(MARK_LIFETIME) {
            self.marks.retain(|_, mark| mark.last >= self.count - MARK_LIFETIME);
        }
    }

    /// The number of the mark of the key at `position`.
    pub(crate) fn mark(&self, position: u64) -> Option<u64> {
        self.marks.get(&position).map(|mark| mark.first)
    }

    /// Removes the mark of the key at `position`, because that key is written.
    pub(crate) fn remove(&mut self, position: u64) {
        if let Some(mark) = self.marks.remove(&position)
            && let Some(removed) = &mut self.removed
        {
            removed.push((position, mark));
        }
    }

    /// Begins a savepoint: the marks that writes remove are recorded, so that a rollback can restore them.
    pub(crate) fn begin(&mut self) -> Savepoint {
        let savepoint = Savepoint(self.removed.as_ref().map(Vec::len));
        self.removed.get_or_insert_default();
        savepoint
    }

    /// Restores the marks that were removed since `savepoint`, because the writes are rolled back.
    pub(crate) fn restore_marks(&mut self, savepoint: Savepoint) {
        let removed = self.removed.get_or_insert_default();
        self.marks.extend(removed.drain(savepoint.0.unwrap_or(0)..).rev());
    }

    /// Ends a savepoint.
    pub(crate) fn commit(&mut self, savepoint: Savepoint) {
        if savepoint.0.is_none() {
            self.removed = None;
        }
    }

    /// Removes the marks at `positions`, and ensures that later watches get numbers above `first`.
    pub(crate) fn reset(&mut self, positions: Range<u64>, first: u64) {
        self.marks.retain(|position, _| !positions.contains(position));
        self.count = self.count.max(first);
    }

    /// Appends the watches to the head of a snapshot's section.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_varint(out, self.count);
        put_varint(out, self.marks.len() as u64);
        for (position, mark) in &self.marks {
            put_varint(out, *position);
            put_varint(out, mark.first);
            put_varint(out, mark.last);
        }
    }

    /// Reads what [`write`](Self::write) wrote.
    pub(crate) fn read(input: &mut Input<'_>) -> Result<Self, String> {
        let mut next = || input.varint("watch");
        let mut watches = Self { count: next()?, ..Self::default() };
        for _ in 0..next()? {
            let position = next()?;
            watches.marks.insert(position, Mark { first: next()?, last: next()? });
        }
        Ok(watches)
    }
}
