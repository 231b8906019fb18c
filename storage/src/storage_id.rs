//! The storage id, which uniquely identifies a data directory.
//!
//! Raft is safe only if a peer remembers its votes and the entries that it has acknowledged. A node
//! id cannot show that, because a node keeps it when its directory is wiped. The layer above
//! therefore records each voter's storage id in the configuration, sends the sender's id with every
//! Raft message, and does not count votes or acknowledgements from any other directory. This crate
//! only generates and stores the id.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A random id that a data directory gets when it is created.
///
/// A directory that is created again at the same path has another id. The other nodes can therefore
/// detect that the node has lost its log and its votes.
///
/// Directories of Oarlock 0.1 had no id, and get an even one when they are opened. All other ids
/// are odd. The default, 0, means that the storage has no id.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct StorageId(pub u64);

impl StorageId {
    /// A random id for a new directory.
    pub fn of_new() -> Self {
        Self(fastrand::u64(..) | 1)
    }

    /// A random id for a directory of Oarlock 0.1 that already holds data.
    pub fn of_former() -> Self {
        Self(fastrand::u64(2..) & !1)
    }

    /// The next id for a directory that has lost entries or votes which it had acknowledged.
    #[must_use]
    pub fn renewed(self) -> Self {
        // One step of a linear congruential generator, made odd.
        Self(self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x632b_e59b_d9b4_e019) | 1)
    }

    /// Whether this is the id of a directory of Oarlock 0.1, or no id at all.
    pub fn is_former(self) -> bool {
        self.0.is_multiple_of(2)
    }
}

/// Formats as 16 hexadecimal digits.
impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
