//! Lua scripting: `EVAL`, `SCRIPT` and, in `functions`, Redis functions.
//!
//! Every replica runs a script when it applies the log entry, and `oarlock-lua` ensures that they all get the same
//! result.
//!
//! A script that raises an error keeps the writes that it has made, as in Redis. A script that exceeds a limit is
//! rolled back.
//!
//! The submodule `cache` stores scripts by their hash, `run` runs a script within its limits, and `host` executes the
//! commands that the script calls.
//!
//! A build without the Cargo feature `scripts` cannot run scripts. Its command table still contains the scripting
//! commands, so that it can recognise a script in its log.

mod cache;
#[cfg(feature = "scripts")]
mod connection;
pub(crate) mod functions;
#[cfg(feature = "scripts")]
mod host;
#[cfg(feature = "scripts")]
mod replies;
#[cfg(feature = "scripts")]
mod run;
#[cfg(not(feature = "scripts"))]
#[path = "without_lua.rs"]
mod run;

pub(crate) use self::cache::keep_evaluated;
use crate::commands::prelude::*;
use crate::commands::server::check_flush_mode;

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "eval",
        summary: "Runs a Lua script as one atomic step",
        since: "2.6.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[NoScript, Stale, MovableKeys, MayReplicate],
        keys: Keys::CountedAt(2),
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Script,
        handler: eval,
        ..DEFAULTS
    },
    DataCommand {
        name: "eval_ro",
        summary: "Runs a Lua script that only reads, outside the log",
        since: "7.0.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[ReadOnly, NoScript, Stale, MovableKeys],
        keys: Keys::CountedAt(2),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Script,
        handler: eval_ro,
        ..DEFAULTS
    },
    DataCommand {
        name: "evalsha",
        summary: "Runs the script that has this SHA-1",
        since: "2.6.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[NoScript, Stale, MovableKeys, MayReplicate],
        keys: Keys::CountedAt(2),
        key_flags: &[Rw, Access, Update],
        reply_size: ReplySize::Script,
        handler: evalsha,
        ..DEFAULTS
    },
    DataCommand {
        name: "evalsha_ro",
        summary: "Runs the script that has this SHA-1 and only reads, outside the log",
        since: "7.0.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[ReadOnly, NoScript, Stale, MovableKeys],
        keys: Keys::CountedAt(2),
        key_flags: &[Ro, Access],
        reply_size: ReplySize::Script,
        handler: evalsha_ro,
        ..DEFAULTS
    },
    DataCommand {
        name: "script",
        summary: "Commands about the scripts that the cluster keeps",
        since: "2.6.0",
        group: Group::Scripting,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    DataCommand {
        name: "script|load",
        summary: "Keeps a script, and returns its SHA-1",
        since: "2.6.0",
        group: Group::Scripting,
        arity: Exactly(3),
        flags: &[NoScript, Stale, MayReplicate],
        routing: Routing::AllScripts(Merge::First),
        reply_size: ReplySize::Script,
        handler: script_load,
        ..DEFAULTS
    },
    DataCommand {
        name: "script|exists",
        summary: "Tells for each SHA-1 whether its script is kept",
        since: "2.6.0",
        group: Group::Scripting,
        arity: AtLeast(3),
        flags: &[NoScript],
        routing: Routing::AllScripts(Merge::LogicalAnd),
        reply_size: ReplySize::Script,
        handler: script_exists,
        ..DEFAULTS
    },
    DataCommand {
        name: "script|flush",
        summary: "Forgets all scripts",
        since: "2.6.0",
        group: Group::Scripting,
        arity: AtLeast(2),
        flags: &[NoScript, MayReplicate],
        routing: Routing::AllScripts(Merge::First),
        reply_size: ReplySize::Script,
        handler: script_flush,
        ..DEFAULTS
    },
    DataCommand {
        name: "script|kill",
        summary: "Never needed: a script ends at its limit of steps",
        since: "2.6.0",
        group: Group::Scripting,
        arity: Exactly(2),
        flags: &[NoScript],
        routing: Routing::AllScripts(Merge::First),
        reply_size: ReplySize::Script,
        handler: functions::kill,
        ..DEFAULTS
    },
];

