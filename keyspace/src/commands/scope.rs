//! Where an operation is to be executed in a store of several groups. The rules are those of Redis Cluster: database 0
//! only, and the keys of a command in one slot.

use crate::bytes::Bytes;
use crate::commands::call::Run;
use crate::commands::spec::Spec;
use crate::key::key_slot;
use crate::operation::OpError;

/// Which groups an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any one.
    Any,
    /// The owner of this slot.
    Slot(u16),
    /// Each group, for its keys.
    AllKeys,
    /// Each group, for its scripts.
    AllScripts,
}

impl Scope {
    /// The scope of two operations that are one atomic step.
    pub fn with(self, other: Self) -> Result<Self, OpError> {
        match (self, other) {
            (Self::Any, both @ (Self::Any | Self::Slot(_))) | (both @ Self::Slot(_), Self::Any) => {
                Ok(both)
            }
            (Self::Slot(a), Self::Slot(b)) if a == b => Ok(self),
            _ => Err(OpError::CrossSlot),
        }
    }

    pub fn of_keys(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Self, OpError> {
        keys.into_iter()
            .try_fold(Self::Any, |all, key| all.with(Self::Slot(key_slot(key.as_ref()))))
    }

    pub fn of_command(db: u8, spec: &Spec<Run>, words: &[Bytes]) -> Result<Self, OpError> {
        let names_database = || words.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"DB"));
        match spec.name {
            _ if db != 0 => Err(OpError::NeedsOneGroup),
            "move" | "swapdb" => Err(OpError::NeedsOneGroup),
            "copy" if names_database() => Err(OpError::NeedsOneGroup),
            "dbsize" | "flushall" | "flushdb" | "keys" | "randomkey" | "scan" => Ok(Self::AllKeys),
            name if name.starts_with("script|") => Ok(Self::AllScripts),
            _ => Self::of_keys(spec.keys_in(words)),
        }
    }
}
