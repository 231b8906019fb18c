//! The connection and server commands, such as `PING` and `SELECT`, as a script sees them.
//!
//! When a client sends one of these commands, the front end handles it. A script, however, runs in the state machine,
//! which has no connection and must behave the same on every node. This module therefore has separate implementations
//! of a few commands for scripts, and rejects the rest.
//!
//! A script's writes can depend on these replies, so replaying the log must reproduce them. They must not change when
//! the front end's implementations change.

use std::sync::LazyLock;

use crate::commands::context::Handler;
use crate::commands::prelude::*;
use crate::commands::table::Table;

/// The commands that a script can call in addition to the data commands.
pub(super) static CONNECTION_COMMANDS: LazyLock<Table<Handler>> = LazyLock::new(|| {
    let refused = REFUSED.split_whitespace().map(|name| DataCommand {
        name,
        arity: AtLeast(1),
        handler: |_, _| Err(not_allowed()),
        ..DEFAULTS
    });
    Table::new(ANSWERED.iter().copied().chain(refused))
});

static ANSWERED: &[DataCommand] = &[
    DataCommand { name: "echo", arity: Exactly(2), handler: echo, ..CONNECTION },
    DataCommand { name: "ping", arity: AtLeast(1), handler: ping, ..CONNECTION },
    DataCommand { name: "select", arity: Exactly(2), handler: select, ..CONNECTION },
    // As in Redis, `WAIT` does not block in a script. It reports that 0 replicas have acknowledged.
    DataCommand {
        name: "wait",
        arity: Exactly(3),
        handler: |_, _| Ok(Reply::Integer(0)),
        flags: &[Loading],
        ..CONNECTION
    },
    DataCommand {
        name: "waitaof",
        arity: Exactly(4),
        level: Level::THREE,
        handler: |_, _| Ok(Reply::Array(vec![Reply::Integer(0), Reply::Integer(0)])),
        flags: &[Loading],
        ..CONNECTION
    },
];

const CONNECTION: DataCommand =
    DataCommand { group: Group::Connection, flags: &[Fast], ..DEFAULTS };

/// Redis commands that would block, or that concern one connection or node.
///
/// A script that calls one gets a "not allowed" error, whereas other names that are not data commands get an "unknown
/// command" error.
const REFUSED: &str = "auth blmove blpop brpop brpoplpush bzpopmax bzpopmin client cluster command \
    config discard exec function hello info multi quit role unwatch watch";

/// `ECHO text`
fn echo(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::bulk(args.take()?.clone()))
}

/// `PING [text]`
fn ping(_: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    match args.rest() {
        [] => Ok(Reply::status("PONG")),
        [text] => Ok(Reply::bulk(text.clone())),
        _ => Err(wrong_arity()),
    }
}

/// `SELECT db`. The choice lasts until the script ends.
fn select(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    context.data.db = args.take_database()?;
    Ok(Reply::ok())
}

pub(super) fn not_allowed() -> CommandError {
    CommandError::new("This Redis command is not allowed from script")
}

pub(super) fn wrong_arity() -> CommandError {
    CommandError::new("Wrong number of args calling Redis command from script")
}