/// Whether `command` must be treated as adding data, judging by the flags of the script that it runs. That is the case
/// if the script declares neither `no-writes` nor `allow-oom`.
///
/// `script` is the command's first argument: a source, a SHA-1 or a function's name. If the script has no shebang line
/// or is not found, or if `command` is a read-only variant such as `EVAL_RO`, the result is whether `command` itself
/// has the flag `denyoom`.
pub(crate) fn declares_growth(data: &Database<'_>, command: &DataCommand, script: &[u8]) -> bool {
    let has_excuse = has_flag(data, command, script, &[b"no-writes", b"allow-oom"]);
    has_excuse.map_or(command.has(DenyOom), |has_excuse| !has_excuse)
}

/// Whether `command` runs a script or a function with the flag `allow-oom`.
pub(crate) fn allows_oom(data: &Database<'_>, command: &DataCommand, arguments: &[Bytes]) -> bool {
    arguments.get(1).and_then(|script| has_flag(data, command, script, &[b"allow-oom"]))
        == Some(true)
}

/// Whether the script or function that `command` runs declares one of these `flags`. `script` is the command's first
/// argument. Returns `None` if the script is not found, or has no shebang line in which it could declare flags. It also
/// returns `None` for any command other than `EVAL`, `EVALSHA` and `FCALL`.
fn has_flag(
    data: &Database<'_>,
    command: &DataCommand,
    script: &[u8],
    flags: &[&[u8]],
) -> Option<bool> {
    /// Only this many bytes of the source are searched, because the search is not charged to the work budget. Even a
    /// shebang line with all flags is much shorter.
    const SEARCHED_BYTES_MAX: usize = 256;

    let source = match command.name {
        "eval" => script,
        "evalsha" => data.keyspace().script(script)?,
        "fcall" => {
            let (library, position) =
                data.keyspace().settings().libraries().find_function(script)?;
            let declared = &library.functions[position].flags;
            return Some(declared.iter().any(|flag| flags.contains(&flag.as_bytes())));
        }
        _ => return None,
    };
    let beginning = source.get(..SEARCHED_BYTES_MAX).unwrap_or(source);
    let line = beginning.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let mut words = line.split(|byte| b"=,".contains(byte) || byte.is_ascii_whitespace());
    line.starts_with(b"#!").then(|| words.any(|word| flags.contains(&word)))
}

/// `EVAL script key-count [key …] [argument …]`
fn eval(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    run::from_source(context, args, run::Access::ReadWrite)
}

/// `EVAL_RO script key-count [key …] [argument …]`
fn eval_ro(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    run::from_source(context, args, run::Access::ReadOnly)
}

/// `EVALSHA sha1 key-count [key …] [argument …]`
fn evalsha(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    run::from_hash(context, args, run::Access::ReadWrite)
}

/// `EVALSHA_RO sha1 key-count [key …] [argument …]`
fn evalsha_ro(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    run::from_hash(context, args, run::Access::ReadOnly)
}

/// `SCRIPT LOAD script`
fn script_load(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let source = args.take()?;
    let hash = run::check_and_hash(context, source)?;
    cache::insert(&mut context.data, &hash, source, cache::Origin::Load);
    Ok(Reply::bulk(hash))
}

/// `SCRIPT EXISTS sha1 [sha1 …]`
fn script_exists(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let is_cached = |hash: &Bytes| Reply::integer(context.data.keyspace().script(hash).is_some());
    Ok(Reply::Array(args.rest().iter().map(is_cached).collect()))
}

/// `SCRIPT FLUSH [SYNC | ASYNC]`
fn script_flush(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    check_flush_mode(args)
        .map_err(|_| CommandError::new("SCRIPT FLUSH only support SYNC|ASYNC option"))?;
    cache::clear(&mut context.data);
    Ok(Reply::ok())
}

#[cfg(all(test, feature = "scripts"))]
mod tests;
