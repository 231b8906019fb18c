//! The commands that read a hash.

use std::collections::BTreeSet;

use super::value::{HASH, Hash};
use crate::collection::Element;
use crate::commands::elements::{
    RandomRanks, negatable_integer, parse_cursor, pick_from_dict, scan_dict_without, scan_reply,
};
use crate::commands::prelude::*;
use crate::level::sizes;
use crate::operation::Protocol;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "hget",
        summary: "Returns the value of a field of a hash",
        since: "2.0.0",
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hget,
        ..HASH
    },
    DataCommand {
        name: "hmget",
        summary: "Returns the values of some fields of a hash",
        since: "2.0.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hmget,
        ..HASH
    },
    DataCommand {
        name: "hexists",
        summary: "Tells whether a hash has a field",
        since: "2.0.0",
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: hexists,
        ..HASH
    },
    DataCommand {
        name: "hstrlen",
        summary: "Returns the length of the value of a field of a hash",
        since: "3.2.0",
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: hstrlen,
        ..HASH
    },
    DataCommand {
        name: "hlen",
        summary: "Counts the fields of a hash",
        since: "2.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: hlen,
        ..HASH
    },
    DataCommand {
        name: "hkeys",
        summary: "Returns all fields of a hash",
        since: "2.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hkeys,
        ..HASH
    },
    DataCommand {
        name: "hvals",
        summary: "Returns all values of a hash",
        since: "2.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hvals,
        ..HASH
    },
    DataCommand {
        name: "hgetall",
        summary: "Returns all fields of a hash with their values",
        since: "2.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hgetall,
        ..HASH
    },
    DataCommand {
        name: "hrandfield",
        summary: "Returns random fields of a hash",
        since: "6.2.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hrandfield,
        ..HASH
    },
    DataCommand {
        name: "hscan",
        summary: "Lists the fields of a hash with their values, some at a time",
        since: "2.8.0",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: hscan,
        ..HASH
    },
];

/// `HGET key field`
fn hget(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let hash = Hash::open(&context.data, args.take()?)?;
    value_reply(&context.data, hash.as_ref(), args.take()?)
}

/// `HMGET key field [field …]`
fn hmget(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let hash = Hash::open(&context.data, args.take()?)?;
    let values = args.rest().iter().map(|field| value_reply(&context.data, hash.as_ref(), field));
    Ok(values.collect::<Result<Items, _>>()?.into_array())
}

pub(super) fn value_reply(
    data: &Database<'_>,
    hash: Option<&Hash<'_>>,
    field: &[u8],
) -> CommandResult {
    let value = hash.map_or(Ok(None), |hash| hash.get(field))?;
    data.budget.charge_reply(value.map_or(0, <[u8]>::len))?;
    Ok(value.map_or(Reply::Null, Reply::bulk))
}

/// `HEXISTS key field`
fn hexists(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(hash) = Hash::open(&context.data, args.take()?)? else { return Ok(Reply::Integer(0)) };
    Ok(Reply::integer(hash.get(args.take()?)?.is_some()))
}

/// `HSTRLEN key field`
fn hstrlen(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(hash) = Hash::open(&context.data, args.take()?)? else { return Ok(Reply::Integer(0)) };
    Ok(Reply::integer(hash.get(args.take()?)?.map_or(0, <[u8]>::len)))
}

/// `HLEN key`
fn hlen(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(Hash::open(&context.data, args.take()?)?.map_or(Ok(0), |hash| hash.count())?))
}

/// `HKEYS key`
fn hkeys(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(all_fields(&context.data, args.take()?, |field| [field.key])?.into_array())
}

/// `HVALS key`
fn hvals(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(all_fields(&context.data, args.take()?, |field| [field.value])?.into_array())
}

/// `HGETALL key`
fn hgetall(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(all_fields(&context.data, args.take()?, |field| [field.key, field.value])?.into_map())
}

fn all_fields<const N: usize>(
    data: &Database<'_>,
    key: &[u8],
    parts_of: impl Fn(Element<'_>) -> [&[u8]; N],
) -> Result<Items, OpError> {
    let hash = Hash::open(data, key)?;
    let mut items = Items::default();
    for field in hash.iter().flat_map(Hash::fields) {
        for part in parts_of(field?) {
            data.push_bulk(&mut items, part)?;
        }
    }
    Ok(items)
}

fn pair(data: &Database<'_>, field: Element<'_>) -> Result<[Reply; 2], OpError> {
    Ok([data.bulk(field.key)?, data.bulk(field.value)?])
}

/// `HRANDFIELD key [count [WITHVALUES]]`
fn hrandfield(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let count = args.take_optional().map(|count| negatable_integer(count)).transpose()?;
    let has_values = match args.rest() {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHVALUES") => true,
        _ => return Err(CommandError::Syntax),
    };
    if has_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(CommandError::new("value is out of range"));
    }

    let data = &context.data;
    let mut items = Items::default();
    if let Some(hash) = Hash::open(data, key)? {
        pick_fields(&hash, count.unwrap_or(-1), |field| {
            match (has_values, context.protocol) {
                (false, _) => items.push(data.bulk(field.key)?),
                (true, Protocol::Resp2) => items.extend(pair(data, field)?),
                (true, Protocol::Resp3) => items.push(Reply::Array(pair(data, field)?.into())),
            }
            Ok(())
        })?;
    }
    Ok(if count.is_some() { items.into_array() } else { items.into_first() })
}

/// Like [`pick_from_dict`], without the expired fields.
fn pick_fields<'s>(
    hash: &'s Hash<'_>,
    count: i64,
    mut add: impl FnMut(Element<'s>) -> Result<(), OpError>,
) -> Result<(), OpError> {
    /// One random pick costs about as much as iterating over this many fields. If many fields are wanted, it is
    /// therefore cheaper to collect all unexpired fields first.
    const FIELDS_PER_DRAW: usize = 4;

    let (dict, chunks) = hash.dict();
    let live_count = hash.count()?;
    if live_count == dict.len() {
        return pick_from_dict(chunks.data(), hash.dict(), count, add);
    }

    let mut random = RandomRanks::new(chunks.data());
    let mut wanted = count.unsigned_abs() as usize;
    if wanted > live_count / FIELDS_PER_DRAW {
        chunks.budget().charge(Work::NewElement { len: live_count * 2 * sizes::SLICE_BYTES })?;
        let fields: Vec<_> = hash.fields().collect::<Result<_, _>>()?;
        return match count {
            ..0 => (0..wanted).try_for_each(|_| add(fields[random.below(live_count)?])),
            _ => {
                random.distinct(wanted, live_count)?.into_iter().try_for_each(|it| add(fields[it]))
            }
        };
    }

    let mut taken = BTreeSet::new();
    while wanted > 0 {
        let rank = random.below(dict.len())?;
        if let Some(field) = dict.range(chunks, rank..rank + 1).next().transpose()?
            && !hash.is_expired(field.key)?
            && (count < 0 || taken.insert(rank))
        {
            add(field)?;
            wanted -= 1;
        }
    }
    Ok(())
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
fn hscan(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = args.take()?;
    let cursor = parse_cursor(args.take()?)?;
    let Some(hash) = Hash::open(data, key)? else { return Ok(scan_reply(0, Vec::new())) };

    let is_expired = |field: &[u8]| hash.is_expired(field);
    scan_dict_without(is_expired, hash.dict(), cursor, args, |field, items| {
        items.extend(pair(data, field)?);
        Ok(())
    })
}
