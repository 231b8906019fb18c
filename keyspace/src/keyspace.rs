//! All databases, with the clock by which their keys expire.
//!
//! A key with a deadline has a second record, in the order of deadlines (`key`). That index is part of the tree, so it is in
//! every snapshot and costs nothing at a restart. A key is gone for all operations once the clock is beyond its deadline.
//! Its records are removed later, some with each stamped entry.

use crate::bytes::Bytes;
use crate::clock::{Clock, Timing};
use crate::key::{DEADLINES, Key, Record, Value, deadline_of, space_begin};
use crate::tree::lsm::LsmTree;
use crate::tree::totals::Totals;
use crate::watches::Watches;

/// What a store knows of other groups.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sharding {
    /// Whether there are any.
    pub is_on: bool,
    /// Added to the index that clients are told, so that fencing numbers grow when a lock moves here.
    pub index_offset: u64,
}

/// The replicated state but for the sessions.
#[derive(Debug, Default)]
pub struct Keyspace {
    pub tree: LsmTree,
    pub clock: Clock,
    pub watches: Watches,
    pub sharding: Sharding,
    /// With several groups: the keys of database 0 that the entry which is being applied has written or swept.
    pub written: Vec<Bytes>,
    /// Whether the last sweep ended at its limit.
    pub is_sweep_cut_short: bool,
    /// No deadline of each database has a lower position. Peers may differ in it: it only saves searching.
    first_due: [u64; DEADLINES as usize],
}

impl Keyspace {
    pub fn new(tree: LsmTree, clock: Clock, watches: Watches) -> Self {
        Self { tree, clock, watches, ..Self::default() }
    }

    /// A keyspace that has no records, but the totals of `records`: for the head of their section.
    pub fn with_totals_of<'a>(records: impl Iterator<Item = Record<'a>>) -> Self {
        Self { tree: LsmTree::new(Vec::new(), Totals::of(records)), ..Self::default() }
    }

    /// The value of `key`, unless it has expired.
    pub fn get(&self, key: &Key) -> Option<Value<&[u8]>> {
        self.tree.get(key).filter(|value| self.is_alive(value))
    }

    pub fn is_alive(&self, value: &Value<&[u8]>) -> bool {
        value.deadline.is_none_or(|deadline| self.clock.millis() <= deadline)
    }

    /// Sets or deletes a key.
    pub fn write(&mut self, key: Key, value: Option<Value>) {
        self.note_written(key.space(), key.place().key);
        self.watches.remove(key.place().position);
        let new = value.as_ref().and_then(|value| value.deadline);
        if new.is_some() || self.has_deadlines(key.space()) {
            // Only a tree that counts looks for the value that a write replaces.
            self.tree.set_counting(true);
        }
        let old = self.tree.put(&key, value);
        if old == new {
            return;
        }
        if let Some(old) = old {
            self.tree.put(&key.due_at(old), None);
        }
        if let Some(new) = new {
            let (due, first) = (key.due_at(new), &mut self.first_due[usize::from(key.space())]);
            *first = due.place().position.min(*first);
            self.tree.put(&due, Some(Value::default()));
        }
    }

    /// Deletes all keys of a database, in a moment however many they are.
    pub fn clear(&mut self, db: u8) {
        self.tree.clear(db);
        self.tree.clear(DEADLINES + db);
    }

    /// Removes the records of up to `limit` keys that have expired; returns of how many.
    pub fn sweep(&mut self, limit: usize) -> usize {
        let (now, mut swept) = (self.clock.millis(), 0);
        for db in 0..DEADLINES {
            let first = self.first_due[usize::from(db)].max(space_begin(DEADLINES + db));
            if !self.has_deadlines(db) || deadline_of(first) >= now {
                continue;
            }
            let (mut due, mut next) = (Vec::new(), u64::MAX);
            // A deleted deadline ends the search, too: there may be any number of them before the next one that counts.
            for record in self.tree.writes_from(first) {
                if deadline_of(record.place.position) >= now || swept + due.len() == limit {
                    next = record.place.position;
                    break;
                }
                due.extend(record.value.map(|_| record.place.to_key()));
            }
            self.first_due[usize::from(db)] = next;
            swept += due.len();
            self.tree.set_counting(true);
            for due in due {
                self.note_written(db, due.place().key);
                self.tree.put(&Key::new(db, due.place().key, None), None);
                self.tree.put(&due, None);
            }
        }
        self.is_sweep_cut_short = swept == limit;
        swept
    }

    fn note_written(&mut self, db: u8, key: &[u8]) {
        if self.sharding.is_on && db == 0 {
            self.written.push(key.into());
        }
    }

    pub fn timing(&self) -> Timing {
        let with_deadlines = (0..DEADLINES).filter(|db| self.has_deadlines(*db));
        let first = with_deadlines.map(|db| deadline_of(self.first_due[usize::from(db)]));
        Timing { clock: self.clock, next_deadline: first.min() }
    }

    /// A number that stays the same until a watched key is written, expires or is flushed.
    pub fn watch_token(&self, key: &Key) -> Option<i64> {
        let mark = self.watches.mark(key.place().position)?;
        Some((mark.cast_signed() << 1) | i64::from(self.get(key).is_some()))
    }

    pub fn has_deadlines(&self, db: u8) -> bool {
        // The tree counts whenever a deadline is written.
        self.tree.counted()[DEADLINES + db].len > 0
    }
}
