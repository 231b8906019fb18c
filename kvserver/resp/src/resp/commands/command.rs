//! `COMMAND`, and the `HELP` subcommand of every command. Both describe the commands to clients,
//! using the entries (*rows*) of the command table.

use std::iter;

use oarlock_keyspace::commands::{Keys, Table};
use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{Bytes, OpError, PATTERN_BYTES_MAX};

use super::context::Handler;
use super::prelude::*;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "command",
        summary: "Describes all commands",
        since: "2.8.13",
        group: Group::Server,
        arity: AtLeast(1),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(describe_all),
        ..DEFAULTS
    },
    Command {
        name: "command|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "command|count",
        summary: "Counts the commands",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(count),
        ..DEFAULTS
    },
    Command {
        name: "command|info",
        summary: "Describes some commands",
        since: "2.8.13",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(info),
        ..DEFAULTS
    },
    Command {
        name: "command|docs",
        summary: "Tells what commands do",
        since: "7.0.0",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(docs),
        ..DEFAULTS
    },
    Command {
        name: "command|list",
        summary: "Lists commands, all or FILTERBY ACLCAT, MODULE or PATTERN",
        since: "7.0.0",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(list),
        ..DEFAULTS
    },
    Command {
        name: "command|getkeys",
        summary: "Returns the keys in a command",
        since: "2.8.13",
        group: Group::Server,
        arity: AtLeast(3),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(getkeys),
        ..DEFAULTS
    },
    Command {
        name: "command|getkeysandflags",
        summary: "Returns the keys in a command, and how it uses them",
        since: "7.0.0",
        group: Group::Server,
        arity: AtLeast(3),
        flags: &[Loading, Stale],
        categories: &[Category::Connection],
        handler: Local(getkeysandflags),
        ..DEFAULTS
    },
    Command {
        name: "object|help",
        summary: "Returns this text",
        since: "6.2.0",
        group: Group::Generic,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "script|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "xgroup|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Stream,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "xinfo|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Stream,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
];

/// `… HELP`, for any command that has subcommands.
pub(super) fn help(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let (name, _) = args.command().split_once('|').expect("`HELP` is a subcommand");
    let command = context.commands.find(name.as_bytes()).expect("a subcommand has its command");

    let usage = format!("{} <subcommand> [<arg> [value] [opt] ...].", name.to_uppercase());
    let lines = context.commands.subcommands(command).iter().flat_map(|subcommand| {
        let own_name = &subcommand.name[name.len() + "|".len()..];
        [own_name.to_uppercase(), format!("    {}.", subcommand.summary)]
    });
    let lines = iter::once(format!("{usage} Subcommands are:")).chain(lines);
    Ok(Reply::Array(lines.map(Reply::Status).collect()))
}

/// `COMMAND`
fn describe_all(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let table = context.commands;
    Ok(Reply::Array(top_level(table).map(|command| describe(table, command)).collect()))
}

/// `COMMAND COUNT`
fn count(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::integer(top_level(context.commands).count()))
}

/// `COMMAND INFO [name …]`
fn info(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    if args.rest().is_empty() {
        return describe_all(context, args);
    }
    let table = context.commands;
    let found = find_all(table, args.rest())?;
    let replies =
        found.map(|command| command.map_or(Reply::Null, |command| describe(table, command)));
    Ok(Reply::Array(replies.collect()))
}

