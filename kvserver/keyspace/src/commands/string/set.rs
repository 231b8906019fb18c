//! The commands that replace a whole string.

use std::mem;

use crate::commands::elements::parse_short_count;
use crate::commands::prelude::*;
use crate::commands::time::TimeForm;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "set",
        summary: "Sets a value, perhaps on a condition",
        since: "1.0.0",
        group: Group::String,
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update, VariableFlags],
        reply_size: ReplySize::ValueWithOption("GET"),
        // A plain `SET` has a typed operation for speed. With pipelining, it is 1.18 times as fast as sending the raw
        // arguments (docs/internals/speed.md).
        to_operation: Some(set_as_operation),
        handler: set,
        ..DEFAULTS
    },
    DataCommand {
        name: "setnx",
        summary: "Sets a value if there is none",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Ow, Insert],
        handler: setnx,
        ..DEFAULTS
    },
    DataCommand {
        name: "setex",
        summary: "Sets a value for some seconds",
        since: "2.0.0",
        group: Group::String,
        arity: Exactly(4),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Ow, Update],
        handler: setex,
        ..DEFAULTS
    },
    DataCommand {
        name: "psetex",
        summary: "Sets a value for some milliseconds",
        since: "2.6.0",
        group: Group::String,
        arity: Exactly(4),
        flags: &[Write, DenyOom],
        keys: Keys::FIRST,
        key_flags: &[Ow, Update],
        handler: psetex,
        ..DEFAULTS
    },
    DataCommand {
        name: "getset",
        summary: "Sets a value and returns the previous one",
        since: "1.0.0",
        group: Group::String,
        arity: Exactly(3),
        flags: &[Write, DenyOom, Fast],
        keys: Keys::FIRST,
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Value,
        handler: getset,
        ..DEFAULTS
    },
    DataCommand {
        name: "mset",
        summary: "Sets several values as one",
        since: "1.0.1",
        group: Group::String,
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::PAIRS,
        key_flags: &[Ow, Update],
        handler: mset,
        ..DEFAULTS
    },
    DataCommand {
        name: "msetnx",
        summary: "Sets several values as one, if none of the keys exists",
        since: "1.0.1",
        group: Group::String,
        arity: AtLeast(3),
        flags: &[Write, DenyOom],
        keys: Keys::PAIRS,
        key_flags: &[Ow, Insert],
        handler: msetnx,
        ..DEFAULTS
    },
    DataCommand {
        name: "msetex",
        summary: "Sets several values as one, with an expiry and perhaps on a condition",
        since: "8.4.0",
        arity: AtLeast(4),
        level: Level::THREE,
        group: Group::String,
        flags: &[Write, DenyOom, MovableKeys],
        keys: Keys::CountedPairs,
        key_flags: &[Ow, Update],
        handler: msetex,
        ..DEFAULTS
    },
];

/// The options of `SET`.
pub(crate) struct SetOptions<'a, B> {
    /// The key is set only if its value meets this condition.
    pub(crate) condition: &'a Condition<B>,
    pub(crate) expiry: Expiry,
    /// Whether the client wants the value that the key had before.
    pub(crate) returns_previous: bool,
}

impl SetOptions<'static, &'static [u8]> {
    /// The options of a plain `SET key value`.
    pub(crate) const NONE: Self =
        Self { condition: &Condition::Always, expiry: Expiry::Never, returns_previous: false };
}

/// What [`write`] did.
pub(crate) struct Written {
    /// Whether the condition held, so that the key was set.
    pub(crate) is_set: bool,
    /// The value that the key had before, if the client asked for it.
    pub(crate) previous: Option<Bytes>,
}

/// `SET key value [NX | XX | IFEQ value | IFNE value] [GET] [EX | PX | EXAT | PXAT time | KEEPTTL]`
fn set(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let value = args.take()?;
    let ParsedOptions { condition, expiry, returns_previous } = parse_options(args)?;

    let options = SetOptions { condition: &condition, expiry, returns_previous };
    let written = write(&mut context.data, key, value, &options)?;
    Ok(if written.is_set && !returns_previous { Reply::ok() } else { written.previous.into() })
}

/// The [`SetOptions`] as they are read from a command's arguments.
pub(crate) struct ParsedOptions<'a> {
    pub(crate) condition: Condition<&'a Bytes>,
    pub(crate) expiry: Expiry,
    pub(crate) returns_previous: bool,
}

/// Reads the arguments of `SET` that follow the value.
pub(crate) fn parse_options(mut args: Args<'_>) -> CommandResult<ParsedOptions<'_>> {
    // An option may be repeated, but may not contradict an earlier one.
    let mut condition = Condition::Always;
    let mut require = |wanted| {
        let earlier = mem::replace(&mut condition, wanted);
        let agrees = earlier == Condition::Always || earlier == condition;
        if agrees { Ok(()) } else { Err(CommandError::Syntax) }
    };
    let mut returns_previous = false;
    let mut keeps_expiry = false;
    let mut time: Option<(TimeForm, &Bytes)> = None;
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"NX" => require(Condition::Absent)?,
            b"XX" => require(Condition::Present)?,
            b"IFEQ" => require(Condition::Equals(args.take()?))?,
            b"IFNE" => require(Condition::Differs(args.take()?))?,
            b"GET" => returns_previous = true,
            b"KEEPTTL" => keeps_expiry = true,
            option => {
                let form = TimeForm::from_option(option).ok_or(CommandError::Syntax)?;
                if time.is_some_and(|(earlier_form, _)| earlier_form != form) {
                    return Err(CommandError::Syntax);
                }
                time = Some((form, args.take()?));
            }
        }
    }
    let expiry = match time {
        Some(_) if keeps_expiry => return Err(CommandError::Syntax),
        Some((form, time)) => form.parse_positive(time, args.command())?,
        None if keeps_expiry => Expiry::Keep,
        None => Expiry::Never,
    };
    Ok(ParsedOptions { condition, expiry, returns_previous })
}

