//! The receipt by which a node refers to a lease on the elements that a pop has taken for its client.
//!
//! From feature level 3 on, a receipt also contains the lease's [`Terms`]. The Rust clients (clerks) of earlier
//! releases decode receipts and send them back, so the format cannot grow. The terms are therefore stored in bits that
//! those releases leave at 0:
//!
//! ```text
//! slot:     1 bit whether there are terms, 1 bit whether it follows a reset, 14 bits the slot
//! records:  17 bits the confirmation, 15 bits the number of records
//! ```

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::key::SLOTS;
use crate::operation::limits::ANSWER_BYTES_MAX;

/// The longest time-out of a [`Confirmation`].
pub(crate) const CONFIRMATION_SECONDS_MAX: u64 = 24 * 3600;

const HAS_TERMS: u16 = 1 << 15;
const FOLLOWS_RESET: u16 = 1 << 14;
const RECORDS_BITS: u32 = 15;

// The number of records in a lease must fit into `RECORDS_BITS`. A pop takes no more than fits into a reply, and any
// two consecutive records hold more than 4 KiB together.
const _: () = assert!(ANSWER_BYTES_MAX / 2048 < 1 << RECORDS_BITS);
const _: () = assert!(CONFIRMATION_SECONDS_MAX + 1 < 1 << (u32::BITS - RECORDS_BITS));

/// Identifies one lease on popped elements. It stays valid when the lease's slot migrates to another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub(crate) db: u8,
    slot: u16,
    /// The number of the lease's first record, and how many records it has.
    pub(crate) first: u64,
    records: u32,
}

/// The conditions under which a node acks or nacks a lease. The store that executes the pop decides them, because the
/// node's own copy of the settings may be stale.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    pub confirmation: Confirmation,
    /// Whether exactly these elements were already returned once by a [`LeaseUpdate::Reset`].
    pub follows_reset: bool,
}

/// The event after which a node acknowledges a lease.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Confirmation {
    /// The reply has arrived at the other end of the connection.
    #[default]
    Arrival,
    /// The client has sent another command after receiving the reply. If there is a `timeout`, that command must arrive
    /// within this time of the pop.
    NextCommand { timeout: Option<Duration> },
}

impl Confirmation {
    fn to_bits(self) -> u32 {
        match self {
            Self::Arrival => 0,
            Self::NextCommand { timeout } => 1 + timeout.unwrap_or_default().as_secs() as u32,
        }
    }

    fn from_bits(bits: u32) -> Self {
        bits.checked_sub(1).map_or(Self::Arrival, |seconds| Self::NextCommand {
            timeout: (seconds > 0).then(|| Duration::from_secs(seconds.into())),
        })
    }
}

impl Receipt {
    /// A receipt without terms.
    pub(crate) fn new(db: u8, slot: u16, first: u64, records: u32) -> Self {
        Self { db, slot, first, records }
    }

    pub(crate) fn with_terms(self, terms: Terms) -> Self {
        assert!(self.records >> RECORDS_BITS == 0, "a lease has {} records", self.records);
        let records = terms.confirmation.to_bits() << RECORDS_BITS | self.records;
        let follows_reset = if terms.follows_reset { FOLLOWS_RESET } else { 0 };
        Self { slot: self.slot | HAS_TERMS | follows_reset, records, ..self }
    }

    /// The terms of the lease; `None` if it was recorded at feature level 2.
    #[doc(hidden)]
    pub fn terms(self) -> Option<Terms> {
        let confirmation = Confirmation::from_bits(self.records >> RECORDS_BITS);
        let follows_reset = self.slot & FOLLOWS_RESET != 0;
        (self.slot & HAS_TERMS != 0).then_some(Terms { confirmation, follows_reset })
    }

    /// How many records the lease has.
    pub(crate) fn records(self) -> u32 {
        if self.terms().is_some() { self.records % (1 << RECORDS_BITS) } else { self.records }
    }

    /// The slot of the key that the elements came from.
    pub(crate) fn slot(self) -> u16 {
        self.slot % SLOTS
    }
}

/// The result of a pop that has recorded a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Leased {
    /// The reply to the command, in the Redis protocol.
    pub reply: Bytes,
    /// For [`Op::UpdateLease`](crate::Op::UpdateLease).
    pub receipt: Receipt,
}

/// What a node does with a lease on popped elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaseUpdate {
    /// An ack: the client's machine has received the elements, so the store deletes the lease.
    Ack,
    /// A nack: the client may not have received the elements, so they return to their key.
    Nack,
    /// Extends the lease to ten seconds from now. Logs contain this from feature level 3 on.
    #[doc(hidden)]
    Extend,
    /// Like `Nack`, for a client that reset its connection after the reply had arrived.
    ///
    /// When these elements are popped again, the receipt of that pop says that they were already returned after a reset
    /// (`Terms::follows_reset`). Logs contain this variant from feature level 3 on.
    #[doc(hidden)]
    Reset,
}
