//! `FUNCTION` and `FCALL`. A function runs as a script does, within the same limits.
//!
//! A Redis Cluster client sends each change of the function libraries to every master, but Oarlock has only one set of
//! libraries for the whole cluster. A sharded store therefore receives the same change several times, and replies with
//! success to the repetitions.

use super::run;
use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::commands::server::check_flush_mode;
use crate::glob::Pattern;
use crate::libraries::{Function, LIBRARIES_BYTES_MAX, LIBRARIES_STEPS_MAX, Libraries, Library};
use crate::operation::PATTERN_BYTES_MAX;
use crate::rdb;

const FUNCTION: DataCommand = DataCommand {
    since: "7.0.0",
    level: Level::THREE,
    group: Group::Scripting,
    arity: AtLeast(2),
    reply_size: ReplySize::Script,
    ..DEFAULTS
};

const SUBCOMMAND: DataCommand =
    DataCommand { flags: &[NoScript], routing: Routing::Settings, ..FUNCTION };

pub(crate) static COMMANDS: &[DataCommand] = &[
    DataCommand {
        name: "fcall",
        summary: "Runs a function as one atomic step",
        arity: AtLeast(3),
        flags: &[NoScript, Stale, MovableKeys, MayReplicate],
        keys: Keys::CountedAt(2),
        key_flags: &[Rw, Access, Update],
        handler: |context, args| run::from_library(context, args, run::Access::ReadWrite),
        ..FUNCTION
    },
    DataCommand {
        name: "fcall_ro",
        summary: "Runs a function that only reads, outside the log",
        arity: AtLeast(3),
        flags: &[ReadOnly, NoScript, Stale, MovableKeys],
        keys: Keys::CountedAt(2),
        key_flags: &[Ro, Access],
        handler: |context, args| run::from_library(context, args, run::Access::ReadOnly),
        ..FUNCTION
    },
    DataCommand {
        name: "function",
        summary: "Commands about the libraries of functions",
        ..FUNCTION
    },
    DataCommand {
        name: "function|load",
        summary: "Adds or replaces a library",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, NoScript],
        handler: load,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|delete",
        summary: "Removes a library",
        arity: Exactly(3),
        flags: &[Write, NoScript],
        handler: delete,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|flush",
        summary: "Removes all libraries",
        flags: &[Write, NoScript],
        handler: flush,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|list",
        summary: "Describes the libraries and their functions",
        handler: list,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|dump",
        summary: "Returns all libraries in the form that FUNCTION RESTORE takes",
        arity: Exactly(2),
        handler: |context, _| Ok(Reply::Bulk(rdb::dump_libraries(&context.data)?)),
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|restore",
        summary: "Adds the libraries that FUNCTION DUMP returned",
        arity: AtLeast(3),
        flags: &[Write, DenyOom, NoScript],
        handler: restore,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|stats",
        summary: "Counts the libraries and their functions",
        arity: Exactly(2),
        handler: stats,
        ..SUBCOMMAND
    },
    DataCommand {
        name: "function|kill",
        summary: "Never needed: a function ends at its limit of steps",
        arity: Exactly(2),
        handler: kill,
        ..SUBCOMMAND
    },
];

/// `FUNCTION LOAD [REPLACE] code`
fn load(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let options = args.take_many(args.rest().len() - 1)?;
    if let Some(option) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"REPLACE")) {
        return Err(CommandError::new(format!(
            "Unknown option given: {}",
            quoted(option).trim_end()
        )));
    }

    let mut libraries = copy_libraries(&context.data)?;
    let library = run::load_library(context, args.take()?)?;
    let name = library.name.clone();
    if remove_other_version(&context.data, &mut libraries, &library) && options.is_empty() {
        return Err(CommandError::new(format!("Library '{name}' already exists")));
    }
    add_and_store(&mut context.data, libraries, vec![library])?;
    Ok(Reply::bulk(name))
}

/// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`
fn restore(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let payload = args.take()?;
    let policy = args.take_keyword().unwrap_or_else(|| b"APPEND".into());
    args.finish().map_err(|_| too_many_arguments("restore"))?;
    let mut libraries = match policy.as_slice() {
        b"FLUSH" => Libraries::default(),
        b"APPEND" | b"REPLACE" => copy_libraries(&context.data)?,
        _ => {
            let message =
                "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
            return Err(CommandError::new(message));
        }
    };

    // A function may have moved to another library, so all old versions are removed before any new one is added.
    let mut restored = Vec::new();
    let mut restored_bytes = 0;
    for code in rdb::libraries_in(&context.data, payload)? {
        check_steps(context.data.budget.script_steps)?;
        let library = run::restore_library(context, &code)?;
        if remove_other_version(&context.data, &mut libraries, &library) && policy != b"REPLACE" {
            return Err(CommandError::new(format!("Library {} already exists", library.name)));
        }
        restored_bytes += library.to_record().len();
        restored.push(library);
        // The size limit is exceeded, so the restore will fail below. Loading more would only waste memory.
        if restored_bytes > LIBRARIES_BYTES_MAX {
            break;
        }
    }
    add_and_store(&mut context.data, libraries, restored)?;
    Ok(Reply::ok())
}

/// Adds the `new` libraries to `libraries`, and stores the result. Fails without storing anything if the result exceeds
/// a limit.
fn add_and_store(
    data: &mut Database<'_>,
    mut libraries: Libraries,
    new: Vec<Library>,
) -> CommandResult<()> {
    new.into_iter().try_for_each(|library| libraries.insert(library)).map_err(CommandError::new)?;
    check_steps(libraries.iter().map(|library| library.load_steps).sum())?;
    let settings = &mut data.keyspace_mut().settings;
    if libraries.exceed(settings.maxmemory()) {
        return Err(OpError::OutOfMemory.into());
    }
    settings.change_libraries(libraries);
    Ok(())
}

