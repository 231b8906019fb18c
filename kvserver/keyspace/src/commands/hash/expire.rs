//! The commands that set, remove and report the expiry times of hash fields. `HGETDEL`, `HGETEX` and `HSETEX` are here
//! too, because they take the same `FIELDS` argument.

use super::options::{Lifetime, Options, parse_fields, take_deadline};
use super::read::value_reply;
use super::value::{HASH, Hash};
use crate::commands::generic::expire::Conditions;
use crate::commands::prelude::*;
use crate::commands::time::TimeForm;

const WRITING: DataCommand = DataCommand {
    since: "7.4.0",
    level: Level::THREE,
    arity: AtLeast(5),
    flags: &[Write, Fast],
    key_flags: &[Rw, Update],
    ..HASH
};

const READING: DataCommand =
    DataCommand { flags: &[ReadOnly, Fast], key_flags: &[Ro, Access], ..WRITING };

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "hexpire",
        summary: "Lets fields of a hash expire after some seconds",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, Fast],
        handler: |context, args| set_deadlines(context, args, TimeForm::Seconds),
        ..WRITING
    },
    DataCommand {
        name: "hpexpire",
        summary: "Lets fields of a hash expire after some milliseconds",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, Fast],
        handler: |context, args| set_deadlines(context, args, TimeForm::Millis),
        ..WRITING
    },
    DataCommand {
        name: "hexpireat",
        summary: "Lets fields of a hash expire at a Unix time in seconds",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, Fast],
        handler: |context, args| set_deadlines(context, args, TimeForm::UnixSeconds),
        ..WRITING
    },
    DataCommand {
        name: "hpexpireat",
        summary: "Lets fields of a hash expire at a Unix time in milliseconds",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, Fast],
        handler: |context, args| set_deadlines(context, args, TimeForm::UnixMillis),
        ..WRITING
    },
    DataCommand {
        name: "httl",
        summary: "Tells in how many seconds fields of a hash expire",
        handler: |context, args| report_deadlines(context, args, TimeForm::Seconds),
        ..READING
    },
    DataCommand {
        name: "hpttl",
        summary: "Tells in how many milliseconds fields of a hash expire",
        handler: |context, args| report_deadlines(context, args, TimeForm::Millis),
        ..READING
    },
    DataCommand {
        name: "hexpiretime",
        summary: "Tells when fields of a hash expire, in Unix seconds",
        handler: |context, args| report_deadlines(context, args, TimeForm::UnixSeconds),
        ..READING
    },
    DataCommand {
        name: "hpexpiretime",
        summary: "Tells when fields of a hash expire, in Unix milliseconds",
        handler: |context, args| report_deadlines(context, args, TimeForm::UnixMillis),
        ..READING
    },
    DataCommand {
        name: "hpersist",
        summary: "Makes fields of a hash stay",
        handler: hpersist,
        ..WRITING
    },
    DataCommand {
        name: "hgetex",
        summary: "Returns the values of fields of a hash, and changes their expiry",
        since: "8.0.0",
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Elements,
        handler: hgetex,
        ..WRITING
    },
    DataCommand {
        name: "hgetdel",
        summary: "Removes fields from a hash, and returns their values",
        since: "8.0.0",
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: hgetdel,
        ..WRITING
    },
    DataCommand {
        name: "hsetex",
        summary: "Sets fields of a hash with their expiry",
        since: "8.0.0",
        arity: AtLeast(6),
        flags: &[Write, DenyOom, Fast],
        handler: hsetex,
        ..WRITING
    },
];

/// The result codes for one field.
const NO_SUCH_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const CONDITION_NOT_MET: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

const BAD_COUNT: &str = "Number of fields must be a positive integer";

/// `HEXPIRE key time [NX | XX | GT | LT] FIELDS count field [field …]`, and its variants such as `HPEXPIREAT`. `form`
/// gives the unit of `time`, and whether it is relative or absolute.
fn set_deadlines(context: &mut Context<'_>, mut args: Args<'_>, form: TimeForm) -> CommandResult {
    let data = &mut context.data;
    let mut hash = Hash::open_or_new(data, args.take()?)?;
    let deadline = take_deadline(&mut args, form, data)?;
    let conditions =
        Conditions::parse(&args.rest()[..1]).inspect(|_| _ = args.take()).unwrap_or_default();
    let fields = parse_fields(args, "Parameter `numFields` should be greater than 0")?;

    let success = if data.clock.millis_until(deadline) == 0 { REMOVED } else { CHANGED };
    let outcomes = outcomes_of(data, fields, |field| {
        if hash.get(field)?.is_none() {
            return Ok(NO_SUCH_FIELD);
        }
        if !conditions.allow(data.clock, hash.deadline_of(field)?, Some(deadline)) {
            return Ok(CONDITION_NOT_MET);
        }
        hash.expire(field, deadline).map(|()| success)
    })?;
    if outcomes.contains(&success) {
        let event = event_of(data, deadline);
        data.save(hash.close(), event);
    }
    Ok(integers(outcomes))
}

