//! `CONFIG SET` and `CONFIG GET` for the cluster-wide settings, which are part of the replicated state.
//!
//! The front end handles the other subcommands of `CONFIG`. It also adds the node's local parameters to the reply of
//! `CONFIG GET`.

use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::glob::Pattern;
use crate::operation::PATTERN_BYTES_MAX;
use crate::reserve_keys::ReserveKeys;
use crate::settings::{RESERVE_KEYS, RESERVE_USERS, SETTINGS, parse_user_names};

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "config",
        summary: "Tells and changes the settings",
        since: "2.0.0",
        level: Level::TWO,
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    DataCommand {
        name: "config|get",
        summary: "Returns the settings that match one of the patterns",
        since: "2.0.0",
        level: Level::TWO,
        group: Group::Server,
        arity: AtLeast(3),
        flags: &[Admin, NoScript, Loading, Stale],
        routing: Routing::Settings,
        handler: config_get,
        ..DEFAULTS
    },
    DataCommand {
        name: "config|set",
        summary: "Changes settings of the whole cluster, all or none",
        since: "2.0.0",
        level: Level::TWO,
        group: Group::Server,
        arity: AtLeast(4),
        flags: &[Admin, NoScript, Loading, Stale, MayReplicate],
        routing: Routing::Settings,
        to_operation: Some(without_secrets),
        handler: config_set,
        ..DEFAULTS
    },
];

/// The parameters that a node reports in `CONFIG GET` in addition to the replicated settings. `CONFIG SET` rejects them
/// as immutable, unless the current feature level has a replicated setting of the same name.
pub const FIXED_PARAMETERS: [&str; 12] = [
    "appendfsync",
    "appendonly",
    "databases",
    "maxclients",
    "maxmemory-clients",
    "proto-max-bulk-len",
    "replica-read-only",
    "replicaof",
    "save",
    "slave-read-only",
    "slaveof",
    "timeout",
];

/// The parameters with which Redis chooses the internal encoding of a value, and their defaults. Oarlock has only one
/// encoding for each type. Because tools and test suites set these parameters, `CONFIG SET` accepts any integer for
/// them, and ignores it.
pub const ENCODING_PARAMETERS: [(&str, &str); 17] = [
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "128"),
    ("hash-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

/// The parameters that tune Redis's key eviction. At feature levels that support key eviction, `CONFIG SET` accepts any
/// integer for them, and ignores it.
const EVICTION_PARAMETERS: [&str; 4] =
    ["lfu-decay-time", "lfu-log-factor", "maxmemory-eviction-tenacity", "maxmemory-samples"];

/// `CONFIG GET pattern [pattern …]`
fn config_get(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let pattern_len = args.rest().iter().map(|pattern| pattern.len()).sum();
    context.data.budget.charge(Work::BeginScan { pattern_len })?;

    let is_wanted = parameter_filter(args.rest())?;
    let pairs = context.data.keyspace().settings().pairs_at(context.data.level());
    let wanted = pairs.filter(|(name, _)| is_wanted(name));
    Ok(Reply::map(wanted.map(|(name, value)| (name, Reply::bulk(value)))))
}

/// Returns a predicate that checks whether a name matches one of the `patterns` of `CONFIG GET`, ignoring case.
pub fn parameter_filter(patterns: &[Bytes]) -> CommandResult<impl Fn(&str) -> bool + use<>> {
    if patterns.iter().map(|pattern| pattern.len()).sum::<usize>() > PATTERN_BYTES_MAX {
        return Err(OpError::PatternTooLong.into());
    }
    let patterns = patterns.iter().filter(|pattern| !pattern.is_empty());
    let patterns: Vec<_> =
        patterns.map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())).collect();
    Ok(move |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes())))
}

/// Blanks all arguments after the first unknown parameter name, to keep passwords out of the Raft log.
///
/// The value of an unknown parameter may be a secret, as with `requirepass`. Blanking does not change the reply,
/// because `CONFIG SET` fails at the unknown name anyway.
#[expect(clippy::unnecessary_wraps, reason = "the command's row needs this type")]
fn without_secrets(words: &mut [Bytes]) -> CommandResult<Option<Op>> {
    let is_known = |name: &[u8]| {
        let settings = SETTINGS.iter().map(|setting| setting.name);
        let mut all = settings
            .chain(FIXED_PARAMETERS)
            .chain(EVICTION_PARAMETERS)
            .chain(ENCODING_PARAMETERS.map(|(name, _)| name));
        all.any(|known| known.as_bytes().eq_ignore_ascii_case(name))
    };
    if let Some(unknown) = (2..words.len()).step_by(2).find(|at| !is_known(&words[*at])) {
        words[unknown + 1..].fill("".into());
    }
    Ok(None)
}

