//! Removes expired fields, a few with each entry that moves the clock.

use super::value::{Hash, HashBody};
use crate::budget::Budget;
use crate::collection::Body;
use crate::collection::field_times::first_field_deadline;
use crate::collection::header::Header;
use crate::commands::prelude::*;
use crate::key::{Key, KeyRef};
use crate::keyspace::Keyspace;

/// A sweep ends after this many steps: about 2 ms.
const STEPS_MAX: usize = 100_000;

impl Keyspace {
    /// Removes some expired fields for the entry at `index`, and returns how many.
    #[doc(hidden)]
    pub fn sweep_fields(&mut self, index: u64) -> usize {
        self.drop_flushed_hash_records();
        if self.due_hash_record().is_none() {
            return 0;
        }
        let mut data = Database::writing(self, index, None);
        data.budget = Budget::unlimited();

        let mut removed = 0;
        while data.budget.spent().steps < STEPS_MAX
            && let Some(record) = data.keyspace().due_hash_record().map(KeyRef::to_key)
        {
            data.budget.count(Work::BeginScan { pattern_len: 0 });
            data.budget.count(Work::Write { len: record.bytes().len() });
            removed += sweep_hash(&mut data, &record);
        }
        removed
    }
}

/// Sweeps the hash that the due `record` lists, and lists it again if it still has deadlines.
fn sweep_hash(data: &mut Database<'_>, record: &Key) -> usize {
    let key = record.listed_hash();
    let keyspace = data.keyspace_mut();
    keyspace.write_own(record, None);

    let value = keyspace.tree.get(&key).unwrap_or_default();
    let first_deadline = first_field_deadline(value);
    if !keyspace.has_passed(first_deadline) {
        return 0;
    }
    // Such a hash may lack chunks.
    if keyspace.is_foreign(key.slot()) {
        keyspace.list_as_overdue(&key);
        return 0;
    }
    // The sweep of keys removes this one.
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
    keyspace.relist_hash(&key, None, first_deadline);
    data.db = key.space();
    remove_expired(data, key.bytes()).expect("only the limits of a budget fail a removal")
}

/// Removes at least one field, so that each sweep makes progress.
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
