//! The commands that read one set.

use super::value::{SET, Set};
use crate::commands::elements::{
    ScanOptions, negatable_integer, parse_cursor, pick_from_dict, scan_dict, scan_reply,
};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "scard",
        summary: "Counts the members of a set",
        since: "1.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: scard,
        ..SET
    },
    DataCommand {
        name: "sismember",
        summary: "Tells whether a set has a member",
        since: "1.0.0",
        arity: Exactly(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro],
        handler: sismember,
        ..SET
    },
    DataCommand {
        name: "smismember",
        summary: "Tells which of some members a set has",
        since: "6.2.0",
        arity: AtLeast(3),
        flags: &[ReadOnly, Fast],
        key_flags: &[Ro, Access],
        handler: smismember,
        ..SET
    },
    DataCommand {
        name: "smembers",
        summary: "Returns all members of a set",
        since: "1.0.0",
        arity: Exactly(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: smembers,
        ..SET
    },
    DataCommand {
        name: "srandmember",
        summary: "Returns random members of a set",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: srandmember,
        ..SET
    },
    DataCommand {
        name: "sscan",
        summary: "Lists the members of a set, some at a time",
        since: "2.8.0",
        arity: AtLeast(3),
        flags: &[ReadOnly],
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Elements,
        handler: sscan,
        ..SET
    },
];

/// `SCARD key`
fn scard(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(Set::open(&context.data, args.take()?)?.map_or(0, |set| set.len())))
}

/// `SISMEMBER key member`
fn sismember(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let set = Set::open(&context.data, args.take()?)?;
    membership(set.as_ref(), args.take()?)
}

/// `SMISMEMBER key member [member …]`
fn smismember(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let set = Set::open(&context.data, args.take()?)?;
    let replies = args.rest().iter().map(|member| {
        context.data.budget.charge_reply(0)?;
        membership(set.as_ref(), member)
    });
    Ok(Reply::Array(replies.collect::<Result<_, _>>()?))
}

fn membership(set: Option<&Set<'_>>, member: &[u8]) -> CommandResult {
    Ok(Reply::integer(set.map_or(Ok(false), |set| set.contains(member))?))
}

/// `SMEMBERS key`
fn smembers(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let set = Set::open(&context.data, args.take()?)?;
    Ok(context.data.bulks(set.iter().flat_map(Set::members))?.into_set())
}

/// `SRANDMEMBER key [count]`
fn srandmember(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = args.take()?;
    let count = args.take_optional();
    args.finish()?;
    let count = count.map(|count| negatable_integer(count)).transpose()?;

    let mut members = Items::default();
    if let Some(set) = Set::open(data, key)? {
        pick_from_dict(data, set.dict(), count.unwrap_or(-1), |member| {
            data.push_bulk(&mut members, member.key)
        })?;
    }
    Ok(if count.is_some() { members.into_array() } else { members.into_first() })
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`
fn sscan(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &context.data;
    let key = args.take()?;
    let cursor = parse_cursor(args.take()?)?;
    let Some(set) = Set::open(data, key)? else { return Ok(scan_reply(0, Vec::new())) };

    // As in Redis, a small set of integers is returned as one sorted page. That applies only to a new scan. A scan that
    // began while the set was larger keeps using its cursor, because the whole set would repeat members that the client
    // already has.
    if cursor == 0
        && let Some(integers) = set.sorted_integers()?
    {
        let options = ScanOptions::parse(args, &data.budget)?;
        let mut members = Vec::new();
        for member in integers {
            if options.matches(member, &data.budget)? {
                members.push(data.bulk(member)?);
            }
        }
        return Ok(scan_reply(0, members));
    }

    scan_dict(set.dict(), cursor, args, |member, members| {
        members.push(data.bulk(member.key)?);
        Ok(())
    })
}
