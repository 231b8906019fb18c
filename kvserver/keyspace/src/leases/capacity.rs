//! Limits the number and size of a group's pending leases. A lease keeps popped elements until their
//! client has received them.
//!
//! A blocking pop that cannot record its lease takes nothing, and its client stays blocked. When capacity becomes
//! available, the pop's keys are treated as written, which wakes the clients that are blocked on them. A pop makes one
//! last attempt at its timeout. If there is still no capacity then, the client gets an error instead of nil.

use crate::activity::LeaseCapacity;
use crate::bytes::Bytes;
use crate::database::Database;
use crate::key::KeyRef;
use crate::keyspace::Keyspace;
use crate::operation::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, LEASE_BYTES_MAX, LEASE_BYTES_RESERVED, LEASES_MAX,
    OpError, SMALL_POP_BYTES_MAX, VALUE_BYTES_MAX,
};

impl Keyspace {
    /// If pops were refused for lack of lease capacity and there is more now, records their keys in the
    /// [`activity`](Self::activity).
    ///
    /// The owner of the keyspace calls this after each log entry.
    pub fn note_room_for_leases(&mut self) {
        if self.activity.has_refusals() {
            let capacity = self.lease_capacity();
            self.activity.note_capacity(capacity);
        }
    }

    fn lease_capacity(&self) -> LeaseCapacity {
        let pending = self.pending_leases();
        // The limit grows with the maximum value size, so that one large job cannot use up the capacity for all others.
        let extra_bytes = self.settings().size_limits().value_bytes - VALUE_BYTES_MAX;
        let bytes = pending.bytes.saturating_sub(extra_bytes as u64);
        if pending.records >= LEASES_MAX || bytes >= LEASE_BYTES_MAX {
            LeaseCapacity::None
        } else if bytes >= LEASE_BYTES_MAX - LEASE_BYTES_RESERVED {
            LeaseCapacity::Small
        } else {
            LeaseCapacity::Any
        }
    }
}

impl Database<'_> {
    /// Fails if the current command must record a lease, and there is no capacity for that lease. `lens` are the
    /// lengths of the elements to be popped. A pop calls this before it takes the elements.
    pub(crate) fn check_lease_capacity(
        &self,
        lens: impl Iterator<Item = Result<usize, OpError>>,
    ) -> Result<(), OpError> {
        if !self.wants_lease() {
            return Ok(());
        }
        match self.keyspace().lease_capacity() {
            LeaseCapacity::None => Err(OpError::TooManyLeases),
            LeaseCapacity::Small => check_is_small(lens),
            LeaseCapacity::Any if self.budget.answer_bytes_left.get() > ANSWER_BYTES_MAX => {
                check_fits_receipt(lens)
            }
            LeaseCapacity::Any => Ok(()),
        }
    }

    /// Records that a blocking pop on `keys` was refused for lack of lease capacity.
    pub(crate) fn await_lease_capacity(&mut self, keys: &[Bytes]) {
        let db = self.db;
        let capacity = self.keyspace().lease_capacity();
        let positions = keys.iter().map(|key| KeyRef::of(db, key).position);
        self.keyspace_mut().activity.note_refusal(positions, capacity);
    }
}

/// Fails if a lease on elements of these `lens` could need more records than its `Receipt` can count.
///
/// The record count in a receipt is wide enough for a pop of `ANSWER_BYTES_MAX`, but the configured reply limit may
/// allow a larger pop. A long element takes only one record, so it counts as at most `RECORD_BYTES`.
fn check_fits_receipt(lens: impl Iterator<Item = Result<usize, OpError>>) -> Result<(), OpError> {
    const RECORD_BYTES: usize = 4096;

    let counted = lens.map(|len| Ok(len?.min(RECORD_BYTES) + ANSWER_ITEM_BYTES));
    let bytes = counted.sum::<Result<usize, OpError>>()?;
    if bytes > ANSWER_BYTES_MAX { Err(OpError::AnswerTooLarge) } else { Ok(()) }
}

fn check_is_small(lens: impl Iterator<Item = Result<usize, OpError>>) -> Result<(), OpError> {
    let mut bytes = 0;
    for len in lens {
        // Even an empty element takes a byte.
        bytes += len?.max(1);
        if bytes > SMALL_POP_BYTES_MAX {
            return Err(OpError::TooManyLeases);
        }
    }
    Ok(())
}
