//! Commands about the server: `COMMAND` and the `HELP` of commands with subcommands, `CONFIG`, and `RAFT`.

use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::key::DATABASES;
use oarlock_keyspace::reply::Reply;
use oarlock_keyspace::{Bytes, OpError, PATTERN_BYTES_MAX, VALUE_BYTES_MAX};

use super::{Commands, Context, Spec};
use crate::resp::parse::Words;

/// `CONFIG SET` and `CONFIG REWRITE`.
pub(crate) fn read_only(_: &mut Context<'_>, _: Words) -> Reply {
    Reply::error("the configuration is given when a node is started")
}

/// Sets the counters of `INFO` to zero.
pub(crate) fn resetstat(context: &mut Context<'_>, _: Words) -> Reply {
    context.front.stats.reset();
    Reply::ok()
}

pub(crate) fn get(context: &mut Context<'_>, words: Words) -> Reply {
    let patterns = &words[2..];
    if patterns.iter().map(|pattern| pattern.len()).sum::<usize>() > PATTERN_BYTES_MAX {
        return Reply::error(OpError::PatternTooLong);
    }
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
    let patterns: Vec<Pattern> =
        patterns.iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())).collect();
    let wanted = |name: &str| patterns.iter().any(|p| p.matches(name.as_bytes()));
    let found = parameters.into_iter().filter(|(name, _)| wanted(name));
    Reply::map(found.map(|(name, value)| (name, Reply::bulk(value))))
}

/// `COMMAND`.
pub(crate) fn all(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::Array(commands(context).map(|spec| row(context.commands, spec)).collect())
}

