//! The commands about the node: its role, and the commands that it refuses by name.

use oarlock_keyspace::parse_integer;

use super::client::parse_timeout;
use super::command::help;
use super::connection::REDIS_VERSION;
use super::prelude::*;
use super::sentinel::Role;
use crate::resp::server_state::master::MASTER_NAME;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "raft",
        summary: "Describes consensus",
        since: "0.1.0",
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "raft|help",
        summary: "Returns this text",
        since: "0.1.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "raft|status",
        summary: "Tells this node's role, term, log and members",
        since: "0.1.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, Loading, Stale],
        handler: Local(raft_status),
        ..DEFAULTS
    },
    Command {
        name: "role",
        summary: "Tells whether this is a master, a replica or a Sentinel",
        since: "2.8.12",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast],
        categories: &[Category::Admin, Category::Dangerous],
        handler: Local(role),
        ..DEFAULTS
    },
    Command {
        name: "replicaof",
        summary: "Accepts NO ONE, since every node takes writes",
        since: "5.0.0",
        group: Group::Server,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Stale],
        handler: Local(replicaof),
        ..DEFAULTS
    },
    Command {
        name: "slaveof",
        summary: "The older name of REPLICAOF",
        since: "1.0.0",
        group: Group::Server,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Stale],
        handler: Local(replicaof),
        ..DEFAULTS
    },
    Command {
        name: "debug",
        summary: "With ERROR: replies with that error, for the tests of a client",
        since: "1.0.0",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(debug),
        ..DEFAULTS
    },
    Command {
        name: "lolwut",
        summary: "Tells the version of Oarlock, and that of Redis whose commands it serves",
        since: "5.0.0",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[ReadOnly, Fast],
        handler: Local(lolwut),
        ..DEFAULTS
    },
    Command {
        name: "wait",
        summary: "Tells how many other nodes have every answered write",
        since: "3.0.0",
        group: Group::Generic,
        arity: Exactly(3),
        flags: &[NoScript],
        categories: &[Category::Connection],
        handler: Local(wait),
        ..DEFAULTS
    },
    Command {
        name: "waitaof",
        summary: "Tells on how many disks every answered write is",
        since: "7.2.0",
        group: Group::Generic,
        arity: Exactly(4),
        categories: &[Category::Connection],
        handler: Local(waitaof),
        ..DEFAULTS
    },
    Command {
        name: "function|help",
        summary: "Returns this text",
        since: "7.0.0",
        group: Group::Scripting,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "once",
        summary: "Not supported",
        since: "0.1.0",
        group: Group::Generic,
        arity: AtLeast(4),
        flags: &[Write],
        handler: Local(|_, _| Err(CommandError::new("ONCE is not supported yet"))),
        ..DEFAULTS
    },
];

/// `DEBUG ERROR text`. Any other subcommand gets an error that starts with "unknown command",
/// because clients check for those words.
fn debug(_: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    match args.rest() {
        [name, text] if name.eq_ignore_ascii_case(b"ERROR") => {
            let line = String::from_utf8_lossy(text).replace(['\r', '\n'], " ");
            let parts = line.split_once(' ').filter(|(_, message)| !message.is_empty());
            let (code, message) = parts.unwrap_or((&line, ""));
            Err(CommandError::Other {
                code: code.to_owned().into(),
                message: message.to_owned().into(),
            })
        }
        _ => Err(CommandError::new(
            "unknown command 'DEBUG' with these arguments. Oarlock has only DEBUG ERROR; the rest concerns the inside of Redis",
        )),
    }
}

/// `RAFT STATUS`
fn raft_status(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::text(context.front.store.status().to_string()))
}

/// `ROLE`. Every node takes writes, so by default even a follower is a master.
fn role(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let offset = Reply::integer(context.front.store.status().commit_index);
    Ok(Reply::Array(match Role::of(context) {
        Role::Master => vec![Reply::bulk("master"), offset, Reply::Array(Vec::new())],
        Role::Replica { master, is_linked } => {
            let link = Reply::bulk(if is_linked { "connected" } else { "connect" });
            vec![
                Reply::bulk("slave"),
                Reply::bulk(master.host),
                Reply::integer(master.port),
                link,
                offset,
            ]
        }
        Role::Sentinel => {
            vec![Reply::bulk("sentinel"), Reply::Array(vec![Reply::bulk(MASTER_NAME)])]
        }
    }))
}

/// `REPLICAOF NO ONE`. Every node takes writes already, and none can follow another server.
fn replicaof(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    match (args.take_keyword().as_deref(), args.take_keyword().as_deref()) {
        (Some(b"NO"), Some(b"ONE")) => Ok(Reply::ok()),
        _ => Err(CommandError::new(
            "the nodes replicate by Raft; see `oarlock member` and `oarlock import --follow`",
        )),
    }
}

/// `LOLWUT [VERSION version] [number …]`. It draws no picture, so its arguments have no effect.
fn lolwut(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let version = env!("CARGO_PKG_VERSION");
    Ok(Reply::text(format!("Oarlock {version}, with the commands of Redis ver. {REDIS_VERSION}\n")))
}

/// `WAIT replicas timeout`. A write is acknowledged only when a majority has it, so this never
/// waits.
fn wait(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    args.take_integer()?;
    parse_timeout(args.take()?)?;
    Ok(Reply::integer(context.front.store.status().majority() - 1))
}

/// `WAITAOF local replicas timeout`. Acknowledged writes are already synced on a majority of the
/// nodes. The reply counts one of those nodes as the local one, and the others as replicas.
fn waitaof(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    if !matches!(args.take_integer()?, 0 | 1) {
        return Err(CommandError::new("value is out of range, value must between 0 and 1"));
    }
    if parse_integer(args.clone().take()?) < Some(0) {
        return Err(CommandError::new("value is out of range, must be positive"));
    }
    Ok(Reply::Array(vec![Reply::Integer(1), wait(context, args)?]))
}

/// The handler of each command on scripts or functions that this build does not have.
pub(super) fn refuse_scripting(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Err(scripting_unsupported())
}

/// The error names a command to use instead. Clients mostly need scripts to release locks.
pub(super) fn scripting_unsupported() -> CommandError {
    CommandError::new("scripting is not supported; use DELEX key IFEQ value")
}