fn set_as_operation(arguments: &mut [Bytes]) -> CommandResult<Option<Op>> {
    let [_, key, value] = arguments else { return Ok(None) };
    Ok(Some(Op::Put { key: mem::take(key), value: mem::take(value) }))
}

/// Sets `key` to `value`, as `SET` does with these options.
pub(crate) fn write(
    data: &mut Database<'_>,
    key: &[u8],
    value: &[u8],
    options: &SetOptions<'_, impl AsRef<[u8]>>,
) -> Result<Written, OpError> {
    data.budget.charge_operation()?;
    let previous = if options.returns_previous { data.get_for_reply(key)? } else { None };

    let is_set = data.meets(key, options.condition)?;
    if is_set {
        set_and_notify(data, key, value, options.expiry)?;
    }
    Ok(Written { is_set, previous })
}

fn set_and_notify(
    data: &mut Database<'_>,
    key: &[u8],
    value: &[u8],
    expiry: Expiry,
) -> Result<(), OpError> {
    if data.set(key, value, expiry)? {
        data.notify(EventClass::STRING, "set", key);
        if !matches!(expiry, Expiry::Never | Expiry::Keep) {
            data.notify(EventClass::Generic, "expire", key);
        }
    }
    Ok(())
}

/// `SETNX key value`
fn setnx(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let value = args.take()?;
    let options = SetOptions { condition: &Condition::Absent, ..SetOptions::NONE };
    Ok(Reply::integer(write(&mut context.data, key, value, &options)?.is_set))
}

/// `SETEX key seconds value`
fn setex(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_with_time_to_live(context, args, TimeForm::Seconds)
}

/// `PSETEX key milliseconds value`
fn psetex(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    set_with_time_to_live(context, args, TimeForm::Millis)
}

fn set_with_time_to_live(
    context: &mut Context<'_>,
    mut args: Args<'_>,
    form: TimeForm,
) -> CommandResult {
    let key = args.take()?;
    let expiry = form.parse_positive(args.take()?, args.command())?;
    let value = args.take()?;

    write(&mut context.data, key, value, &SetOptions { expiry, ..SetOptions::NONE })?;
    Ok(Reply::ok())
}

/// `GETSET key value`
fn getset(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let value = args.take()?;
    let options = SetOptions { returns_previous: true, ..SetOptions::NONE };
    Ok(write(&mut context.data, key, value, &options)?.previous.into())
}

/// `MSET key value [key value …]`
fn mset(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let pairs = args.pairs()?.iter().map(|[key, value]| (&**key, &**value));
    write_many(&mut context.data, pairs)?;
    Ok(Reply::ok())
}

/// `MSETNX key value [key value …]`
fn msetnx(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let pairs = args.pairs()?.iter().map(|[key, value]| (&**key, &**value));
    Ok(Reply::integer(write_many_if_absent(&mut context.data, pairs)?))
}

/// `MSETEX key-count key value [key value …] [NX | XX] [EX | PX | EXAT | PXAT time | KEEPTTL]`
fn msetex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let count = parse_short_count(args.take()?, "invalid numkeys value")?;
    let words = args.take_many(count.saturating_mul(2));
    let (pairs, _) =
        words.map_err(|_| CommandError::new("wrong number of key-value pairs"))?.as_chunks();
    let ParsedOptions { condition, expiry, returns_previous } = parse_options(args)?;
    if returns_previous || matches!(condition, Condition::Equals(_) | Condition::Differs(_)) {
        return Err(CommandError::Syntax);
    }

    let data = &mut context.data;
    for [key, value] in pairs {
        data.budget.check_lengths(key, value.len())?;
        if !data.meets(key, &condition)? {
            return Ok(Reply::Integer(0));
        }
    }
    pairs.iter().try_for_each(|[key, value]| set_and_notify(data, key, value, expiry))?;
    Ok(Reply::Integer(1))
}

/// Sets each key to its value.
pub(crate) fn write_many<'a>(
    data: &mut Database<'_>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
) -> Result<(), OpError> {
    data.budget.charge_operation()?;
    put_all_or_none(data, pairs)
}

/// Sets each key to its value, unless one of the keys exists. Returns whether it did.
pub(crate) fn write_many_if_absent<'a>(
    data: &mut Database<'_>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
) -> Result<bool, OpError> {
    data.budget.charge_operation()?;
    if pairs.clone().any(|(key, _)| data.exists(key)) {
        return Ok(false);
    }
    put_all_or_none(data, pairs)?;
    Ok(true)
}

/// Checks all lengths before the first write, so that a failed command changes nothing.
fn put_all_or_none<'a>(
    data: &mut Database<'_>,
    pairs: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
) -> Result<(), OpError> {
    pairs.clone().try_for_each(|(key, value)| data.budget.check_lengths(key, value.len()))?;
    for (key, value) in pairs {
        data.put(key, value, None)?;
        data.notify(EventClass::STRING, "set", key);
    }
    Ok(())
}
