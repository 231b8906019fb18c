//! Compiles and runs one script within its budget, and rolls back its writes if it exceeds a limit.

use oarlock_lua::{self as lua, Script};

use super::cache;
use super::host::Host;
use super::replies::{self, ReplyStream};
use crate::budget::{Allowance, Budget};
use crate::commands::context::SCRIPT_REPLY_BYTES;
use crate::commands::prelude::*;
use crate::commands::routing::Scope;
use crate::key::hash;
use crate::libraries::{Function, Library};
use crate::operation::ANSWER_BYTES_MAX;
use crate::operation::Protocol;
use crate::settings::{SCRIPT_MAX_STEPS, SETTINGS};

/// Whether the command that runs a script may write.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    ReadOnly,
    ReadWrite,
}

/// Runs the script whose source is the first argument.
pub(super) fn from_source(
    context: &mut Context<'_>,
    mut args: Args<'_>,
    access: Access,
) -> CommandResult {
    let source = args.take()?;
    let mut input = parse_input(context, args)?;
    let script = compile(context, source)?;
    input.is_cached = context.data.keyspace().script(script.hash().as_bytes()).is_some();
    if access == Access::ReadWrite {
        cache::keep_evaluated(&mut context.data, script.hash(), source);
        if let Some(effects) = context.effects.as_mut().filter(|_| !input.is_cached) {
            effects.new_scripts.push((script.hash().to_owned(), source.clone()));
        }
    }
    run(context, &script, input, access)
}

/// Runs the cached script whose hash is the first argument.
pub(super) fn from_hash(
    context: &mut Context<'_>,
    mut args: Args<'_>,
    access: Access,
) -> CommandResult {
    let hash = args.take()?;
    let mut input = parse_input(context, args)?;
    input.is_cached = true;
    let Some(source) = context.data.keyspace().script(hash) else {
        return Err(CommandError::with_code("NOSCRIPT", "No matching script. Please use EVAL."));
    };
    if lacks_steps_to_compile(context, source, true) {
        return Err(out_of_steps(context));
    }
    let script = Script::compile(source, dialect(context)).map_err(compile_error)?;
    run(context, &script, input, access)
}

/// Runs the function whose name is the first argument.
pub(super) fn from_library(
    context: &mut Context<'_>,
    mut args: Args<'_>,
    access: Access,
) -> CommandResult {
    let not_found = || CommandError::new("Function not found");
    let libraries = context.data.keyspace().settings().libraries();
    let (library, position) = libraries.find_function(args.take()?).ok_or_else(not_found)?;
    args.clone().take_integer().map_err(|_| CommandError::new("Bad number of keys provided"))?;
    let mut input = parse_input(context, args)?;
    input.is_cached = true;

    let least_steps = lua::Library::least_steps(library.load_steps, dialect(context));
    if input.steps < steps_max(context).min(least_steps) {
        return Err(out_of_steps(context));
    }
    let loaded = lua::Library::load(&library.code, dialect(context), lua::STEPS_MAX);
    let script = loaded.ok().and_then(|it| it.script(position)).ok_or_else(not_found)?;
    run(context, &script, input, access)
}

/// Runs the top-level `code` of a function library, which registers its functions. The steps for that are charged to
/// the budget.
pub(super) fn load_library(context: &mut Context<'_>, code: &[u8]) -> CommandResult<Library> {
    let all_steps = steps_max(context).min(lua::STEPS_MAX);
    let steps = steps_left(context).min(all_steps);
    load_within(context, code, steps, all_steps)
}

/// Like [`load_library`], but for `FUNCTION RESTORE`. The library may have been loaded originally under a higher
/// `script-max-steps`, so it gets the highest step limit that any load can have. The caller limits the total steps for
/// all restored libraries.
pub(super) fn restore_library(context: &mut Context<'_>, code: &[u8]) -> CommandResult<Library> {
    let steps = match context.data.budget.allowance {
        Allowance::Full | Allowance::Shared => lua::STEPS_MAX,
        Allowance::FastAttempt | Allowance::Minimal => steps_left(context),
    };
    load_within(context, code, steps, lua::STEPS_MAX)
}