/// `COMMAND DOCS [name …]`
fn docs(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let table = context.commands;
    let commands: Vec<&Command> = match args.rest() {
        [] => top_level(table).collect(),
        names => find_all(table, names)?.flatten().collect(),
    };
    Ok(Reply::Map(commands.into_iter().map(|command| document(table, command)).collect()))
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`
fn list(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let mut commands: Vec<&Command> = context.commands.rows().iter().collect();
    match args.rest() {
        [] => {}
        [keyword, filter, value] if keyword.eq_ignore_ascii_case(b"FILTERBY") => {
            match filter.to_ascii_uppercase().as_slice() {
                b"MODULE" => commands.clear(),
                b"ACLCAT" => {
                    let wanted = format!("@{}", String::from_utf8_lossy(value).to_lowercase());
                    commands.retain(|command| categories(command).any(|name| name == wanted));
                }
                b"PATTERN" if value.len() > PATTERN_BYTES_MAX => {
                    return Err(OpError::PatternTooLong.into());
                }
                b"PATTERN" => {
                    let pattern = Pattern::new(&value.to_ascii_lowercase());
                    commands.retain(|command| pattern.matches(command.name.as_bytes()));
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(Reply::Array(commands.iter().map(|command| Reply::bulk(command.name)).collect()))
}

/// `COMMAND GETKEYS command [argument …]`
fn getkeys(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let command = resolve_with_keys(context.commands, args.rest())?;
    Ok(Reply::Array(command.keys_in(args.rest()).cloned().map(Reply::bulk).collect()))
}

/// `COMMAND GETKEYSANDFLAGS command [argument …]`
fn getkeysandflags(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let command = resolve_with_keys(context.commands, args.rest())?;
    let with_flags = |(position, key): (usize, &Bytes)| {
        Reply::Array(vec![Reply::bulk(key.clone()), key_flags(command, position)])
    };
    Ok(Reply::Array(command.keys_in(args.rest()).enumerate().map(with_flags).collect()))
}

/// The row of the command in `arguments`, if it is a well-formed command with keys.
fn resolve_with_keys<'a>(
    table: &'a Table<Handler>,
    arguments: &[Bytes],
) -> CommandResult<&'a Command> {
    let Ok(command) = table.resolve(arguments) else {
        return Err(CommandError::new("Invalid command specified"));
    };
    if command.keys == Keys::None {
        return Err(CommandError::new("The command has no key arguments"));
    }
    if !command.accepts(arguments.len()) {
        return Err(CommandError::new("Invalid number of arguments specified for command"));
    }
    Ok(command)
}

/// The commands that are no subcommands.
fn top_level(table: &Table<Handler>) -> impl Iterator<Item = &Command> {
    table.rows().iter().filter(|command| !command.is_subcommand())
}

/// Looks up each of the `names` in the command table. The number of names is limited, because a
/// description is much longer than its name: a short command could otherwise ask for a huge reply.
fn find_all<'a>(
    table: &'a Table<Handler>,
    names: &[Bytes],
) -> CommandResult<impl Iterator<Item = Option<&'a Command>>> {
    if names.len() > table.rows().len() {
        return Err(CommandError::new("there are not so many commands"));
    }
    Ok(names.iter().map(|name| table.find(name)))
}

/// A command as `COMMAND INFO` describes it.
fn describe(table: &Table<Handler>, command: &Command) -> Reply {
    let flags = command.flags.iter().filter(|flag| **flag != MayReplicate).map(|flag| flag.name());
    let positions = KeyPositions::of(command);
    let key_specs = positions.map_or_default(|positions| key_specs(command, positions));
    let KeyPositions { first, last, step } = positions.unwrap_or_default();
    let tips = Vec::new();
    let subcommands =
        table.subcommands(command).iter().map(|subcommand| describe(table, subcommand));
    Reply::Array(vec![
        Reply::bulk(command.name),
        Reply::Integer(command.signed_arity()),
        set_of(flags),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        set_of(categories(command)),
        Reply::Array(tips),
        Reply::Array(key_specs),
        Reply::Array(subcommands.collect()),
    ])
}

/// The positions of a command's keys as Redis writes them: a `last` of -1 is the last argument.
#[derive(Clone, Copy, Default)]
struct KeyPositions {
    first: i64,
    last: i64,
    step: i64,
}

impl KeyPositions {
    /// `None` if the command has no keys at fixed positions.
    fn of(command: &Command) -> Option<Self> {
        let signed = |position: usize| i64::try_from(position).expect("a position is small");
        Some(match command.keys {
            Keys::Range { first, last, step } => {
                Self { first: signed(first), last: last.map_or(-1, signed), step: signed(step) }
            }
            Keys::FirstAndCounted | Keys::FirstAndStored | Keys::FirstAndStoredFrom(_) => {
                Self { first: 1, last: 1, step: 1 }
            }
            Keys::AllButLast => Self { first: 1, last: -2, step: 1 },
            _ => return None,
        })
    }
}

/// The key specifications of `command` for `COMMAND INFO`. There are two if the first key has other
/// access flags than the remaining keys, and otherwise one.
fn key_specs(command: &Command, all: KeyPositions) -> Vec<Reply> {
    if command.later_key_flags.is_empty() || all.first == all.last {
        return vec![key_spec(key_flags(command, 0), all)];
    }
    vec![
        key_spec(key_flags(command, 0), KeyPositions { last: all.first, ..all }),
        key_spec(key_flags(command, 1), KeyPositions { first: all.first + 1, ..all }),
    ]
}

/// The *key specification*, with which Redis 7 tells where a command's keys are and how it uses them.
fn key_spec(flags: Reply, KeyPositions { first, last, step }: KeyPositions) -> Reply {
    // In a key specification, `lastkey` is relative to the first key. A negative value counts from
    // the end of the arguments, and stays as it is.
    let last = if last < 0 { last } else { last - first };
    let begin = Reply::map([("index", Reply::Integer(first))]);
    let range = Reply::map([
        ("lastkey", Reply::Integer(last)),
        ("keystep", Reply::Integer(step)),
        ("limit", Reply::Integer(0)),
    ]);
    Reply::map([
        ("flags", flags),
        ("begin_search", Reply::map([("type", Reply::bulk("index")), ("spec", begin)])),
        ("find_keys", Reply::map([("type", Reply::bulk("range")), ("spec", range)])),
    ])
}

/// A command's name, and its documentation as `COMMAND DOCS` gives it.
fn document(table: &Table<Handler>, command: &Command) -> (Reply, Reply) {
    let mut fields = vec![
        ("summary", Reply::bulk(command.summary)),
        ("since", Reply::bulk(command.since)),
        ("group", Reply::bulk(command.group.name())),
    ];
    let subcommands = table.subcommands(command);
    if !subcommands.is_empty() {
        let documents = subcommands.iter().map(|subcommand| document(table, subcommand));
        fields.push(("subcommands", Reply::Map(documents.collect())));
    }
    (Reply::bulk(command.name), Reply::map(fields))
}

fn categories(command: &Command) -> impl Iterator<Item = &'static str> {
    Category::ALL
        .iter()
        .filter(|category| command.is_in(**category))
        .map(|category| category.name())
}

/// The flags of the key at this position among the command's keys.
fn key_flags(command: &Command, position: usize) -> Reply {
    set_of(command.flags_of_key(position).iter().map(|flag| flag.name()))
}

fn set_of(names: impl Iterator<Item = &'static str>) -> Reply {
    Reply::Set(names.map(Reply::status).collect())
}
