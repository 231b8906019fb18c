//! The limits on a group's unsettled leases (*deliveries*).
//!
//! A blocking pop that cannot record its lease takes nothing, and its client stays blocked. When capacity becomes
//! available, the pop's keys are treated as written, which wakes the clients that are blocked on them. If there is
//! still no capacity in the pop's last attempt, at its timeout, the client gets an error instead of nil.

use crate::activity::Room;
use crate::bytes::Bytes;
use crate::database::Database;
use crate::key::KeyRef;
use crate::keyspace::Keyspace;
use crate::operation::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, DELIVERIES_MAX, DELIVERY_BYTES_MAX,
    DELIVERY_BYTES_RESERVED, OpError, SMALL_POP_BYTES_MAX, VALUE_BYTES_MAX,
};

impl Keyspace {
    /// If pops were refused for lack of lease capacity and there is more now, records their keys in the
    /// [`activity`](Self::activity).
    ///
    /// The owner of the keyspace calls this after each log entry.
    pub fn note_room_for_deliveries(&mut self) {
        if self.activity.has_refusals() {
            let room = self.room_for_deliveries();
            self.activity.note_room(room);
        }
    }

    fn room_for_deliveries(&self) -> Room {
        let pending = self.pending_deliveries();
        // The limit grows with the maximum value size, so that one large job cannot use up the capacity for all others.
        let further_bytes = self.settings().size_limits().value_bytes - VALUE_BYTES_MAX;
        let bytes = pending.bytes.saturating_sub(further_bytes as u64);
        if pending.records >= DELIVERIES_MAX || bytes >= DELIVERY_BYTES_MAX {
            Room::None
        } else if bytes >= DELIVERY_BYTES_MAX - DELIVERY_BYTES_RESERVED {
            Room::Small
        } else {
            Room::Any
        }
    }
}

impl Database<'_> {
    /// Fails if the current command must record a lease, and there is no capacity for elements of these `lens`. A pop
    /// calls this before it takes them.
    pub(crate) fn check_room_for_delivery(
        &self,
        lens: impl Iterator<Item = Result<usize, OpError>>,
    ) -> Result<(), OpError> {
        if !self.wants_delivery() {
            return Ok(());
        }
        match self.keyspace().room_for_deliveries() {
            Room::None => Err(OpError::TooManyDeliveries),
            Room::Small => check_is_small(lens),
            Room::Any if self.budget.answer_bytes_left.get() > ANSWER_BYTES_MAX => {
                check_fits_receipt(lens)
            }
            Room::Any => Ok(()),
        }
    }

    /// Records that a blocking pop on `keys` was refused for lack of lease capacity.
    pub(crate) fn await_room_for_delivery(&mut self, keys: &[Bytes]) {
        let db = self.db;
        let room = self.keyspace().room_for_deliveries();
        let positions = keys.iter().map(|key| KeyRef::of(db, key).position);
        self.keyspace_mut().activity.note_refusal(positions, room);
    }
}

/// Fails if the lease could have more records than a receipt can count.
///
/// A receipt is sized for a reply of `ANSWER_BYTES_MAX`, but the reply limit may be higher. A long element takes only
/// one record, so it counts as at most `RECORD_BYTES`.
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
            return Err(OpError::TooManyDeliveries);
        }
    }
    Ok(())
}
