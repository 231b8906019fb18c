//! The commands on the length of a string, and on a range of its bytes.

use std::ops::Range;

use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "strlen",
        summary: "Returns the length of a value",
        since: "2.2.0",
        group: Group::String,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro],
        handler: strlen,
        ..DEFAULTS
    },
    DataCommand {
        name: "append",
        summary: "Adds to the end of a value, or sets it",
        since: "2.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Insert],
        handler: append,
        ..DEFAULTS
    },
    DataCommand {
        name: "getrange",
        summary: "Returns a part of a value",
        since: "2.4.0",
        group: Group::String,
        arity: Exactly(4),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Value,
        handler: getrange,
        ..DEFAULTS
    },
    DataCommand {
        name: "substr",
        summary: "Returns a part of a value",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(4),
        flags: &[ReadOnly],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Value,
        handler: getrange,
        ..DEFAULTS
    },
    DataCommand {
        name: "setrange",
        summary: "Writes over a part of a value",
        since: "2.2.0",
        group: Group::String,
        arity: Exactly(4),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Rw, Update],
        // The reply is only a number, but the size is overstated on purpose. One `SETRANGE` can create a value of the
        // maximum size. A large reply size makes the front end put only a few such commands into one request, so they
        // do not exhaust the request's work budget.
        reply_size: ReplySize::Value,
        handler: setrange,
        ..DEFAULTS
    },
];

/// `STRLEN key`
fn strlen(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::integer(length(&mut context.data, key)?))
}

/// The length of the value of `key`; 0 for a missing key.
pub(crate) fn length(data: &mut Database<'_>, key: &[u8]) -> Result<usize, OpError> {
    data.budget.charge_operation()?;
    Ok(data.get_or_empty(key)?.len())
}

/// `APPEND key value`
fn append(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let suffix = args.take()?;
    Ok(Reply::integer(extend(&mut context.data, key, suffix)?))
}

/// Appends `suffix` to the value of `key`, and returns the new length.
pub(crate) fn extend(data: &mut Database<'_>, key: &[u8], suffix: &[u8]) -> Result<usize, OpError> {
    data.budget.charge_operation()?;
    let len = data.append(key, suffix)?;
    data.notify(EventClass::STRING, "append", key);
    Ok(len)
}

/// `GETRANGE key first last`
fn getrange(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let first = args.take_integer()?;
    let last = args.take_integer()?;

    let value = context.data.get_or_empty(key)?;
    let len = if is_reversed(first, last) { 0 } else { value.len() };
    Ok(context.data.bulk(&value[clamp_range(first, last, len)])?)
}

/// `SETRANGE key offset bytes`
fn setrange(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let Ok(offset) = usize::try_from(args.take_integer()?) else {
        return Err(CommandError::new("offset is out of range"));
    };
    let patch = args.take()?;

    // An empty patch creates no key, and pads no value.
    if !patch.is_empty() {
        let end = offset.saturating_add(patch.len());
        context.data.edit(key, end, |value| value[offset..end].copy_from_slice(patch))?;
        context.data.notify(EventClass::STRING, "setrange", key);
    }
    Ok(Reply::integer(context.data.get_or_empty(key)?.len()))
}

/// The inclusive range from `first` to `last` among `len` items. A negative position counts from the end, and the range
/// is clamped to the items.
pub(crate) fn clamp_range(first: i64, last: i64, len: usize) -> Range<usize> {
    let resolve = |position: i64| {
        let distance = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
        if position < 0 { len.saturating_sub(distance) } else { distance.min(len) }
    };
    let start = resolve(first);
    start..(resolve(last) + 1).clamp(start, len)
}

/// Whether both positions count from the end, and `last` lies before `first`. Redis takes such a
/// range as empty, even if both positions would be clamped to the first item.
pub(crate) fn is_reversed(first: i64, last: i64) -> bool {
    last < first && first < 0
}
