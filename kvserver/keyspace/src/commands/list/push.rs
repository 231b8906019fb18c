//! The commands that add elements at an end of a list.

use super::value::{End, LIST, List};
use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "lpush",
        summary: "Adds elements at the head of a list",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: lpush,
        ..LIST
    },
    DataCommand {
        name: "rpush",
        summary: "Adds elements at the tail of a list",
        since: "1.0.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: rpush,
        ..LIST
    },
    DataCommand {
        name: "lpushx",
        summary: "Adds elements at the head of a list that exists",
        since: "2.2.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: lpushx,
        ..LIST
    },
    DataCommand {
        name: "rpushx",
        summary: "Adds elements at the tail of a list that exists",
        since: "2.2.0",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, Fast],
        key_flags: &[Rw, Insert],
        handler: rpushx,
        ..LIST
    },
];

/// `LPUSH key element [element …]`
fn lpush(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    push(&mut context.data, args, End::Left)
}

/// `RPUSH key element [element …]`
fn rpush(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    push(&mut context.data, args, End::Right)
}

/// `LPUSHX key element [element …]`
fn lpushx(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    push_if_exists(&mut context.data, args, End::Left)
}

/// `RPUSHX key element [element …]`
fn rpushx(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    push_if_exists(&mut context.data, args, End::Right)
}

fn push(data: &mut Database<'_>, mut args: Args<'_>, end: End) -> CommandResult {
    let mut list = List::open_or_new(data, args.take()?)?;
    for element in args.rest() {
        list.push(end, element)?;
    }

    let len = list.len();
    data.save(list.close(), end.push_event());
    Ok(Reply::integer(len))
}

fn push_if_exists(data: &mut Database<'_>, args: Args<'_>, end: End) -> CommandResult {
    if data.exists(&args.rest()[0]) { push(data, args, end) } else { Ok(Reply::Integer(0)) }
}