/// Loads a library, allowing it at most `steps`.
///
/// `all_steps` is the limit that the load has with a full budget. `steps` may be lower, for example in a command's
/// short first attempt. If the load fails only because of that lower limit, it can be retried.
fn load_within(
    context: &mut Context<'_>,
    code: &[u8],
    steps: u64,
    all_steps: u64,
) -> CommandResult<Library> {
    let loaded = match lua::Library::load(code, dialect(context), steps) {
        Ok(loaded) => loaded,
        Err(lua::LoadError::Invalid { message, steps }) => {
            context.data.budget.script_steps += steps;
            return Err(CommandError::new(message));
        }
        Err(_) => {
            context.data.budget.script_steps += steps;
            let too_few = out_of_steps(context);
            let setting =
                if all_steps < lua::STEPS_MAX { ", or raise script-max-steps" } else { "" };
            let message = format!(
                "Error registering functions: FUNCTION LOAD timeout after {all_steps} steps; do less \
                 outside the functions{setting}"
            );
            let is_final = steps == all_steps || context.data.budget.allowance == Allowance::Full;
            return Err(if is_final { CommandError::new(message) } else { too_few });
        }
    };

    context.data.budget.script_steps += loaded.steps();
    let functions = loaded.functions().iter().map(|function| Function {
        name: function.name.clone(),
        description: function.description.clone(),
        flags: function.flags.iter().map(ToString::to_string).collect(),
    });
    Ok(Library {
        name: loaded.name().to_owned(),
        code: code.to_vec(),
        load_steps: loaded.steps(),
        functions: functions.collect(),
    })
}

/// Checks that `source` compiles, charges the steps for that, and returns the script's hash.
pub(super) fn check_and_hash(context: &mut Context<'_>, source: &[u8]) -> CommandResult<String> {
    let script = compile(context, source)?;
    context.data.budget.script_steps += script.steps();
    Ok(script.hash().to_owned())
}

/// Parses `key-count [key …] [argument …]` into the input of a script. The input also gets the script's random seed and
/// its step limit.
fn parse_input<'a>(
    context: &Context<'_>,
    mut args: Args<'a>,
) -> CommandResult<lua::ScriptInput<'a, Bytes>> {
    let Ok(key_count) = usize::try_from(args.take_integer()?) else {
        return Err(CommandError::new("Number of keys can't be negative"));
    };
    let Some((keys, arguments)) = args.rest().split_at_checked(key_count) else {
        return Err(CommandError::new("Number of keys can't be greater than number of args"));
    };

    // Including the steps used so far gives each script of a request a different seed.
    let Database { index, clock, budget, .. } = &context.data;
    let seed = [*index, clock.unix_micros(), budget.seed(budget.script_steps)];
    let seed = hash(seed.map(u64::to_le_bytes).as_flattened());
    let mut input = lua::ScriptInput::new(keys, arguments, seed);
    input.steps = steps_left(context);
    Ok(input)
}

/// The most steps that any script may take.
fn steps_max(context: &Context<'_>) -> u64 {
    context.data.keyspace().settings().script_max_steps()
}

/// The most steps that the next script of the request may take.
fn steps_left(context: &Context<'_>) -> u64 {
    context.data.budget.steps_left(steps_max(context), 0)
}

fn dialect(context: &Context<'_>) -> lua::Dialect {
    context.data.rules().script_dialect
}

/// Compiles `source`. The cost of compiling is charged here only if compilation fails. Otherwise it is charged later,
/// as part of running the script.
fn compile(context: &mut Context<'_>, source: &[u8]) -> CommandResult<Script> {
    if lacks_steps_to_compile(context, source, false) {
        return Err(out_of_steps(context));
    }
    Script::compile(source, dialect(context)).map_err(|line| {
        let steps = dialect(context).compile_steps(source);
        context.data.budget.script_steps += steps.min(steps_max(context));
        compile_error(line)
    })
}

/// Whether the budget has too few steps left to compile `source`.
fn lacks_steps_to_compile(context: &Context<'_>, source: &[u8], is_cached: bool) -> bool {
    let left = steps_left(context);
    left < steps_max(context) && left < Script::least_steps(source, dialect(context), is_cached)
}

fn run(
    context: &mut Context<'_>,
    script: &Script,
    input: lua::ScriptInput<'_, Bytes>,
    access: Access,
) -> CommandResult {
    if access == Access::ReadOnly && script.declares_writes() == Some(true) {
        context.data.budget.script_steps += script.steps();
        let message = "Can not execute a script with write flag using *_ro command.";
        return Err(CommandError::new(message));
    }

    let savepoint = context.data.begin();
    let result = run_and_encode(context, script, input, access);
    match result {
        Ok(_) => context.data.commit(savepoint),
        Err(_) => context.data.roll_back(savepoint),
    }
    result
}

