//! The random number of a directory, by which it is told from every other.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A random number that durable state gets when it is made, and keeps. A directory that is made anew in the same place has
/// another one, so the other nodes notice that the node has lost its log and votes.
///
/// Directories of Oarlock 0.1 had none. They get one when they are opened, an even one; all others are odd. The
/// default, 0, stands for state that has no number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct StorageId(pub u64);

impl StorageId {
    /// The number of a directory that is made now.
    pub fn of_new() -> Self {
        Self(fastrand::u64(..) | 1)
    }

    /// The number of a directory that held something before directories had numbers.
    pub fn of_former() -> Self {
        Self(fastrand::u64(2..) & !1)
    }

    /// Another number for the same directory, which has lost entries or votes that other nodes know of.
    #[must_use]
    pub fn renewed(self) -> Self {
        // An odd multiplier and increment lead through all numbers.
        Self(self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x632b_e59b_d9b4_e019) | 1)
    }

    /// Whether the directory held something before directories had numbers, or has none.
    pub fn is_former(self) -> bool {
        self.0.is_multiple_of(2)
    }
}

/// As in logs: 16 hexadecimal digits.
impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
