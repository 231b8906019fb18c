//! The storage id, which uniquely identifies a data directory.
//!
//! Raft is safe only if a peer remembers its votes and the entries that it has acknowledged. The
//! node id does not show whether it does, because a node keeps that id when its directory is wiped.
//!
//! The Raft layer therefore records each voter's storage id in the cluster configuration, and sends
//! the sender's storage id with every message. It does not count votes or acknowledgements whose
//! storage id differs from the recorded one. This crate only generates and stores the id.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A random id that a data directory gets when it is created.
///
/// A directory that is created again at the same path has another id. The other nodes can therefore
/// detect that the node has lost its log and its votes.
///
/// A directory that has data but no id gets an even one when it is opened. All other ids are odd.
/// The default, 0, means that the storage has no id.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct StorageId(pub u64);

impl StorageId {
    /// A random id for a new directory.
    pub fn of_new() -> Self {
        Self(fastrand::u64(..) | 1)
    }

    /// A random id for a directory that has data but no id.
    pub fn of_former() -> Self {
        Self(fastrand::u64(2..) & !1)
    }

    /// Derives a replacement for this id. It is used when a directory has lost entries or votes
    /// that its node had acknowledged, and must therefore count as a different directory.
    #[must_use]
    pub fn renewed(self) -> Self {
        // One step of a linear congruential generator, made odd.
        Self(self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x632b_e59b_d9b4_e019) | 1)
    }

    /// Whether the directory had data before it got this id, or has no id at all.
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