/// Returns the script's encoded reply, which is an error reply if the script raised an error. Fails if
/// the script exceeded a limit.
fn run_and_encode(
    context: &mut Context<'_>,
    script: &Script,
    input: lua::ScriptInput<'_, Bytes>,
    access: Access,
) -> CommandResult {
    let has_all_steps = input.steps >= steps_max(context);
    let may_write = script.declares_writes().unwrap_or(access == Access::ReadWrite);
    // A script with a shebang line was checked against `maxmemory` as a whole before it started, so its individual
    // commands are not checked again.
    let full = context.full.filter(|_| script.declares_writes().is_none());
    let is_sharded = context.data.keyspace().sharding.is_on;
    let declared_scope = is_sharded.then(|| Scope::from_keys(input.keys).unwrap_or(Scope::Any));

    // Replies to `redis.call` go to the script, which selects its protocol version independently of the client.
    let client_protocol = std::mem::replace(&mut context.protocol, Protocol::Resp2);
    let reply_stream = ReplyStream::default();
    let mut host = Host { context, may_write, full, declared_scope, exceeded: None, reply_stream };
    let finished = script.run(input, &mut host);
    let exceeded = host.exceeded;
    context.protocol = client_protocol;
    context.data.budget.script_steps += finished.steps;
    context.data.budget.is_out_of_steps |= finished.reply == Err(lua::Exceeded::Steps);

    if finished.reply == Err(lua::Exceeded::Memory) {
        // If this was only the fast attempt (the first run, with a small budget), report it as out of steps, so that
        // the script runs again as a slow command. It can then earn extra budget, which may include the memory that it
        // needs.
        let budget = &mut context.data.budget;
        budget.is_out_of_steps |=
            budget.allowance == Allowance::FastAttempt && budget.rules.gives_credit;
        if budget.allowance != Allowance::FastAttempt {
            context.data.keyspace().long_commands.count_overrun();
        }
    }

    if let Some(error) = exceeded {
        return Err(error.into());
    }
    match finished.reply {
        Ok(reply) => {
            let encoded = replies::from_script(reply).encode(context.protocol);
            check_room_for_reply(context, encoded.len())?;
            Ok(Reply::Encoded(encoded))
        }
        Err(lua::Exceeded::Steps) if !has_all_steps => Err(out_of_steps(context)),
        Err(limit) => Err(limit_error(context, script, limit)),
    }
}

/// The error for a script that has exceeded one of its own limits.
fn limit_error(context: &Context<'_>, script: &Script, limit: lua::Exceeded) -> CommandError {
    let setting = &SETTINGS[SCRIPT_MAX_STEPS];
    let hint = if limit == lua::Exceeded::Steps && setting.level <= context.data.level() {
        format!("; the setting {} allows {}", setting.name, steps_max(context))
    } else {
        String::new()
    };
    let bytes_max = context.data.budget.script_bytes_max();
    let limit = if limit == lua::Exceeded::Memory && bytes_max > lua::MEMORY_BYTES_MAX {
        format!(
            "the script exceeded {bytes_max} bytes of memory (script-max-memory; less if it reads little data)"
        )
    } else {
        limit.to_string()
    };
    let hash = script.hash();
    CommandError::new(format!(
        "{limit}; nothing was done. Do less in one call{hint}. script: {hash}"
    ))
}

/// Fails if a script's reply of `len` bytes does not fit into what is left of the request's reply limit.
///
/// The front end has reserved [`SCRIPT_REPLY_BYTES`] for each script. If all operations of the request share one
/// budget, a longer reply uses space that the other operations may need. It is then accepted only if it leaves half of
/// the reply limit unused.
fn check_room_for_reply(context: &Context<'_>, len: usize) -> CommandResult<()> {
    let is_shared = context.data.budget.allowance == Allowance::Shared;
    let left_for_others =
        if is_shared && len > SCRIPT_REPLY_BYTES { ANSWER_BYTES_MAX / 2 } else { 0 };
    let needed = left_for_others + len;
    if context.data.budget.has_room_for_answer(needed) {
        return Ok(());
    }

    // Only a write needs `TRYAGAIN`. If a read fails with `AnswerTooLarge`, the front end retries it automatically.
    let is_write = context.data.index > 0;
    let unused = || Budget::shared(context.data.rules(), context.data.budget.limits);
    if is_shared && is_write && unused().has_room_for_answer(needed) {
        let message = "other replies of the same batch took too much room; nothing was done";
        return Err(CommandError::with_code("TRYAGAIN", message));
    }
    Err(OpError::AnswerTooLarge.into())
}

/// The error for a script that ran out of steps, but had been given fewer than the configured maximum.
///
/// The function also marks the budget as out of steps. If the request is a `Batch`, the script is then postponed and
/// runs again with a larger budget, so the client does not see this error.
fn out_of_steps(context: &mut Context<'_>) -> CommandError {
    context.data.budget.is_out_of_steps = true;
    let message = "other scripts of the same batch took too many steps; nothing was done";
    CommandError::with_code("TRYAGAIN", message)
}

/// Splits a compiler error, which is a complete error line for the client, into its code and message.
fn compile_error(line: String) -> CommandError {
    let (code, message) = line.split_once(' ').unwrap_or(("ERR", &line));
    CommandError::Other { code: code.to_owned().into(), message: message.to_owned().into() }
}
