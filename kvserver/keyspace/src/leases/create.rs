//! Records the lease for the elements that a pop has taken, and drops leases when a database is flushed.

use super::pending::CONFIRM_WITHIN_MILLIS;
use super::record::{LeaseRecording, Origin, Source, keys_of};
use crate::clock::unix_time_in;
use crate::database::Database;
use crate::key::{Kind, LEASES, Value, key_slot};
use crate::level::costs::Work;
use crate::operation::{Expiry, OpError, Receipt, Terms};

impl Database<'_> {
    /// Whether the current command must record a lease if it pops.
    pub(crate) fn wants_lease(&self) -> bool {
        self.lease_recording == LeaseRecording::Wanted
    }

    /// Records a lease on `elements` from `key`, if the current command must record one.
    ///
    /// A pop calls this just before it saves the key, and passes the elements in the order in which it took them.
    /// `follows_reset` says whether these elements are already being redelivered after a TCP reset (see
    /// `collection::reset_marks`).
    pub(crate) fn deliver(
        &mut self,
        key: &[u8],
        origin: Origin,
        elements: impl Iterator<Item = impl AsRef<[u8]>>,
        follows_reset: bool,
    ) {
        if !self.wants_lease() {
            return;
        }
        let now = self.clock.millis();
        let millis_to_live = self.deadline_for(key, Expiry::Keep).map(|deadline| {
            if unix_time_in(deadline).is_some() { deadline } else { deadline.saturating_sub(now) }
        });
        let values = Source { key, origin, millis_to_live }.encode(elements);

        let first = self.keyspace().last_collection_number + 1;
        let records = values.len() as u32;
        let mut receipt = Receipt::new(self.db, key_slot(key), first, records);
        if self.rules().has_lease_terms {
            let confirmation = self.keyspace().settings().confirmation();
            receipt = receipt.with_terms(Terms { confirmation, follows_reset });
        }
        self.keyspace_mut().last_collection_number += u64::from(records);

        for (key, value) in keys_of(receipt).zip(values) {
            self.budget.count(Work::Write { len: value.len() });
            let value = Value::new(Kind::String, value, Some(now + CONFIRM_WITHIN_MILLIS));
            self.keyspace_mut().write_lease(&key, Some(value));
        }
        self.lease_recording = LeaseRecording::Done(receipt);
    }

    /// Drops the leases on elements that were popped from the selected database, so that no element returns to its
    /// queue after a flush.
    pub(crate) fn drop_leases(&mut self) -> Result<(), OpError> {
        let pending = self.keyspace().pending_leases().records as usize;
        if pending == 0 {
            return Ok(());
        }
        self.budget.charge(Work::Swap { keys: pending, len: 0 })?;

        for key in self.keyspace().leases_of(self.db) {
            self.keyspace_mut().write_lease(&key, None);
        }
        Ok(())
    }

    /// Drops the leases from all databases.
    pub(crate) fn drop_all_leases(&mut self) {
        if self.keyspace().pending_leases().records > 0 {
            self.keyspace_mut().tree.clear(LEASES);
        }
    }
}