/// The commands that are no subcommands.
fn commands(context: &Context<'_>) -> impl Iterator<Item = &'static Spec> + use<> {
    context.commands.0.iter().filter(|spec| !spec.is_subcommand())
}

pub(crate) fn count(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::count(commands(context).count())
}

/// Why there is no reply on so many commands: each takes much more room than its name.
fn too_many(context: &Context<'_>, names: &[Bytes]) -> Option<Reply> {
    let is_too_many = names.len() > context.commands.0.len();
    is_too_many.then(|| Reply::error("there are not so many commands"))
}

/// `COMMAND INFO [name …]`.
pub(crate) fn info(context: &mut Context<'_>, words: Words) -> Reply {
    let names = &words[2..];
    if names.is_empty() {
        return all(context, words);
    }
    let describe = |name: &Bytes| {
        context.commands.find(name).map_or(Reply::Null, |spec| row(context.commands, spec))
    };
    too_many(context, names).unwrap_or_else(|| Reply::Array(names.iter().map(describe).collect()))
}

/// `COMMAND DOCS [name …]`.
pub(crate) fn docs(context: &mut Context<'_>, words: Words) -> Reply {
    let names = &words[2..];
    let docs = |spec| docs_of(context.commands, spec);
    if names.is_empty() {
        return Reply::Map(commands(context).map(docs).collect());
    }
    too_many(context, names).unwrap_or_else(|| {
        Reply::Map(names.iter().filter_map(|name| context.commands.find(name)).map(docs).collect())
    })
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`.
pub(crate) fn list(context: &mut Context<'_>, words: Words) -> Reply {
    let wanted: Box<dyn Fn(&Spec) -> bool> = match &words[2..] {
        [] => Box::new(|_| true),
        [filter_by, kind, value] if filter_by.eq_ignore_ascii_case(b"FILTERBY") => {
            match kind.to_ascii_uppercase().as_slice() {
                b"MODULE" => Box::new(|_| false),
                b"ACLCAT" => {
                    let wanted = String::from_utf8_lossy(value).to_lowercase();
                    Box::new(move |spec| categories(spec).any(|category| category[1..] == wanted))
                }
                b"PATTERN" if value.len() > PATTERN_BYTES_MAX => {
                    return Reply::error(OpError::PatternTooLong);
                }
                b"PATTERN" => {
                    let pattern = value.to_ascii_lowercase();
                    Box::new(move |spec| Pattern::new(&pattern).matches(spec.name.as_bytes()))
                }
                _ => return Reply::error("syntax error"),
            }
        }
        _ => return Reply::error("syntax error"),
    };
    let found = context.commands.0.iter().filter(|spec| wanted(spec));
    Reply::Array(found.map(|spec| Reply::bulk(spec.name)).collect())
}

/// `COMMAND GETKEYS command [argument …]`.
pub(crate) fn getkeys(context: &mut Context<'_>, words: Words) -> Reply {
    let key = |_: &Spec, key: &Bytes| Reply::bulk(key.clone());
    keys_of(context, &words[2..], key)
}

/// `COMMAND GETKEYSANDFLAGS command [argument …]`.
pub(crate) fn getkeysandflags(context: &mut Context<'_>, words: Words) -> Reply {
    let key = |spec: &Spec, key: &Bytes| {
        Reply::Array(vec![Reply::bulk(key.clone()), set_of(spec.key_flags.split(' '))])
    };
    keys_of(context, &words[2..], key)
}

fn keys_of(context: &Context<'_>, words: &[Bytes], show: fn(&Spec, &Bytes) -> Reply) -> Reply {
    let Ok(spec) = context.commands.resolve(words) else {
        return Reply::error("Invalid command specified");
    };
    if spec.keys.0 == 0 && !spec.has_flag("movablekeys") {
        return Reply::error("The command has no key arguments");
    }
    if !spec.takes(words.len()) {
        return Reply::error("Invalid number of arguments specified for command");
    }
    Reply::Array(spec.keys_in(words).map(|key| show(spec, key)).collect())
}

/// `… HELP`, for each command that has subcommands.
pub(crate) fn help(context: &mut Context<'_>, words: Words) -> Reply {
    let name = String::from_utf8_lossy(&words[0]).to_uppercase();
    let subcommands =
        context.commands.find(&words[0]).map(|spec| context.commands.subcommands(spec));
    let head = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    let lines = subcommands.unwrap_or_default().iter().flat_map(|spec| {
        [spec.name[name.len() + 1..].to_uppercase(), format!("    {}.", spec.summary)]
    });
    Reply::Array(std::iter::once(head).chain(lines).map(Reply::Status).collect())
}

/// The access categories of a command, in Redis's order.
fn categories(spec: &Spec) -> impl Iterator<Item = &'static str> {
    const ALL: [&str; 12] = [
        "@keyspace",
        "@read",
        "@write",
        "@string",
        "@bitmap",
        "@admin",
        "@fast",
        "@slow",
        "@dangerous",
        "@connection",
        "@transaction",
        "@scripting",
    ];
    let (group, flags) = (spec.group, spec.flags);
    let has = move |wanted: &str| flags.split(' ').any(|flag| flag == wanted);
    let follows = move |category: &str| match category {
        "@keyspace" => group == "generic" && !has("noscript") && !has("@connection"),
        "@read" => has("readonly"),
        "@write" => has("write"),
        "@string" => group == "string",
        "@bitmap" => group == "bitmap",
        "@admin" | "@dangerous" => has("admin"),
        "@fast" => has("fast"),
        "@slow" => !has("fast"),
        // A command with subcommands has no categories but this: they have their own.
        "@connection" => group == "connection" && !flags.is_empty(),
        "@transaction" => group == "transactions",
        "@scripting" => group == "scripting",
        _ => false,
    };
    ALL.into_iter().filter(move |category| follows(category) || has(category))
}

fn set_of(items: impl Iterator<Item = &'static str>) -> Reply {
    Reply::Set(items.filter(|item| !item.is_empty()).map(Reply::status).collect())
}

/// Name, arity, flags, first key, last key, step, categories, tips (there are none), key specifications,
/// subcommands.
fn row(commands: &Commands, spec: &Spec) -> Reply {
    let (first, last, step) = spec.keys;
    let subcommands = commands.subcommands(spec).iter().map(|sub| row(commands, sub)).collect();
    Reply::Array(vec![
        Reply::bulk(spec.name),
        Reply::Integer(spec.arity),
        set_of(spec.flags.split(' ').filter(|flag| !flag.starts_with('@'))),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        set_of(categories(spec)),
        Reply::Array(Vec::new()),
        Reply::Array(key_specification(spec).into_iter().collect()),
        Reply::Array(subcommands),
    ])
}

/// How to find the keys of a command: from which word to which, and what is done with them.
fn key_specification(spec: &Spec) -> Option<Reply> {
    let (first, last, step) = spec.keys;
    // Counted from the first key, if it is not from the end.
    let last = if last < 0 { last } else { last - first };
    let range = [("lastkey", last), ("keystep", step), ("limit", 0)];
    let begin = Reply::map([("index", Reply::Integer(first))]);
    (first > 0).then(|| {
        Reply::map([
            ("flags", set_of(spec.key_flags.split(' '))),
            ("begin_search", Reply::map([("type", Reply::bulk("index")), ("spec", begin)])),
            (
                "find_keys",
                Reply::map([
                    ("type", Reply::bulk("range")),
                    ("spec", Reply::map(range.map(|(name, n)| (name, Reply::Integer(n))))),
                ]),
            ),
        ])
    })
}

fn docs_of(commands: &Commands, spec: &Spec) -> (Reply, Reply) {
    let fields = [("summary", spec.summary), ("since", spec.since), ("group", spec.group)];
    let mut fields: Vec<(Reply, Reply)> =
        fields.into_iter().map(|(name, text)| (Reply::bulk(name), Reply::bulk(text))).collect();
    let subcommands = commands.subcommands(spec);
    if !subcommands.is_empty() {
        let docs = subcommands.iter().map(|sub| docs_of(commands, sub)).collect();
        fields.push((Reply::bulk("subcommands"), Reply::Map(docs)));
    }
    (Reply::bulk(spec.name), Reply::Map(fields))
}

pub(crate) fn status(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::Text(context.front.store.status().to_string())
}
