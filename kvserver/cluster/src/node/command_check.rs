//! Checks that all members of a group can decode a [`ShardCommand`].
//!
//! A leader appends a command only if every release that supports the group's feature level can decode it.
//!
//! If a replica still finds a command in the log that it cannot decode, its reaction depends on the feature level. At
//! levels 1 and 2 it skips the command, because leaders of those levels could append any bytes that a client sent. At a
//! higher level the command must come from a later release, so the replica stops instead of diverging (`check_skipped`
//! in `kvserver/src/machine/sharded.rs`).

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

/// The feature level that a group needs to decode `op`. `Op::Callers` is request metadata, and is normally not in the
/// list of operations. It is checked here because a Rust client can put it there.
fn level_to_read<B>(op: &Op<B>) -> Level {
    let is_late = matches!(op, Op::Callers(_)) || op.is_settlement_above(Level::TWO);
    if is_late { Level::THREE } else { Level::ONE }
}

/// The highest feature level that any operation in an encoded list needs. Deserializing this type decodes and drops the
/// operations one by one, so the list is never held in memory.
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