/// `HTTL key FIELDS count field [field …]`, and its variants such as `HPEXPIRETIME`. `form` selects how the times are
/// reported. As in Redis, seconds are rounded up.
fn report_deadlines(
    context: &mut Context<'_>,
    mut args: Args<'_>,
    form: TimeForm,
) -> CommandResult {
    let data = &context.data;
    let hash = Hash::open_or_new(data, args.take()?)?;
    let millis_left = |deadline: u64| data.clock.millis_until(deadline);
    let time_of = |deadline| match form {
        TimeForm::Seconds => millis_left(deadline).div_ceil(1000),
        TimeForm::Millis => millis_left(deadline),
        TimeForm::UnixSeconds => data.clock.unix_millis_of(deadline).div_ceil(1000),
        TimeForm::UnixMillis => data.clock.unix_millis_of(deadline),
    };

    let outcomes = outcomes_of(data, parse_fields(args, BAD_COUNT)?, |field| {
        if hash.get(field)?.is_none() {
            return Ok(NO_SUCH_FIELD);
        }
        Ok(hash.deadline_of(field)?.map_or(NO_EXPIRY, |deadline| time_of(deadline).cast_signed()))
    })?;
    Ok(integers(outcomes))
}

/// `HPERSIST key FIELDS count field [field …]`
fn hpersist(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let mut hash = Hash::open_or_new(data, args.take()?)?;
    let outcomes = outcomes_of(data, parse_fields(args, BAD_COUNT)?, |field| {
        if hash.get(field)?.is_none() {
            return Ok(NO_SUCH_FIELD);
        }
        Ok(hash.remove_deadline(field)?.map_or(NO_EXPIRY, |_| CHANGED))
    })?;
    if outcomes.contains(&CHANGED) {
        data.save(hash.close(), "hpersist");
    }
    Ok(integers(outcomes))
}

/// `HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS count field [field …]`
fn hgetex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let Options { lifetime, fields, .. } = Options::parse(args, &context.data)?;
    get_and_change(&mut context.data, key, fields, lifetime.unwrap_or(Lifetime::Keep))
}

/// `HGETDEL key FIELDS count field [field …]`
fn hgetdel(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    get_and_change(&mut context.data, key, parse_fields(args, BAD_COUNT)?, Lifetime::Until(0))
}

fn get_and_change(
    data: &mut Database<'_>,
    key: &[u8],
    fields: &[Bytes],
    lifetime: Lifetime,
) -> CommandResult {
    let mut hash = Hash::open_or_new(data, key)?;
    let mut values = Items::default();
    let mut event = None;
    for field in fields {
        let value = value_reply(data, Some(&hash), field)?;
        match lifetime {
            Lifetime::Until(deadline) if value != Reply::Null => {
                hash.expire(field, deadline)?;
                event = Some(event_of(data, deadline));
            }
            Lifetime::Persist if value != Reply::Null => {
                event = hash.remove_deadline(field)?.map(|_| "hpersist").or(event);
            }
            _ => {}
        }
        values.push(value);
    }

    if event.is_some() {
        data.save(hash.close(), event);
    }
    Ok(values.into_array())
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS count field value [field value …]`
fn hsetex(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let key = args.take()?;
    let options = Options::parse(args, data)?;
    let (pairs, _) = options.fields.as_chunks();

    let mut hash = Hash::open_or_new(data, key)?;
    if options.must_key_exist.is_some_and(|must_exist| must_exist != data.exists(key)) {
        return Ok(Reply::Integer(0));
    }
    if let Some(must_exist) = options.must_fields_exist {
        for [field, _] in pairs {
            if hash.get(field)?.is_some() != must_exist {
                return Ok(Reply::Integer(0));
            }
        }
    }

    for [field, value] in pairs {
        hash.update(field, value)?;
        match options.lifetime.unwrap_or(Lifetime::Persist) {
            Lifetime::Keep => {}
            Lifetime::Persist => _ = hash.remove_deadline(field)?,
            Lifetime::Until(deadline) => hash.expire(field, deadline)?,
        }
    }
    let events: &[&str] = match options.lifetime {
        Some(Lifetime::Until(deadline)) => &["hset", event_of(data, deadline)],
        _ => &["hset"],
    };
    data.save_with_events(hash.close(), events);
    Ok(Reply::Integer(1))
}

/// The keyspace notification for giving fields this `deadline`: `hdel` if it has already passed, and otherwise
/// `hexpire`.
fn event_of(data: &Database<'_>, deadline: u64) -> &'static str {
    if data.clock.millis_until(deadline) == 0 { "hdel" } else { "hexpire" }
}

/// Computes the `outcome` for each field. Fails if the results exceed the reply limit.
fn outcomes_of(
    data: &Database<'_>,
    fields: &[Bytes],
    mut outcome: impl FnMut(&[u8]) -> Result<i64, OpError>,
) -> Result<Vec<i64>, OpError> {
    fields.iter().map(|field| data.budget.charge_reply(0).and_then(|()| outcome(field))).collect()
}

fn integers(numbers: Vec<i64>) -> Reply {
    numbers.into_iter().map(Reply::Integer).collect::<Items>().into_array()
}

#[cfg(test)]
mod tests;
