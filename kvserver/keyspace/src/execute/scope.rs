//! The keys that an operation names, and the groups that it needs in a store of several groups.

use crate::commands::generic::scan::CURSORS_PER_SLOT;
use crate::commands::{DATA_COMMANDS, Merge, Routing, Scope};
use crate::key::SLOTS;
use crate::operation::{Op, OpError};

/// The keys that an operation names. An operation on a whole database names none.
pub fn keys_of(op: &Op) -> Vec<&[u8]> {
    match op {
        Op::Command { words, .. } | Op::Restricted { words, .. } => {
            match DATA_COMMANDS.resolve(words) {
                Ok(command) => command.keys_in(words).map(AsRef::as_ref).collect(),
                Err(_) => Vec::new(),
            }
        }
        Op::Get { key }
        | Op::StrLen { key }
        | Op::Put { key, .. }
        | Op::Set { key, .. }
        | Op::Append { key, .. }
        | Op::IncrBy { key, .. }
        | Op::GetDel { key }
        | Op::DelIf { key, .. }
        | Op::SetExpiring { key, .. }
        | Op::Expire { key, .. }
        | Op::TimeToLive { key }
        | Op::Watch { key, .. } => vec![key],
        Op::MGet { keys } | Op::Exists { keys } | Op::Del { keys } => {
            keys.iter().map(AsRef::as_ref).collect()
        }
        Op::MSet { pairs } | Op::MSetNx { pairs } => pairs.iter().map(|(key, _)| &**key).collect(),
        Op::IfUnchanged { watched, .. } => watched.iter().map(|watched| &*watched.key).collect(),
        Op::DbSize
        | Op::Scan { .. }
        | Op::ScanKind { .. }
        | Op::Keys { .. }
        | Op::Index
        | Op::Timestamp(_)
        | Op::Batch(_)
        | Op::Callers(_)
        | Op::Denied(_)
        | Op::UpdateLease { .. }
        | Op::RaiseLevel { .. }
        | Op::Sharded { .. } => Vec::new(),
    }
}

/// The groups that `op` needs in a store of several groups, or why none can execute it.
pub fn scope_of(op: &Op) -> Result<Scope, OpError> {
    match op {
        Op::Command { db, words, .. } | Op::Restricted { db, words, .. } => {
            match DATA_COMMANDS.resolve(words) {
                Ok(command) if command.routing == Routing::AllKeysAsOperation => {
                    Err(OpError::NeedsOneGroup)
                }
                Ok(command) => command.scope(*db, words),
                // Any group can reply that the command is unknown.
                Err(_) => Ok(Scope::Any),
            }
        }
        Op::DbSize | Op::Keys { .. } => Ok(Scope::AllKeys),
        Op::Scan { cursor, .. } | Op::ScanKind { cursor, .. } => {
            let slot = (cursor / CURSORS_PER_SLOT).min(u64::from(SLOTS - 1));
            Ok(Scope::Slot(slot as u16))
        }
        Op::Watch { db: 1.., .. } | Op::Sharded { .. } => Err(OpError::NeedsOneGroup),
        Op::UpdateLease { receipt, .. } => Ok(Scope::Slot(receipt.slot())),
        Op::RaiseLevel { .. } => Err(OpError::LeaderOnly),
        Op::Get { key } | Op::Put { key, .. } => Scope::from_keys([&**key]),
        _ => Scope::from_keys(keys_of(op)),
    }
}

/// The rule for merging the results of `op` from all groups into one.
pub fn merge_rule_of(op: &Op) -> Merge {
    let Op::Command { words, .. } = op else { return Merge::First };
    match DATA_COMMANDS.resolve(words).map(|command| command.routing) {
        Ok(Routing::AllKeys(merge) | Routing::AllScripts(merge)) => merge,
        _ => Merge::First,
    }
}
