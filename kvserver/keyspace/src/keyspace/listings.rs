//! Two additional expiry indexes, which tell the sweep when to examine a key. The *sweep* is the step of a log entry
//! that removes expired keys and fields.
//!
//! One index orders hashes by the earliest relative deadline (time to live) of their fields. The other orders all keys
//! by their earliest absolute deadline (Unix time), which may belong to the key or to one of its fields.
//!
//! An index record (*listing*) only prompts the sweep to examine the key. So it is harmless if the record outlives its
//! key, as it may after `FLUSHDB`.

use super::Keyspace;
use crate::events::EventClass;
use crate::key::{
    ABSOLUTE_DEADLINES, DATABASES, FIELD_DEADLINES, FLUSHED_LISTINGS, Key, KeyRef, Kind, Value,
    deadline_of, space_begin, space_of,
};
use crate::listing::Listing;

/// The spaces of the two indexes (*lists*), in ascending order.
const LISTS: [u8; 2] = [FIELD_DEADLINES, ABSOLUTE_DEADLINES];

/// After a flush, each sweep checks about this many records of a list.
const CHECKED_RECORDS_MAX: usize = 512;

impl Keyspace {
    /// The lists that have records. The counts are exact, because `write_internal` turns counting on.
    fn used_lists(&self) -> impl Iterator<Item = u8> {
        LISTS.into_iter().filter(|list| self.tree.counted()[*list].records > 0)
    }

    /// Whether any key or field may have an absolute deadline.
    pub fn has_absolute_deadlines(&self) -> bool {
        self.tree.counted()[ABSOLUTE_DEADLINES].records > 0
    }

    /// Replaces the index records of `key` for the `old` deadlines with those for the `new` ones.
    #[inline]
    pub(crate) fn relist(&mut self, key: &Key, old: Listing, new: Listing) {
        if old != new {
            self.move_in_list(key, old.field_relative, new.field_relative);
            self.move_in_list(key, old.absolute, new.absolute);
        }
    }

    fn move_in_list(&mut self, key: &Key, old: Option<u64>, new: Option<u64>) {
        if old == new {
            return;
        }
        if let Some(deadline) = old {
            self.write_internal(&key.listing_record(deadline), None);
        }
        if let Some(deadline) = new {
            self.write_internal(&key.listing_record(deadline), Some(Value::default()));
        }
    }

    /// Removes the index records of flushed keys, after a flush.
    ///
    /// If no database has any key left, both indexes are cleared at once. Otherwise this only starts a scan of the
    /// indexes, which the next sweeps carry out.
    pub(super) fn unlist_flushed_keys(&mut self) {
        let lists: Vec<u8> = self.used_lists().collect();
        let Some(&first) = lists.first() else { return };
        if self.totals().sum(0..DATABASES).records == 0 {
            for list in lists {
                self.tree.clear(list);
            }
        } else if self.number_in(FLUSHED_LISTINGS).is_none() {
            self.set_number_in(FLUSHED_LISTINGS, Some(space_begin(first)));
        }
    }

    /// Continues the scan of the indexes after a flush, and removes the records that no key needs.
    pub(crate) fn drop_flushed_listings(&mut self) {
        let Some(from) = self.number_in(FLUSHED_LISTINGS) else { return };
        let mut records = Vec::new();
        let mut next_position =
            self.used_lists().find(|list| *list > space_of(from)).map(space_begin);
        for record in self.tree.iter_from(from) {
            if records.len() >= CHECKED_RECORDS_MAX && record.key.position > from {
                next_position = Some(record.key.position);
                break;
            }
            records.push(record.key.to_key());
        }

        for record in records {
            let key = record.listed_key();
            let listing = self.tree.get(&key).map_or_default(Listing::of);
            if !listing.deadlines().any(|deadline| key.listing_record(deadline) == record) {
                self.write_internal(&record, None);
            }
        }
        self.set_number_in(FLUSHED_LISTINGS, next_position);
    }

    /// A time before which the lists need no sweep.
    pub(super) fn next_listed_deadline(&self) -> Option<u64> {
        if self.number_in(FLUSHED_LISTINGS).is_some() {
            return Some(0);
        }
        self.first_listings().map(|(_, due_at)| due_at).min()
    }

    /// The first record of a list whose deadline has passed.
    pub(crate) fn due_listing(&self) -> Option<KeyRef<'_>> {
        self.first_listings().find(|(_, due_at)| *due_at < self.expiry_millis()).map(|(it, _)| it)
    }

    /// The first record of each list, and the time of the state's clock at which it is due.
    fn first_listings(&self) -> impl Iterator<Item = (KeyRef<'_>, u64)> {
        let records =
            self.used_lists().filter_map(|list| self.tree.iter_from(space_begin(list)).next());
        records.map(|record| (record.key, self.clock.resolve(deadline_of(record.key.position))))
    }

    pub(crate) fn notify_last_field_expired(&mut self, key: &Key) {
        self.notify(EventClass::Of(Kind::Hash), "hexpired", key.space(), key.bytes());
        self.notify(EventClass::Generic, "del", key.space(), key.bytes());
    }
}

#[cfg(test)]
mod tests;
