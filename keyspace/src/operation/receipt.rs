//! How a node refers to a delivery: to the elements that a pop has taken for one of its clients.

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::key::SLOTS;

/// Names one delivery. It stays valid when the delivery's slot moves to another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub(crate) db: u8,
    pub(crate) slot: u16,
    /// The number of the delivery's first record, and how many records it has.
    pub(crate) first: u64,
    pub(crate) records: u32,
}

impl Receipt {
    /// The slot of the key that the elements came from.
    pub(crate) fn slot(self) -> u16 {
        self.slot % SLOTS
    }
}

/// The answer to a pop that has noted a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Delivered {
    /// The reply to the command, in the Redis protocol.
    pub reply: Bytes,
    /// For [`Op::Settle`](crate::Op::Settle).
    pub receipt: Receipt,
}

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Settlement {
    /// The client's machine has received the elements, so the store forgets them.
    Confirm,
    /// The client may not have received the elements, so they return to their key.
    HandBack,
    /// The delivery does not end yet, and its ten seconds begin anew. Logs have this from level 3 on.
    #[doc(hidden)]
    Prolong,
}

impl Settlement {
    /// Whether only the logs of level 3 and above can hold it.
    #[doc(hidden)]
    pub fn needs_level_three(self) -> bool {
        !matches!(self, Self::Confirm | Self::HandBack)
    }
}
