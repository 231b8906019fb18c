//! `CONFIG`: the settings of the store, and the fixed parameters of this node.
//!
//! `CONFIG SET` is sent to the store and replicated like any write. `CONFIG GET` reads the settings
//! from the store too, so that it sees every change that was acknowledged before. If the store is
//! unavailable, `CONFIG GET` shows this node's local copy of the settings.

use std::collections::BTreeMap;

use oarlock_keyspace::commands::{ENCODING_PARAMETERS, FIXED_PARAMETERS, parameter_filter};
use oarlock_keyspace::{Answer, Bytes, DATABASES, Op, Protocol};

use super::command::help;
use super::context::Handler;
use super::prelude::*;
use crate::resp::parse::{ParseLimits, Parser};
use crate::resp::server_state::FrontEnd;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "config",
        summary: "Tells and changes the settings",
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
        handler: Handler::ConfigGet(config_get),
        ..DEFAULTS
    },
    Command {
        name: "config|rewrite",
        summary: "Does nothing: every setting is durable",
        since: "2.8.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(config_rewrite),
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
];

/// `CONFIG GET pattern [pattern …]`, without the store.
fn config_get(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    parameters(context.front, args.rest(), None)
}

/// Builds the operation that reads the settings from the store for a `CONFIG GET`. Returns `None`
/// if the `patterns` match no stored setting, or if the store cannot serve the read because it has
/// no leader.
pub(super) fn read_of_settings(front: &FrontEnd, patterns: &[Bytes]) -> Option<Op> {
    let store = &front.store;
    let is_wanted = parameter_filter(patterns).ok()?;
    let is_useful = store.settings().pairs().any(|(name, _)| is_wanted(name))
        && store.status().leader.is_some();

    let words = ["config", "get", "*"].map(Bytes::from).into();
    is_useful.then_some(Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words })
}

/// The reply to `CONFIG GET`. `answer` is that of the store to [`read_of_settings`].
pub(super) fn parameters(
    front: &FrontEnd,
    patterns: &[Bytes],
    answer: Option<&Answer>,
) -> CommandResult {
    let is_wanted = parameter_filter(patterns)?;
    let from_store = answer.and_then(names_and_values).unwrap_or_default();

    let fixed = FIXED_PARAMETERS.map(|name| (name, fixed_value(front, name)));
    let encodings = ENCODING_PARAMETERS.map(|(name, value)| (name, value.to_owned()));
    let unix_socket = unix_socket_parameters(front).into_iter().flatten();
    let mut wanted = BTreeMap::new();
    for (name, own_value) in
        fixed.into_iter().chain(unix_socket).chain(encodings).chain(front.store.settings().pairs())
    {
        if is_wanted(name) {
            let current = from_store.get(name.as_bytes()).cloned();
            wanted.insert(name, current.map_or_else(|| Reply::bulk(own_value), Reply::bulk));
        }
    }
    Ok(Reply::map(wanted))
}

/// The settings in the store's answer; `None` if the answer is an error.
fn names_and_values(answer: &Answer) -> Option<BTreeMap<Bytes, Bytes>> {
    let Answer::Reply(encoded) = answer else { return None };
    if !encoded.starts_with(b"*") {
        return None;
    }

    // In RESP2 a map of byte strings has the form of a command.
    let mut parser = Parser::new(ParseLimits::NORMAL);
    parser.feed(encoded);
    let words = parser.next_command().ok()??;
    Some(words.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())).collect())
}

/// The value of one of the [`FIXED_PARAMETERS`].
fn fixed_value(front: &FrontEnd, name: &str) -> String {
    match name {
        // Every write is in the log and on a majority's disks before it is answered.
        "appendfsync" => "always".to_owned(),
        "appendonly" => "yes".to_owned(),
        "databases" => DATABASES.to_string(),
        "maxclients" => front.clients_max().to_string(),
        "maxmemory-clients" => front.memory.bytes_max().to_string(),
        "replica-read-only" | "slave-read-only" => "no".to_owned(),
        "timeout" => "0".to_owned(),
        _ => String::new(),
    }
}

/// The path and the file mode of the Unix socket, if there is one.
fn unix_socket_parameters(front: &FrontEnd) -> Option<[(&'static str, String); 2]> {
    let (path, mode) = front.unix_socket.get()?;
    Some([("unixsocket", path.display().to_string()), ("unixsocketperm", format!("{mode:o}"))])
}

/// `CONFIG REWRITE`. Tools call it after `CONFIG SET`, whose changes are durable here already.
fn config_rewrite(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::ok())
}

/// `CONFIG RESETSTAT`
fn config_resetstat(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    context.front.stats.reset();
    context.front.denials.reset_counts();
    Ok(Reply::ok())
}
