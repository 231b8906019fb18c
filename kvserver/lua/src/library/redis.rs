//! The library `redis`: commands, reply helpers, logging and SHA-1.

use std::borrow::Cow;

use super::base::charge_scan;
use crate::context::{Reply, Settings};
use crate::convert::{push_reply, single_line, wrap};
use crate::number::PRINT_STEPS;
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Fault, Item, Result, Stack};

/// The fixed cost of a command, in addition to the cost of its arguments and the cost that the host
/// reports.
const COMMAND_STEPS: usize = 100;

/// The rate at which the bytes of a command's arguments are charged. It is more expensive than copying them, because
/// the store may keep the bytes. At this rate, a script with `STEPS_MAX` steps can pass at most 60 MB to the store.
const ARGUMENT_BYTES_PER_STEP: usize = 2;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("acl_check_cmd", acl_check_cmd),
    ("breakpoint", |lua| lua.return_one(Item::Boolean(false))),
    ("call", |lua| if command(lua)? { Ok(Values(1)) } else { Err(Fault::Thrown) }),
    ("debug", |_| Ok(Values(0))),
    ("error_reply", error_reply),
    ("log", log),
    ("pcall", |lua| command(lua).map(|_| Values(1))),
    ("replicate_commands", |lua| lua.return_one(Item::Boolean(true))),
    ("set_repl", set_repl),
    ("setresp", setresp),
    ("sha1hex", sha1hex),
    ("status_reply", status_reply),
];

