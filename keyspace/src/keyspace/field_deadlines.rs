//! The list of the hashes with expiring fields, by the earliest deadline of each.
//!
//! A record of the list only says when to look at its hash. So a record may outlive the hash, as after `FLUSHDB`.

use super::Keyspace;
use crate::collection::field_times::first_field_deadline;
use crate::events::EventClass;
use crate::key::{
    DATABASES, FIELD_DEADLINES, FLUSHED_HASHES, Key, KeyRef, Kind, Value, deadline_of, space_begin,
};

/// After a flush, each sweep checks about this many records of the list.
const CHECKED_RECORDS_MAX: usize = 512;

impl Keyspace {
    /// The count is exact, because `write_own` turns counting on.
    fn has_field_deadlines(&self) -> bool {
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

    /// Empties the list if a flush has left no key in any database. Otherwise the next sweeps go through the list.
    pub(super) fn unlist_flushed_hashes(&mut self) {
        if !self.has_field_deadlines() {
            return;
        }
        if self.totals().sum(0..DATABASES).records == 0 {
            self.tree.clear(FIELD_DEADLINES);
        } else if self.number_in(FLUSHED_HASHES).is_none() {
            self.set_number_in(FLUSHED_HASHES, Some(space_begin(FIELD_DEADLINES)));
        }
    }

    /// Goes on through the list after a flush, and removes the records that no hash needs.
    pub(crate) fn drop_flushed_hash_records(&mut self) {
        let Some(from) = self.number_in(FLUSHED_HASHES) else { return };
        let mut records = Vec::new();
        let mut next_position = None;
        for record in self.tree.iter_from(from) {
            if records.len() >= CHECKED_RECORDS_MAX && record.key.position > from {
                next_position = Some(record.key.position);
                break;
            }
            records.push(record.key.to_key());
        }

        for record in records {
            let key = record.listed_hash();
            let deadline = self.tree.get(&key).and_then(first_field_deadline);
            if deadline.is_none_or(|deadline| key.field_deadline_record(deadline) != record) {
                self.write_own(&record, None);
            }
        }
        self.set_number_in(FLUSHED_HASHES, next_position);
    }

    /// A time before which the list needs no sweep.
    pub(super) fn next_field_deadline(&self) -> Option<u64> {
        if self.number_in(FLUSHED_HASHES).is_some() {
            return Some(0);
        }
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
