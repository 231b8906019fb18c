//! Refuses the commands that add to the data while it is larger than the setting `maxmemory`.
//!
//! As in Redis, the size is checked before a command or a transaction, and never within one. So a
//! transaction is refused or executed as a whole, and the last one may take the data beyond the limit.

use crate::bytes::Bytes;
use crate::commands::{Context, Group, scripting};
use crate::operation::Op;

/// Whether `unit`, a command or a transaction, is refused. Notes for its scripts how full the store is.
pub(super) fn refuses<B: AsRef<[u8]>>(context: &mut Context<'_>, unit: &[Op<B>]) -> bool {
    context.is_over_maxmemory = context.data.is_over_maxmemory();
    context.is_over_maxmemory && unit.iter().any(|op| may_grow(context, op))
}

fn may_grow<B: AsRef<[u8]>>(context: &Context<'_>, op: &Op<B>) -> bool {
    match op {
        Op::Put { .. }
        | Op::Set { .. }
        | Op::SetExpiring { .. }
        | Op::Append { .. }
        | Op::IncrBy { .. }
        | Op::MSet { .. }
        | Op::MSetNx { .. } => true,
        _ => op.words().is_some_and(|words| command_may_grow(context, words)),
    }
}

fn command_may_grow(context: &Context<'_>, words: &[impl AsRef<[u8]>]) -> bool {
    let entry = context.data.entry;
    let first_two: Vec<Bytes> =
        words.iter().take(2).map(|word| Bytes::in_entry(word.as_ref(), entry)).collect();
    let Ok(command) = context.commands.resolve_at(context.data.level(), &first_two) else {
        return false;
    };
    if !command.accepts(words.len()) {
        return false;
    }

    match command.group {
        Group::Scripting => scripting::declares_growth(&context.data, command, &first_two[1]),
        _ => command.needs_room_at(context.data.level(), words),
    }
}
