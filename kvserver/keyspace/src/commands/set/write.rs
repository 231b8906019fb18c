//! The commands that add members to a set, or take them out.

use super::value::{SET, Set};
use crate::commands::elements::{parse_count, pick_from_dict};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "sadd",
        summary: "Adds members to a set",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: sadd,
        ..SET
    },
    DataCommand {
        name: "srem",
        summary: "Removes members from a set",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        handler: srem,
        ..SET
    },
    DataCommand {
        name: "smove",
        summary: "Moves a member from one set to another",
        since: "1.0.0",
        arity: Exactly(4),
        flags: &[Write, Fast],
        keys: Keys::FIRST_TWO,
        key_flags: &[Rw, Access, Delete],
        later_key_flags: &[Rw, Insert],
        handler: smove,
        ..SET
    },
    DataCommand {
        name: "spop",
        summary: "Removes random members from a set, and returns them",
        since: "1.0.0",
        arity: AtLeast(2),
        flags: &[Write, Fast],
        key_flags: &[Rw, Access, Delete],
        reply_size: ReplySize::Elements,
        handler: spop,
        ..SET
    },
];

/// `SADD key member [member …]`
fn sadd(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut set = Set::open_or_new(&context.data, args.take()?)?;
    let mut added = 0;
    for member in args.rest() {
        added += usize::from(set.insert(member)?);
    }

    if added > 0 {
        context.data.save(set.close(), "sadd");
    }
    Ok(Reply::integer(added))
}

/// `SREM key member [member …]`
fn srem(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(mut set) = Set::open(&context.data, args.take()?)? else {
        return Ok(Reply::Integer(0));
    };
    let mut removed = 0;
    for member in args.rest() {
        removed += usize::from(set.remove(member)?);
    }

    if removed > 0 {
        context.data.save(set.close(), "srem");
    }
    Ok(Reply::integer(removed))
}

/// `SMOVE source destination member`
fn smove(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let source_key = args.take()?;
    let destination_key = args.take()?;
    let member = args.take()?;

    let Some(mut source) = Set::open(data, source_key)? else { return Ok(Reply::Integer(0)) };
    if source_key == destination_key {
        return Ok(Reply::integer(source.contains(member)?));
    }
    let mut destination = Set::open_or_new(data, destination_key)?;
    if !source.remove(member)? {
        return Ok(Reply::Integer(0));
    }

    let destination = destination.insert(member)?.then(|| destination.close());
    data.save(source.close(), "srem");
    if let Some(destination) = destination {
        data.save(destination, "sadd");
    }
    Ok(Reply::Integer(1))
}

/// `SPOP key [count]`
fn spop(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let key = args.take()?;
    let count = args.take_optional();
    args.finish()?;
    let count = count.map(|count| parse_count(count, 0, "value is out of range, must be positive"));
    let count = count.transpose()?;

    let popped = pop(&mut context.data, key, count.unwrap_or(1))?;
    Ok(if count.is_some() { popped.into_set() } else { popped.into_first() })
}

/// Removes up to `count` random members, and returns them. The members count against the request's reply limit. If they
/// exceed it, the pop fails.
fn pop(data: &mut Database<'_>, key: &[u8], count: usize) -> Result<Items, OpError> {
    let mut popped = Items::default();
    let Some(mut set) = Set::open(data, key)?.filter(|_| count > 0) else { return Ok(popped) };
    let mut keep = |member: &[u8]| data.push_bulk(&mut popped, member);

    match i64::try_from(count) {
        Ok(signed_count) if count < set.len() => {
            pick_from_dict(data, set.dict(), signed_count, |member| keep(member.key))?;
            for member in popped.bulks() {
                set.remove(member)?;
            }
        }
        _ => {
            set.members().try_for_each(|member| keep(member?))?;
            set.clear();
        }
    }
    data.save(set.close(), "spop");
    Ok(popped)
}
