//! The commands that remove members from a sorted set without returning them.

use super::span::{By, Span};
use super::value::{SORTED_SET, SortedSet};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "zrem",
        summary: "Removes members from a sorted set",
        since: "1.2.0",
        arity: AtLeast(3),
        flags: &[Write, Fast],
        key_flags: &[Rw, Delete],
        handler: zrem,
        ..SORTED_SET
    },
    DataCommand {
        name: "zremrangebyrank",
        summary: "Removes the members of a sorted set between two indexes",
        since: "2.0.0",
        arity: Exactly(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: zremrangebyrank,
        ..SORTED_SET
    },
    DataCommand {
        name: "zremrangebyscore",
        summary: "Removes the members of a sorted set between two scores",
        since: "1.2.0",
        arity: Exactly(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: zremrangebyscore,
        ..SORTED_SET
    },
    DataCommand {
        name: "zremrangebylex",
        summary: "Removes the members of a sorted set between two strings",
        since: "2.8.9",
        arity: Exactly(4),
        flags: &[Write],
        key_flags: &[Rw, Delete],
        handler: zremrangebylex,
        ..SORTED_SET
    },
];

/// `ZREM key member [member …]`
fn zrem(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let data = &mut context.data;
    let Some(mut set) = SortedSet::open(data, args.take()?)? else { return Ok(Reply::Integer(0)) };
    let mut removed = 0;
    for member in args.rest() {
        removed += i64::from(set.remove(member)?);
    }

    if removed > 0 {
        data.save(set.close(), "zrem");
    }
    Ok(Reply::Integer(removed))
}

/// `ZREMRANGEBYRANK key first last`
fn zremrangebyrank(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    remove_span(&mut context.data, args, By::Rank)
}

/// `ZREMRANGEBYSCORE key min max`
fn zremrangebyscore(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    remove_span(&mut context.data, args, By::Score)
}

/// `ZREMRANGEBYLEX key min max`
fn zremrangebylex(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    remove_span(&mut context.data, args, By::Lex)
}

fn remove_span(data: &mut Database<'_>, mut args: Args<'_>, by: By) -> CommandResult {
    let key = args.take()?;
    let span = Span::parse(&data.budget, by, args.take()?, args.take()?)?;
    let Some(mut set) = SortedSet::open(data, key)? else { return Ok(Reply::Integer(0)) };

    let ranks = span.ranks(&set)?;
    let removed = ranks.len();
    if removed > 0 {
        let reset_marks = set.take_marks_outside(ranks.clone())?;
        data.save(set.close_without(ranks, reset_marks)?, args.command());
    }
    Ok(Reply::integer(removed))
}
