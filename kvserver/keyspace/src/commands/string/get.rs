//! The commands that return a whole string, and those that delete a string depending on its value.

use std::mem;

use crate::commands::generic::expire::remove_expiry;
use crate::commands::prelude::*;
use crate::commands::time::TimeForm;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "get",
        summary: "Returns the value of a key",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Value,
        // `GET` has a typed operation for speed. With pipelining, it is 1.19 times as fast as sending the raw arguments
        // (docs/internals/speed.md).
        to_operation: Some(get_as_operation),
        handler: get,
        ..DEFAULTS
    },
    DataCommand {
        name: "mget",
        summary: "Returns several values",
        since: "1.0.0",
        group: Group::String,
        arity: AtLeast(2),
        flags: &[ReadOnly, Fast],
        keys: Keys::ALL,
        key_flags: &[Ro, Access],
        reply_size: ReplySize::ValuePerKey,
        handler: mget,
        ..DEFAULTS
    },
    DataCommand {
        name: "getdel",
        summary: "Deletes a key and returns its value",
        since: "6.2.0",
        group: Group::String,
        arity: Exactly(2),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Value,
        handler: getdel,
        ..DEFAULTS
    },
    DataCommand {
        name: "getex",
        summary: "Returns a value and changes its expiry",
        since: "6.2.0",
        group: Group::String,
        arity: AtLeast(2),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Value,
        handler: getex,
        ..DEFAULTS
    },
    DataCommand {
        name: "delex",
        summary: "Deletes a key if its value is, or is not, the one given",
        since: "8.4.0",
        group: Group::String,
        arity: AtLeast(2),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Delete],
        handler: delex,
        ..DEFAULTS
    },
    DataCommand {
        name: "delifeq",
        summary: "Deletes a key if its value is the one given",
        since: "9.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Delete],
        handler: delifeq,
        ..DEFAULTS
    },
];

/// `GET key`
fn get(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(read(&mut context.data, key)?.into())
}

fn get_as_operation(arguments: &mut [Bytes]) -> CommandResult<Option<Op>> {
    Ok(Some(Op::Get { key: mem::take(&mut arguments[1]) }))
}

/// The value of `key`.
pub(crate) fn read(data: &mut Database<'_>, key: &[u8]) -> Result<Option<Bytes>, OpError> {
    data.budget.charge_operation()?;
    data.get_for_reply(key)
}

/// `MGET key [key …]`
fn mget(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let values = read_many(&mut context.data, args.rest())?;
    Ok(Reply::Array(values.into_iter().map(Reply::from).collect()))
}

/// The strings at `keys`, in their order. A key of another type counts as missing.
pub(crate) fn read_many(
    data: &mut Database<'_>,
    keys: &[impl AsRef<[u8]>],
) -> Result<Vec<Option<Bytes>>, OpError> {
    data.budget.charge_operation()?;
    let read = |key: &[u8]| match data.get_for_reply(key) {
        Err(OpError::WrongType) => data.budget.charge_reply(0).map(|()| None),
        value => value,
    };
    keys.iter().map(|key| read(key.as_ref())).collect()
}

/// `GETDEL key`
fn getdel(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    Ok(read_and_delete(&mut context.data, key)?.into())
}

/// Deletes `key`, and returns the value that it had.
pub(crate) fn read_and_delete(
    data: &mut Database<'_>,
    key: &[u8],
) -> Result<Option<Bytes>, OpError> {
    // Read first: if the value exceeds the reply limit, the key must not be deleted.
    let value = read(data, key)?;
    data.delete(key);
    Ok(value)
}

/// `GETEX key [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | PERSIST]`
fn getex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let mut persists = false;
    let mut new_time = None;
    match args.take_keyword().as_deref() {
        None => {}
        Some(b"PERSIST") => persists = true,
        Some(option) => {
            let form = TimeForm::from_option(option).ok_or(CommandError::Syntax)?;
            new_time = Some((form, args.take()?));
        }
    }
    args.finish()?;

    // As in Redis, the time is only checked if the key exists.
    let Some(value) = context.data.get_for_reply(key)? else { return Ok(Reply::Null) };
    if let Some((form, time)) = new_time {
        let expiry = form.parse_positive(time, args.command())?;
        if context.data.set(key, &value, expiry)? {
            context.data.notify(EventClass::Generic, "expire", key);
        }
    } else if persists {
        remove_expiry(&mut context.data, key)?;
    }
    Ok(Reply::bulk(value))
}

/// `DELEX key [IFEQ value | IFNE value]`
fn delex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let condition = parse_delete_condition(args)?;
    Ok(Reply::integer(delete_if(&mut context.data, key, &condition)?))
}

/// Reads the arguments of `DELEX` that follow the key.
pub(crate) fn parse_delete_condition(mut args: Args<'_>) -> CommandResult<Condition<&Bytes>> {
    let condition = match args.take_keyword().as_deref() {
        None => Condition::Always,
        Some(b"IFEQ") => Condition::Equals(args.take()?),
        Some(b"IFNE") => Condition::Differs(args.take()?),
        Some(_) => return Err(CommandError::Syntax),
    };
    args.finish()?;
    Ok(condition)
}

/// `DELIFEQ key value`
fn delifeq(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let condition = Condition::Equals(args.take()?);
    Ok(Reply::integer(delete_if(&mut context.data, key, &condition)?))
}

/// Deletes `key` if it exists and its value meets `condition`. Returns whether it did.
pub(crate) fn delete_if(
    data: &mut Database<'_>,
    key: &[u8],
    condition: &Condition<impl AsRef<[u8]>>,
) -> Result<bool, OpError> {
    data.budget.charge_operation()?;
    Ok(data.meets(key, condition)? && data.delete(key))
}
