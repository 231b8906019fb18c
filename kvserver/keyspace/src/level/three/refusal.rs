//! Refuses the commands that add to the data while the store is full.
//!
//! As in Redis, the size is checked before a command or a transaction, and never within one. So a
//! transaction is refused or executed as a whole, and the last one may take the data beyond the limit.

use super::bookkeeping::{advances_job, may_add_to};
use super::reserve::{Full, Reserve};
use crate::commands::{Context, Group, scripting};
use crate::operation::{Op, OpError};

/// Returns the error for `unit`, a command or a transaction, if a full store refuses it. It also records in `context`
/// whether the store is full, so that the commands that a script calls can be checked too.
pub(crate) fn refusal<B: AsRef<[u8]>>(
    context: &mut Context<'_>,
    unit: &[Op<B>],
) -> Option<OpError> {
    context.full = context.data.writable().and_then(Full::of);
    let full = context.full?;
    if full.reserve != Reserve::Absent && unit.iter().filter_map(Op::words).any(advances_job) {
        context.full = None;
        return None;
    }

    // A Rust client of an earlier release knows only `OutOfMemory`.
    let error = if context.is_from_front_end { full.error } else { OpError::OutOfMemory };
    unit.iter().any(|op| lacks_room(context, op, full)).then_some(error)
}

fn lacks_room<B: AsRef<[u8]>>(context: &Context<'_>, op: &Op<B>, full: Full) -> bool {
    match op {
        Op::Put { key, .. }
        | Op::Set { key, .. }
        | Op::SetExpiring { key, .. }
        | Op::Append { key, .. }
        | Op::IncrBy { key, .. } => !may_add_to(full.reserve, key.as_ref()),
        Op::MSet { .. } | Op::MSetNx { .. } => true,
        _ => context.command_of(op).is_some_and(|(command, arguments)| match command.group {
            Group::Scripting => scripting::declares_growth(&context.data, command, &arguments[1]),
            _ => full.refuses(context.data.level(), command, &arguments),
        }),
    }
}
