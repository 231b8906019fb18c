//! `SLOWLOG`: the last commands of this node's clients that took long.

use std::time::SystemTime;

use oarlock_keyspace::parse_integer;

use super::command::help;
use super::prelude::*;
use crate::resp::server_state::slow_log::SlowCommand;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "slowlog",
        summary: "Tells which commands took long",
        since: "2.2.12",
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "slowlog|help",
        summary: "Returns this text",
        since: "6.2.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "slowlog|get",
        summary: "Returns the newest entries: 10, or the given number, or all for -1",
        since: "2.2.12",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Admin, Loading, Stale],
        handler: Local(get),
        ..DEFAULTS
    },
    Command {
        name: "slowlog|len",
        summary: "Counts the entries",
        since: "2.2.12",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, Loading, Stale],
        handler: Local(len),
        ..DEFAULTS
    },
    Command {
        name: "slowlog|reset",
        summary: "Removes all entries",
        since: "2.2.12",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, Loading, Stale],
        handler: Local(reset),
        ..DEFAULTS
    },
];

const COUNT_DEFAULT: usize = 10;

/// `SLOWLOG GET [count]`
fn get(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let count = match args.rest() {
        [] => COUNT_DEFAULT,
        [count] => match parse_integer(count) {
            Some(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Err(CommandError::new("count should be greater than or equal to -1")),
        },
        _ => return Err(CommandError::WrongArity(args.command())),
    };
    Ok(Reply::Array(context.front.slow_commands(count).into_iter().map(describe).collect()))
}

fn describe(entry: SlowCommand) -> Reply {
    let unix_time = entry.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Reply::Array(vec![
        Reply::integer(entry.id),
        Reply::integer(unix_time.as_secs()),
        Reply::integer(entry.took.as_micros()),
        Reply::Array(entry.words.into_iter().map(Reply::Bulk).collect()),
        Reply::bulk(entry.client_addr),
        Reply::bulk(entry.client_name),
    ])
}

/// `SLOWLOG LEN`
fn len(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::integer(context.front.stats.slow_log.len()))
}

/// `SLOWLOG RESET`
fn reset(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    context.front.stats.slow_log.clear();
    Ok(Reply::ok())
}
