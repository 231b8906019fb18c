//! Checks that all members of a group can decode a [`ShardCommand`].
//!
//! A leader does not append a command that it, or another release with the same feature level, could not decode. If the
//! log contains such a command anyway, a replica skips it at levels 1 and 2, whose leaders could append any bytes that
//! a clerk sent. At a higher level the command must come from a later release, so the replica stops instead of
//! diverging (`check_skipped` in `kvserver/src/machine/sharded.rs`).

use std::fmt;

use oarlock_kvserver::{Level, Op};
use oarlock_rpc::codec::{self, CodecError};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::messages::ShardCommand;

/// Fails unless `bytes` decode as a command in this release and in every other one that supports `level`. The
/// operations' keys and values are not copied.
pub(super) fn check_command(bytes: &[u8], level: Level) -> Result<(), CodecError> {
    let needed = match codec::decode_as::<ShardCommand, ShardCommand<NeededLevel>>(bytes)? {
        ShardCommand::Ops { ops: NeededLevel(needed), .. } => needed,
        ShardCommand::Broadcast(op) => level_to_read(&op),
        _ => Level::ONE,
    };
    if needed > level {
        let reason = format!("it has an operation of level {needed}");
        return Err(CodecError::Malformed { type_name: "a command for a group", reason });
    }
    Ok(())
}

/// The feature level that a group needs to decode `op`. Request metadata such as `Op::Callers` appears among the
/// operations only if a clerk put it there.
fn level_to_read<B>(op: &Op<B>) -> Level {
    let is_late = matches!(op, Op::Callers(_)) || op.is_settlement_above(Level::TWO);
    if is_late { Level::THREE } else { Level::ONE }
}

/// The level that a list of operations needs. They are decoded and dropped one by one, so that the list
/// needs no memory.
struct NeededLevel(Level);

impl<'de> Deserialize<'de> for NeededLevel {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Level::ONE))
    }
}

impl<'de> Visitor<'de> for NeededLevel {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some((_, op)) = items.next_element::<(u16, Op<&'de [u8]>)>()? {
            self.0 = self.0.max(level_to_read(&op));
        }
        Ok(self)
    }
}
