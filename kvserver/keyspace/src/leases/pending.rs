//! The pending leases on popped elements. A lease is pending until a node confirms that its client has
//! received the elements, or until the elements return to their key.

use super::record::{Source, database_of, keys_of, with_mark};
use crate::collection::ResetMark;
use crate::key::{Key, Kind, LEASE_GRACE, LEASES, Record, Value, space_begin};
use crate::keyspace::Keyspace;
use crate::operation::{LeaseUpdate, Receipt};

/// The duration of a lease. If no node acks or extends it within this time, its elements return to their key.
pub(super) const CONFIRM_WITHIN_MILLIS: u64 = 10_000;

/// The deadline of a lease that was handed back (nacked), which makes it overdue at once.
const HANDED_BACK: u64 = 0;

/// When a lease expires, the leases that would expire within this time expire with it.
///
/// A node that crashes leaves leases of slightly different ages. Their elements regain their original order in the
/// queue only if all of these leases are returned together.
const EXPIRE_TOGETHER_MILLIS: u64 = 1000;

impl Keyspace {
    /// Sets or deletes the record of a lease.
    pub(crate) fn write_lease(&mut self, key: &Key, value: Option<Value>) {
        if let Some(deadline) = value.as_ref().and_then(|value| value.deadline) {
            self.first_lease_deadline = self.first_lease_deadline.min(deadline);
        }
        self.write_internal(key, value);
    }

    /// Restarts the timeout of all pending leases.
    ///
    /// The reply to a pop may be held up behind a slow command. No node can confirm the pop's lease during that time,
    /// so the lease must not expire because of the wait.
    pub fn extend_leases(&mut self) {
        self.set_number_in(LEASE_GRACE, Some(self.clock.millis() + CONFIRM_WITHIN_MILLIS));
    }

    /// Ends or extends the lease of `receipt`. Returns whether it was still pending.
    pub(crate) fn update_lease(&mut self, receipt: Receipt, update: LeaseUpdate) -> bool {
        // A lease with several records is returned to its key starting from the last record. So the records that are
        // still pending are always the first ones.
        let is_pending = |key: &Key| self.tree.get(key).is_some();
        let keys: Vec<Key> = keys_of(receipt).take_while(is_pending).collect();
        if update == LeaseUpdate::Reset {
            self.mark_as_reset(&keys);
        }
        for key in &keys {
            match update {
                LeaseUpdate::Ack => self.write_lease(key, None),
                // This only makes the lease overdue. `return_expired_leases` then returns the elements, in order and within
                // its limit of work.
                LeaseUpdate::Nack | LeaseUpdate::Reset => {
                    self.set_lease_deadline(key, HANDED_BACK);
                }
                LeaseUpdate::Extend => self.extend(key),
            }
        }
        !keys.is_empty()
    }

    /// The names of the keys from which the elements of the lease `receipt` were popped. A name is returned once for
    /// each record of the lease that is still pending.
    pub(crate) fn delivered_keys(&self, receipt: Receipt) -> impl Iterator<Item = &[u8]> {
        let values = keys_of(receipt).map_while(|key| self.tree.get(&key));
        values.map(|value| Source::decode(value.bytes).0.key)
    }

    /// Records that the lease with the record `keys` is being returned because of a TCP reset.
    ///
    /// It stores a `ResetMark`, a hash of all the lease's elements, in the first record. That record is returned last,
    /// so the mark reaches the queue only when all elements are back.
    fn mark_as_reset(&mut self, keys: &[Key]) {
        let Some(first) = keys.first() else { return };
        let value_of = |key| self.tree.get(key).unwrap_or_default().bytes;
        let mark = ResetMark::of(keys.iter().flat_map(|key| Source::decode(value_of(key)).1));
        let marked = with_mark(value_of(first), mark);
        self.write_lease(first, Some(Value::new(Kind::String, marked, Some(HANDED_BACK))));
    }

    /// Extends a lease, unless it was handed back: a retried extension may arrive after the nack, and must not undo it.
    fn extend(&mut self, key: &Key) {
        if self.tree.get(key).is_some_and(|value| value.deadline != Some(HANDED_BACK)) {
            self.set_lease_deadline(key, self.clock.millis() + CONFIRM_WITHIN_MILLIS);
        }
    }

    fn set_lease_deadline(&mut self, key: &Key, deadline: u64) {
        self.tree.set_counting(true);
        let bytes = self.tree.take_value(key, false);
        self.write_lease(key, Some(Value::new(Kind::String, bytes, Some(deadline))));
    }

    /// The keys of the leases from database `db`.
    pub(crate) fn leases_of(&self, db: u8) -> Vec<Key> {
        let in_database = self.leases().filter(|record| database_of(record.key.bytes) == db);
        in_database.map(|record| record.key.to_key()).collect()
    }

    /// The record keys of the leases whose elements must be returned now. Within a slot, the oldest comes first.
    pub(super) fn overdue_leases(&mut self) -> Vec<Key> {
        let now = self.clock.millis();
        if self.next_lease_deadline().is_none() {
            self.first_lease_deadline = u64::MAX;
        }
        if self.first_lease_deadline >= now {
            return Vec::new();
        }

        let grace = self.number_in(LEASE_GRACE).unwrap_or(0);
        let deadline_of = |record: &Record<'_>| match record.value?.deadline? {
            HANDED_BACK => Some(HANDED_BACK),
            deadline => Some(deadline.max(grace)),
        };
        let first = self.leases().filter_map(|record| deadline_of(&record)).min();
        self.first_lease_deadline = first.unwrap_or(u64::MAX);
        if self.first_lease_deadline >= now {
            return Vec::new();
        }

        let is_due = |deadline: u64| deadline < now + EXPIRE_TOGETHER_MILLIS;
        let due = self.leases().filter(|record| deadline_of(record).is_some_and(is_due));
        due.map(|record| record.key.to_key()).collect()
    }

    /// The leases that this group may return.
    fn leases(&self) -> impl Iterator<Item = Record<'_>> {
        let all = self.tree.iter_from(space_begin(LEASES));
        all.filter(|record| !self.is_foreign(record.key.slot()))
    }
}