/// `CONFIG SET name value [name value …]`
fn config_set(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let pairs = args.pairs().map_err(|_| CommandError::Syntax)?;
    // Test suites send `CONFIG SET save ""` to turn off Redis's periodic RDB dumps. Oarlock writes no such dumps, so
    // this pair is accepted and ignored.
    let pairs = pairs
        .iter()
        .filter(|[name, text]| !(name.eq_ignore_ascii_case(b"save") && text.is_empty()));
    let (ignored, pairs): (Vec<_>, Vec<_>) = pairs.partition(|[name, _]| {
        let eviction_settings =
            EVICTION_PARAMETERS.into_iter().filter(|_| context.data.rules().can_evict);
        let mut all = eviction_settings.chain(ENCODING_PARAMETERS.map(|(known, _)| known));
        all.any(|known| known.as_bytes().eq_ignore_ascii_case(name))
    });

    // As in Redis, a wrong name is reported before a wrong value.
    let mut positions = Vec::new();
    for [name, _] in &pairs {
        let position = position_of(name, context.data.level())?;
        if positions.contains(&position) {
            return Err(failed(name, "duplicate parameter"));
        }
        positions.push(position);
    }

    let mut new_values = Vec::new();
    let mut reserve_keys = None;
    let mut reserve_users = None;
    for (position, [_, text]) in positions.into_iter().zip(pairs) {
        let setting = SETTINGS[position].at(context.data.level());
        let refusal = |why: String| failed(setting.name.as_bytes(), &why);
        let value = setting.parse(text).map_err(refusal)?;
        let memory_bytes = context.data.keyspace().settings().member_memory();
        setting.check_memory(value, memory_bytes).map_err(refusal)?;
        new_values.push((position, value));
        if position == RESERVE_KEYS {
            reserve_keys = Some(ReserveKeys::parse(text).map_err(refusal)?);
        }
        if position == RESERVE_USERS {
            reserve_users = Some(parse_user_names(text).map_err(refusal)?);
        }
    }

    if let Some([name, _]) = ignored.iter().find(|[_, text]| parse_integer(text).is_none()) {
        return Err(failed(name, "argument couldn't be parsed into an integer"));
    }

    if let Some(keys) = reserve_keys {
        context.data.keyspace_mut().settings.set_reserve_keys(keys);
    }
    if let Some(names) = reserve_users {
        context.data.keyspace_mut().settings.set_reserve_users(names);
    }
    if !new_values.is_empty() {
        context.data.keyspace_mut().settings.change(&new_values);
    }
    Ok(Reply::ok())
}

/// The lowest feature level at which all name-value pairs of a `CONFIG SET` are valid. `words` is the whole command.
/// Pairs that are invalid at every level do not affect the result.
pub fn level_of_change(words: &[Bytes]) -> Level {
    let level_of = |[name, text]: &[Bytes; 2]| {
        let setting = SETTINGS.iter().find(|row| row.name.as_bytes().eq_ignore_ascii_case(name))?;
        let mut levels = (setting.level.number()..=Level::HIGHEST.number()).map(Level::new);
        levels.find(|level| setting.at(*level).parse(text).is_ok())
    };
    let (pairs, _) = words.as_chunks();
    pairs.iter().skip(1).filter_map(level_of).max().unwrap_or_default()
}

/// The index of the setting `name` in `SETTINGS`. Fails if the setting does not exist at this feature `level`.
fn position_of(name: &[u8], level: Level) -> CommandResult<usize> {
    let is_named = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
    let position = SETTINGS.iter().position(|row| row.level <= level && is_named(row.name));
    if position.is_none() && FIXED_PARAMETERS.into_iter().any(is_named) {
        return Err(failed(name, "can't set immutable config"));
    }
    position.ok_or_else(|| {
        let name = quoted(name);
        CommandError::new(format!(
            "Unknown option or number of arguments for CONFIG SET - '{name}'"
        ))
    })
}

fn failed(name: &[u8], why: &str) -> CommandError {
    let name = quoted(name);
    CommandError::new(format!("CONFIG SET failed (possibly related to argument '{name}') - {why}"))
}