pub(super) const CONSTANTS: &[(&str, Item<'_>)] = &[
    ("LOG_DEBUG", Item::Number(0.0)),
    ("LOG_VERBOSE", Item::Number(1.0)),
    ("LOG_NOTICE", Item::Number(2.0)),
    ("LOG_WARNING", Item::Number(3.0)),
    ("REPL_NONE", Item::Number(0.0)),
    ("REPL_AOF", Item::Number(1.0)),
    ("REPL_SLAVE", Item::Number(2.0)),
    ("REPL_REPLICA", Item::Number(2.0)),
    ("REPL_ALL", Item::Number(3.0)),
    ("REDIS_VERSION", Item::String(b"7.4.0")),
    ("REDIS_VERSION_NUM", Item::Number(0x07_04_00 as f64)),
];

/// The constants that Valkey has added, with the version that is nearest to Redis 7.4.
pub(crate) const VALKEY_CONSTANTS: &[(&str, Item<'_>)] = &[
    ("SERVER_NAME", Item::String(b"oarlock")),
    ("VALKEY_VERSION", Item::String(b"8.0.0")),
    ("VALKEY_VERSION_NUM", Item::Number(0x08_00_00 as f64)),
];

/// The SHA-1 of `bytes` in hexadecimal. `EVALSHA` names a script by the SHA-1 of its source.
pub fn sha1_hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

/// Returns the table `{err = 'ERR text'}` as the function's result.
fn return_error(lua: &mut Stack<'_>, text: &str) -> Result<Return> {
    push_reply(lua, &Reply::Error(format!("ERR {text}"))).map(|()| Values(1))
}

/// Raises the table `{err = 'ERR text'}` as an error.
pub(crate) fn throw(lua: &mut Stack<'_>, text: &str) -> Result<Return> {
    return_error(lua, text).and(Err(Fault::Thrown))
}

/// `redis.call` and `redis.pcall`: replaces the command on the stack with its reply, and returns
/// whether the command succeeded.
fn command(lua: &mut Stack<'_>) -> Result<bool> {
    let reply = execute(lua)?;
    lua.resize(0);
    push_reply(lua, &reply)?;
    Ok(!matches!(reply, Reply::Error(_)))
}

/// Lets the host execute the command whose name and arguments are on the stack.
fn execute(lua: &Stack<'_>) -> Result<Reply> {
    let reject = |text| Ok(Reply::Error(format!("ERR {text}")));
    lua.spend(COMMAND_STEPS)?;
    if lua.len() == 0 {
        return reject("Please specify at least one argument for this redis lib call");
    }

    let mut arguments = Vec::with_capacity(lua.len() as usize);
    for at in 1..=lua.len() {
        let argument = match lua.item(at) {
            Item::String(text) => Cow::Borrowed(text),
            Item::Number(number) => (lua.rules().numbers.argument_text)(number).into_bytes().into(),
            _ => return reject("Lua redis lib command arguments must be strings or integers"),
        };
        let is_string = matches!(argument, Cow::Borrowed(_));
        let steps = if is_string { lua.rules().costs.string_argument } else { PRINT_STEPS };
        lua.spend(steps + argument.len() / ARGUMENT_BYTES_PER_STEP)?;
        arguments.push(argument);
    }

    let command: Vec<&[u8]> = arguments.iter().map(AsRef::as_ref).collect();
    let (reply, steps) = lua.with_host(|host| host.call(&command));
    lua.refresh_limits(steps);
    lua.spend(steps as usize)?;
    Ok(reply)
}

/// `redis.acl_check_cmd(name, ...)`: whether the script's user may run this command.
fn acl_check_cmd(lua: &mut Stack<'_>) -> Result<Return> {
    if !matches!(lua.item(1), Item::String(name) if lua.with_host(|host| host.knows(name))) {
        return throw(lua, "Invalid command passed to redis.acl_check_cmd()");
    }

    let text_at = |at| match lua.item(at) {
        Item::String(text) => Cow::Borrowed(text),
        // Truncating to an integer is harmless. The only numeric argument that affects an ACL check is a count of keys.
        Item::Number(number) => (number as i64).to_string().into_bytes().into(),
        _ => Cow::default(),
    };
    let arguments: Vec<_> = (1..=lua.len()).map(text_at).collect();
    let command: Vec<&[u8]> = arguments.iter().map(AsRef::as_ref).collect();
    let (is_allowed, steps) = lua.with_host(|host| host.allows(&command));
    lua.spend(steps as usize)?;
    lua.return_one(Item::Boolean(is_allowed))
}

/// `redis.error_reply(text)`. The first word is the error code; a text of one word gets `ERR`.
fn error_reply(lua: &mut Stack<'_>) -> Result<Return> {
    charge_scan(lua)?;
    let (1, Item::String(text)) = (lua.len(), lua.item(1)) else {
        return return_error(lua, "wrong number or type of arguments");
    };

    let text = String::from_utf8_lossy(text.trim_prefix(b"-"));
    let (code, message) = text.split_once(' ').unwrap_or(("ERR", &text));
    let reply = Reply::Error(format!("{code} {}", message.trim_matches(['\r', '\n'])));
    push_reply(lua, &reply).map(|()| Values(1))
}

/// `redis.status_reply(text)`.
fn status_reply(lua: &mut Stack<'_>) -> Result<Return> {
    match (lua.len(), lua.item(1)) {
        (1, Item::String(_)) => wrap(lua, "ok").map(|()| Values(1)),
        _ => return_error(lua, "wrong number or type of arguments"),
    }
}

/// `redis.log(level, ...)`. The cost and the effect on the heap must not depend on this node's log
/// level, so the line is built even if the logger discards it.
fn log(lua: &mut Stack<'_>) -> Result<Return> {
    const LINE_STEPS: usize = 2000;
    const LINE_BYTES_MAX: usize = 1024;

    let level = match lua.integer(1) {
        _ if lua.len() < 2 => return throw(lua, "redis.log() requires two arguments or more."),
        Ok(0) => log::Level::Trace,
        Ok(1) => log::Level::Debug,
        Ok(2) => log::Level::Info,
        Ok(3) => log::Level::Warn,
        Ok(_) => return throw(lua, "Invalid debug level."),
        Err(_) => return throw(lua, "First argument must be a number (log level)."),
    };

    let parts = (2..=lua.len()).filter_map(|at| lua.string(at).ok());
    let joined = parts.flat_map(|part| b" ".iter().chain(part));
    let text: Vec<u8> = joined.copied().take(LINE_BYTES_MAX).collect();
    lua.spend(LINE_STEPS)?;
    log::log!(level, "script:{}", single_line(&text));
    Ok(Values(0))
}

/// `redis.set_repl(flags)`: accepted without effect, since every node executes every write.
fn set_repl(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.integer(1).unwrap_or(0) {
        _ if lua.len() != 1 => throw(lua, "redis.set_repl() requires one argument."),
        0..=3 => Ok(Values(0)),
        _ => throw(
            lua,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ),
    }
}

/// `redis.setresp(version)`: chooses the protocol by which replies are converted.
fn setresp(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.integer(1) {
        _ if lua.len() != 1 => throw(lua, "redis.setresp() requires one argument."),
        Ok(version @ (2 | 3)) => {
            lua.settings().update(|settings| Settings { is_resp3: version == 3, ..settings });
            lua.with_host(|host| host.set_resp3(version == 3));
            Ok(Values(0))
        }
        _ => throw(lua, "RESP version must be 2 or 3."),
    }
}

/// `redis.sha1hex(text)`.
fn sha1hex(lua: &mut Stack<'_>) -> Result<Return> {
    const BASE_STEPS: usize = 50;
    const BYTES_HASHED_PER_STEP: usize = 2;

    if lua.len() != 1 {
        return throw(lua, "wrong number of arguments");
    }
    let text = lua.string(1).unwrap_or_default();
    lua.spend(BASE_STEPS + text.len() / BYTES_HASHED_PER_STEP)?;
    lua.return_one(Item::String(sha1_hex(text).as_bytes()))
}
