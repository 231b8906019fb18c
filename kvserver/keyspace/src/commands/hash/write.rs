//! The commands that change a hash.

use std::fmt::NumBuffer;

use rustc_apfloat::Float;

use super::value::{HASH, Hash};
use crate::commands::prelude::*;
use crate::commands::string::float;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "hset",
        summary: "Sets fields of a hash, and counts the new ones",
        since: "2.0.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Update],
        handler: hset,
        ..HASH
    },
    DataCommand {
        name: "hmset",
        summary: "Sets fields of a hash",
        since: "2.0.0",
        arity: AtLeast(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Update],
        handler: hmset,
        ..HASH
    },
    DataCommand {
        name: "hsetnx",
        summary: "Sets a field that a hash does not have",
        since: "2.0.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: hsetnx,
        ..HASH
    },
    DataCommand {
        name: "hdel",
        summary: "Removes fields from a hash",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        handler: hdel,
        ..HASH
    },
    DataCommand {
        name: "hincrby",
        summary: "Adds to the integer in a field of a hash",
        since: "2.0.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Access, Update],
        handler: hincrby,
        ..HASH
    },
    DataCommand {
        name: "hincrbyfloat",
        summary: "Adds to a number with a fraction in a field of a hash",
        since: "2.6.0",
        arity: Exactly(4),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Elements,
        handler: hincrbyfloat,
        ..HASH
    },
];

/// `HSET key field value [field value …]`
fn hset(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(set_fields(&mut context.data, args)?))
}

/// `HMSET key field value [field value …]`
fn hmset(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_fields(&mut context.data, args)?;
    Ok(Reply::ok())
}

/// Returns how many of the fields are new.
fn set_fields(data: &mut Database<'_>, mut args: Args<'_>) -> CommandResult<usize> {
    let key = args.take()?;
    let pairs = args.pairs()?;

    let mut hash = Hash::open_or_new(data, key)?;
    let mut added = 0;
    for [field, value] in pairs {
        added += usize::from(hash.insert(field, value)?);
    }
    data.save(hash.close(), "hset");
    Ok(added)
}

/// `HSETNX key field value`
fn hsetnx(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut hash = Hash::open_or_new(&context.data, args.take()?)?;
    let field = args.take()?;
    if hash.get(field)?.is_some() {
        return Ok(Reply::Integer(0));
    }

    hash.insert(field, args.take()?)?;
    context.data.save(hash.close(), "hset");
    Ok(Reply::Integer(1))
}

/// `HDEL key field [field …]`
fn hdel(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(mut hash) = Hash::open(&context.data, args.take()?)? else {
        return Ok(Reply::Integer(0));
    };
    let mut removed = 0;
    for field in args.rest() {
        removed += usize::from(hash.remove(field)?);
    }

    if removed > 0 {
        context.data.save(hash.close(), "hdel");
    }
    Ok(Reply::integer(removed))
}

/// `HINCRBY key field increment`
fn hincrby(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let field = args.take()?;
    let increment = args.take_integer()?;

    let mut hash = Hash::open_or_new(&context.data, key)?;
    let number = hash.get(field)?.map_or(Some(0), parse_integer);
    let number = number.ok_or_else(|| CommandError::new("hash value is not an integer"))?;
    let sum = number.checked_add(increment).ok_or(OpError::Overflow)?;

    hash.update(field, sum.format_into(&mut NumBuffer::new()).as_bytes())?;
    context.data.save(hash.close(), "hincrby");
    Ok(Reply::Integer(sum))
}

/// `HINCRBYFLOAT key field increment`
fn hincrbyfloat(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let key = args.take()?;
    let field = args.take()?;
    let increment_text = args.take()?;

    // An invalid increment must be reported before a key of the wrong type. So the increment is charged to the budget
    // and parsed here, separately from the stored number.
    float::charge_addition(data, [&[], increment_text])?;
    let increment = float::parse(increment_text);
    let increment = increment.ok_or_else(|| CommandError::new("value is not a valid float"))?;
    if !increment.is_finite() {
        return Err(CommandError::new("value is NaN or Infinity"));
    }

    let mut hash = Hash::open_or_new(data, key)?;
    let number_text = hash.get(field)?.unwrap_or(b"0");
    float::charge_addition(data, [number_text, &[]])?;
    let number = float::parse(number_text);
    let number = number.ok_or_else(|| CommandError::new("hash value is not a float"))?;

    let sum = float::add(number, increment)?;
    let reply = data.bulk(sum.as_bytes())?;
    hash.update(field, sum.as_bytes())?;
    data.save(hash.close(), "hincrbyfloat");
    Ok(reply)
}
