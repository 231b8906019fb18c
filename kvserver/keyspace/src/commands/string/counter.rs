//! The commands that increment or decrement a string that holds a decimal integer.

use std::fmt::NumBuffer;

use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "incr",
        summary: "Adds one to a number",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(2),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        handler: incr,
        ..DEFAULTS
    },
    DataCommand {
        name: "decr",
        summary: "Subtracts one from a number",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(2),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        handler: decr,
        ..DEFAULTS
    },
    DataCommand {
        name: "incrby",
        summary: "Adds to a number",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        handler: incrby,
        ..DEFAULTS
    },
    DataCommand {
        name: "decrby",
        summary: "Subtracts from a number",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        handler: decrby,
        ..DEFAULTS
    },
];

/// `INCR key`
fn incr(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::Integer(add(&mut context.data, key, 1)?))
}

/// `DECR key`
fn decr(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(Reply::Integer(add(&mut context.data, key, -1)?))
}

/// `INCRBY key increment`
fn incrby(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let increment = args.take_integer()?;
    Ok(Reply::Integer(add(&mut context.data, key, increment)?))
}

/// `DECRBY key decrement`
fn decrby(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let increment = negated(args.take_integer()?)?;
    Ok(Reply::Integer(add(&mut context.data, key, increment)?))
}

/// The increment that subtracts `decrement`.
pub(crate) fn negated(decrement: i64) -> CommandResult<i64> {
    decrement.checked_neg().ok_or_else(|| CommandError::new("decrement would overflow"))
}

/// Adds to the number in `key`, and returns the sum. A missing key counts as 0, and an existing one
/// keeps its expiry.
pub(crate) fn add(data: &mut Database<'_>, key: &[u8], increment: i64) -> Result<i64, OpError> {
    data.budget.charge_operation()?;
    let (number, deadline) = match data.string(key)? {
        Some(value) => (parse_integer(value.bytes).ok_or(OpError::NotAnInteger)?, value.deadline),
        None => (0, None),
    };

    let sum = number.checked_add(increment).ok_or(OpError::Overflow)?;
    data.put(key, sum.format_into(&mut NumBuffer::new()).as_bytes(), deadline)?;
    data.notify(EventClass::STRING, "incrby", key);
    Ok(sum)
}
