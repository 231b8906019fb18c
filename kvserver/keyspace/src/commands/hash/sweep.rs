//! Active expiry of hash fields, and of keys with an absolute expiry time.
//!
//! Each log entry that advances the replicated clock runs a *sweep*, which removes a bounded number of expired fields
//! and keys. The sweep finds them through *listings*: internal records that schedule a key to be examined at a certain
//! time.

use super::value::{Hash, HashBody};
use crate::budget::Budget;
use crate::clock::unix_time_in;
use crate::collection::Body;
use crate::collection::field_times::FieldTimes;
use crate::collection::header::Header;
use crate::commands::prelude::*;
use crate::key::{Key, KeyRef};
use crate::keyspace::Keyspace;
use crate::listing::Listing;

/// The work limit of one sweep, in steps of about 20 ns each. It amounts to about 2 ms.
const STEPS_MAX: usize = 100_000;

/// The work limit of a sweep grows by this many steps for each operation in its log entry. A large entry can write many
/// expiring keys, and expiry must keep up with those writes.
const STEPS_PER_OP: usize = 400;

impl Keyspace {
    /// Removes some expired fields for the entry at `index`, and returns how many.
    pub fn sweep_fields(&mut self, index: u64) -> usize {
        self.sweep_listings(index, 0)
    }

    /// Like [`sweep_fields`](Self::sweep_fields), for an entry with `op_count` operations.
    pub fn sweep_listings(&mut self, index: u64, op_count: usize) -> usize {
        self.drop_flushed_listings();
        if self.due_listing().is_none() {
            return 0;
        }
        let op_count = if self.level().rules().keeps_absolute_times { op_count } else { 0 };
        let mut data = Database::writing(self, index, None);
        data.budget = Budget::unlimited();

        let mut removed = 0;
        while data.budget.spent().steps < STEPS_MAX + op_count * STEPS_PER_OP
            && let Some(record) = data.keyspace().due_listing().map(KeyRef::to_key)
        {
            data.budget.count(Work::BeginScan { pattern_len: 0 });
            data.budget.count(Work::Write { len: record.bytes().len() });
            removed += sweep_listed(&mut data, &record);
        }
        removed
    }
}

/// Processes the listing `record`, whose time has come: removes the key that it refers to if that has expired, or else
/// the key's expired fields. If the key still has fields that will expire, or an absolute expiry time, it gets a new
/// listing.
///
/// Returns the number of fields removed.
fn sweep_listed(data: &mut Database<'_>, record: &Key) -> usize {
    let key = record.listed_key();
    let keyspace = data.keyspace_mut();
    keyspace.write_internal(record, None);

    let value = keyspace.tree.get(&key).unwrap_or_default();
    if keyspace.has_passed(value.deadline.filter(|deadline| unix_time_in(*deadline).is_some())) {
        if !keyspace.postpone_expiry(&key) {
            keyspace.remove_expired(&key);
        }
        return 0;
    }
    let first_deadline = FieldTimes::of(value).map(|times| times.first_deadline(keyspace.clock));
    if !keyspace.has_passed(first_deadline) {
        return 0;
    }
    // This Raft group does not own the key's slot, so it may hold only part of the hash's data. Examine the key again
    // once the group owns the slot.
    if keyspace.is_foreign(key.slot()) {
        keyspace.list_as_overdue(&key);
        return 0;
    }
    // The key itself has expired, so the ordinary sweep of expired keys removes it.
    if keyspace.has_passed(value.deadline) {
        return 0;
    }

    if !keyspace.is_alive(&value) {
        let mut body = value.bytes;
        Header::take(&mut body);
        let count = HashBody::take(&mut body).stored_len();
        keyspace.notify_last_field_expired(&key);
        keyspace.write(key, None);
        return count;
    }
    keyspace.relist(&key, Listing::default(), Listing::of(value));
    data.db = key.space();
    remove_expired(data, key.bytes()).expect("only the limits of a budget fail a removal")
}

/// Removes expired fields of the hash at `key` until the sweep reaches its work limit, and returns their number. The
/// first expired field is removed regardless of that limit, so that every sweep makes progress.
fn remove_expired(data: &mut Database<'_>, key: &[u8]) -> Result<usize, OpError> {
    let mut hash = Hash::open_or_new(data, key)?;
    let mut removed = 0;
    while (removed == 0 || data.budget.spent().steps < STEPS_MAX)
        && let Some(field) = hash.first_expired_field()?
    {
        hash.remove(&field)?;
        removed += 1;
    }
    data.save(hash.close(), "hexpired");
    Ok(removed)
}