/// Fails if `load_steps`, the total cost of loading a set of libraries, exceeds `LIBRARIES_STEPS_MAX`.
///
/// The same limit applies to the stored libraries and to one `FUNCTION RESTORE`, so that the output of `FUNCTION DUMP`
/// can always be restored.
fn check_steps(load_steps: u64) -> CommandResult<()> {
    if load_steps > LIBRARIES_STEPS_MAX {
        return Err(CommandError::new(format!(
            "all libraries together may take {LIBRARIES_STEPS_MAX} steps to load; do less outside their functions"
        )));
    }
    Ok(())
}

/// Removes the library with the same name as `new` from `libraries`, if there is one.
///
/// Returns true if the client needs the option `REPLACE` for that. In a sharded store, the option is not needed if the
/// old library has identical code.
fn remove_other_version(data: &Database<'_>, libraries: &mut Libraries, new: &Library) -> bool {
    let old = libraries.remove(new.name.as_bytes());
    old.is_some_and(|old| old.code != new.code || !data.keyspace().sharding.is_on)
}

/// `FUNCTION DELETE library`
fn delete(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut libraries = copy_libraries(&context.data)?;
    if libraries.remove(args.take()?).is_some() {
        context.data.keyspace_mut().settings.change_libraries(libraries);
    } else if !context.data.keyspace().sharding.is_on {
        return Err(CommandError::new("Library not found"));
    }
    Ok(Reply::ok())
}

/// `FUNCTION FLUSH [SYNC | ASYNC]`
fn flush(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    if args.rest().len() > 1 {
        return Err(too_many_arguments("flush"));
    }
    check_flush_mode(args)
        .map_err(|_| CommandError::new("FUNCTION FLUSH only supports SYNC|ASYNC option"))?;
    let settings = &mut context.data.keyspace_mut().settings;
    if settings.library_count() > 0 {
        settings.change_libraries(Libraries::default());
    }
    Ok(Reply::ok())
}

/// Copies the stored libraries, and charges the budget for the copy. Commands change this copy, so that a failure
/// leaves the stored libraries untouched.
fn copy_libraries(data: &Database<'_>) -> Result<Libraries, OpError> {
    let libraries = data.keyspace().settings().libraries();
    data.budget.charge(Work::Sort { count: libraries.function_count(), len: 0 })?;
    data.budget.charge(Work::Duplicate { len: libraries.bytes() })?;
    Ok(libraries.clone())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
fn list(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let mut has_code = false;
    let mut pattern = None;
    while let Some(option) = args.take_optional() {
        match option.to_ascii_uppercase().as_slice() {
            b"WITHCODE" if !has_code => has_code = true,
            b"LIBRARYNAME" if pattern.is_none() => {
                let text = args
                    .take()
                    .map_err(|_| CommandError::new("library name argument was not given"))?;
                if text.len() > PATTERN_BYTES_MAX {
                    return Err(OpError::PatternTooLong.into());
                }
                context.data.budget.charge(Work::BeginScan { pattern_len: text.len() })?;
                pattern = Some(Pattern::new(&text.to_ascii_lowercase()));
            }
            _ => return Err(CommandError::new(format!("Unknown argument {}", quoted(option)))),
        }
    }

    let data = &context.data;
    let mut items = Items::default();
    for library in data.keyspace().settings().libraries().iter() {
        let (is_match, work) =
            Pattern::scan(pattern.as_ref(), library.name.to_ascii_lowercase().as_bytes());
        data.budget.charge(work)?;
        if is_match {
            items.push(describe_library(data, library, has_code)?);
        }
    }
    Ok(items.into_array())
}

fn describe_library(data: &Database<'_>, library: &Library, has_code: bool) -> CommandResult {
    let functions = library.functions.iter().map(|function| describe_function(data, function));
    let mut fields = vec![
        ("library_name", data.bulk(library.name.as_bytes())?),
        ("engine", Reply::bulk("LUA")),
        ("functions", functions.collect::<Result<Items, _>>()?.into_array()),
    ];
    if has_code {
        fields.push(("library_code", data.bulk(&library.code)?));
    }
    Ok(Reply::map(fields))
}

fn describe_function(data: &Database<'_>, function: &Function) -> CommandResult {
    let Function { name, description, flags } = function;
    Ok(Reply::map([
        ("name", data.bulk(name.as_bytes())?),
        ("description", description.as_ref().map_or(Ok(Reply::Null), |text| data.bulk(text))?),
        ("flags", Reply::Set(flags.iter().map(|flag| Reply::status(flag)).collect())),
    ]))
}

/// `FUNCTION STATS`
fn stats(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let settings = context.data.keyspace().settings();
    let counts = Reply::map([
        ("libraries_count", Reply::integer(settings.library_count())),
        ("functions_count", Reply::integer(settings.function_count())),
    ]);
    Ok(Reply::map([("running_script", Reply::Null), ("engines", Reply::map([("LUA", counts)]))]))
}

/// `FUNCTION KILL` and `SCRIPT KILL`. They always fail with `NOTBUSY`: the state machine runs one command at a time, so
/// no script can be running now.
pub(super) fn kill(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Err(CommandError::with_code("NOTBUSY", "No scripts in execution right now."))
}

fn too_many_arguments(subcommand: &str) -> CommandError {
    CommandError::new(format!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try FUNCTION HELP."
    ))
}

#[cfg(all(test, feature = "scripts"))]
mod tests;
