//! The list of the hashes with expiring fields, by the earliest deadline of each.
//!
//! A record of the list only says when to look at its hash. So a record may outlive the hash, as after `FLUSHDB`.

use super::Keyspace;
use crate::events::EventClass;
use crate::key::{DATABASES, FIELD_DEADLINES, Key, KeyRef, Kind, Value, deadline_of, space_begin};

impl Keyspace {
    /// The count is exact, because `write_own` turns counting on.
    pub(super) fn has_field_deadlines(&self) -> bool {
        self.tree.counted()[FIELD_DEADLINES].records > 0
    }

    /// Moves the hash at `key` from its `old` deadline to the `new` one.
    #[inline]
    pub(crate) fn relist_hash(&mut self, key: &Key, old: Option<u64>, new: Option<u64>) {
        if old == new {
            return;
        }
        if let Some(deadline) = old {
            self.write_own(&key.field_deadline_record(deadline), None);
        }
        if let Some(deadline) = new {
            self.write_own(&key.field_deadline_record(deadline), Some(Value::default()));
        }
    }

    /// Empties the list if a flush has left no key in any database.
    pub(super) fn unlist_flushed_hashes(&mut self) {
        if self.has_field_deadlines() && self.totals().sum(0..DATABASES).records == 0 {
            self.tree.clear(FIELD_DEADLINES);
        }
    }

    pub(super) fn next_field_deadline(&self) -> Option<u64> {
        self.first_hash_record().map(|record| deadline_of(record.position))
    }

    /// The first record of the list, if its deadline has passed.
    pub(crate) fn due_hash_record(&self) -> Option<KeyRef<'_>> {
        self.first_hash_record()
            .filter(|record| deadline_of(record.position) < self.expiry_millis())
    }

    fn first_hash_record(&self) -> Option<KeyRef<'_>> {
        if !self.has_field_deadlines() {
            return None;
        }
        self.tree.iter_from(space_begin(FIELD_DEADLINES)).next().map(|record| record.key)
    }

    pub(crate) fn notify_last_field_expired(&mut self, key: &Key) {
        self.notify(EventClass::Of(Kind::Hash), "hexpired", key.space(), key.bytes());
        self.notify(EventClass::Generic, "del", key.space(), key.bytes());
    }
}
