//! The commands that are not on data, as a script sees them.
//!
//! For a client the front end answers these commands. A script runs in the state machine, which has no
//! connection and must not depend on the node. So it gets these versions of a few commands, and an error
//! for the others. The replies are part of the log's format, and do not follow the front end's table.

use std::sync::LazyLock;

use crate::commands::context::Handler;
use crate::commands::prelude::*;
use crate::commands::table::Table;

/// The commands that a script knows besides those on data.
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
    // As in Redis, a script does not wait, and counts no replica.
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

/// Commands of Redis that would block, or that concern one connection or one node. A script is told
/// that they are not allowed; any other name that is not on data is unknown to it.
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
