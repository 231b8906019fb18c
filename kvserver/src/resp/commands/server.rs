//! The commands about the node: its configuration, its role, and the commands that it refuses by name.

use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{DATABASES, OpError, PATTERN_BYTES_MAX, VALUE_BYTES_MAX, parse_integer};

use super::command::help;
use super::prelude::*;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "config",
        summary: "Tells the configuration",
        since: "2.0.0",
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "config|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "config|get",
        summary: "Returns the parameters that match one of the patterns",
        since: "2.0.0",
        group: Group::Server,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(config_get),
        ..DEFAULTS
    },
    Command {
        name: "config|set",
        summary: "Not supported",
        since: "2.0.0",
        group: Group::Server,
        arity: AtLeast(4),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(refuse_configuration),
        ..DEFAULTS
    },
    Command {
        name: "config|rewrite",
        summary: "Not supported",
        since: "2.8.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(refuse_configuration),
        ..DEFAULTS
    },
    Command {
        name: "config|resetstat",
        summary: "Sets the counters of INFO to zero",
        since: "2.0.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(config_resetstat),
        ..DEFAULTS
    },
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
        summary: "Replies that this node is a master: every node takes writes",
        since: "2.8.12",
        group: Group::Server,
        arity: Exactly(1),
        flags: &[NoScript, Loading, Stale, Fast],
        categories: &[Category::Admin, Category::Dangerous],
        handler: Local(role),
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
        name: "function",
        summary: "Accepts FLUSH; there are no functions",
        since: "7.0.0",
        group: Group::Scripting,
        arity: AtLeast(2),
        flags: &[NoScript],
        handler: Local(function),
        ..DEFAULTS
    },
    Command {
        name: "fcall",
        summary: "Not supported",
        since: "7.0.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[NoScript],
        handler: Local(refuse_scripting),
        ..DEFAULTS
    },
    Command {
        name: "fcall_ro",
        summary: "Not supported",
        since: "7.0.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[NoScript],
        handler: Local(refuse_scripting),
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

/// `CONFIG GET pattern [pattern …]`
fn config_get(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let patterns = args.rest();
    if patterns.iter().map(|pattern| pattern.len()).sum::<usize>() > PATTERN_BYTES_MAX {
        return Err(OpError::PatternTooLong.into());
    }
    let patterns: Vec<Pattern> =
        patterns.iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())).collect();

    let options = &context.front.options;
    let parameters = [
        // Every write is in the log and on a majority's disks before it is answered.
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxclients", options.clients_max.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-clients", options.clients_bytes_max.to_string()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("proto-max-bulk-len", VALUE_BYTES_MAX.to_string()),
        ("replica-read-only", "no".to_owned()),
        ("replicaof", String::new()),
        ("save", String::new()),
        ("slave-read-only", "no".to_owned()),
        ("slaveof", String::new()),
        ("timeout", "0".to_owned()),
    ];
    let is_wanted = |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes()));
    let wanted = parameters.into_iter().filter(|(name, _)| is_wanted(name));
    Ok(Reply::map(wanted.map(|(name, value)| (name, Reply::bulk(value)))))
}

/// `CONFIG SET` and `CONFIG REWRITE`
fn refuse_configuration(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Err(CommandError::new("the configuration is given when a node is started"))
}

/// `CONFIG RESETSTAT`
fn config_resetstat(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    context.front.stats.reset();
    Ok(Reply::ok())
}

/// `RAFT STATUS`
fn raft_status(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::text(context.front.store.status().to_string()))
}

/// `ROLE`. Every node takes writes, so to its clients even a follower is a master.
fn role(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let offset = Reply::integer(context.front.store.status().commit_index);
    let replicas = Reply::Array(Vec::new());
    Ok(Reply::Array(vec![Reply::bulk("master"), offset, replicas]))
}

/// `WAIT replicas timeout`. A write is answered only when a majority has it, so this never waits.
fn wait(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    args.take_integer()?;
    match parse_integer(args.take()?) {
        None => Err(CommandError::new("timeout is not an integer or out of range")),
        Some(..0) => Err(CommandError::new("timeout is negative")),
        Some(_) => Ok(Reply::integer(context.front.store.status().majority() - 1)),
    }
}

/// `FUNCTION subcommand …`. There are no functions, so `FUNCTION FLUSH` has nothing to do and succeeds.
fn function(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    match args.take_keyword().as_deref() {
        Some(b"FLUSH") => Ok(Reply::ok()),
        _ => Err(scripting_unsupported()),
    }
}

/// The handler of each command on scripts or functions that this build does not have.
pub(super) fn refuse_scripting(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Err(scripting_unsupported())
}

/// The error names a command to use instead. Clients mostly need scripts to release locks.
pub(super) fn scripting_unsupported() -> CommandError {
    CommandError::new(if cfg!(feature = "scripts") {
        "functions are not supported; use EVAL"
    } else {
        "scripting is not supported; use DELEX key IFEQ value"
    })
}
