//! The library `redis`.

use std::borrow::Cow;

use super::base::scans;
use crate::context::{Reply, Settings};
use crate::convert::{line, push_reply, wrap};
use crate::number::{self, PRINT_STEPS};
use crate::vm::calls::Return::Values;
use crate::vm::calls::{Native, Return};
use crate::vm::stack::{Fault, Item, Result, Stack};

/// What each command costs at least.
const COMMAND_STEPS: usize = 100;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("acl_check_cmd", acl_check_cmd),
    ("breakpoint", |lua| lua.result(Item::Boolean(false))),
    ("call", |lua| if command(lua)? { Ok(Values(1)) } else { Err(Fault::Thrown) }),
    ("debug", |_| Ok(Values(0))),
    ("error_reply", error_reply),
    ("log", log),
    ("pcall", |lua| command(lua).map(|_| Values(1))),
    ("replicate_commands", |lua| lua.result(Item::Boolean(true))),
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

/// The SHA-1 of `bytes` in hexadecimal digits: for a script, its name in `EVALSHA`.
pub fn sha1_hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

fn return_error(lua: &mut Stack<'_>, text: &str) -> Result<Return> {
    push_reply(lua, &Reply::Error(format!("ERR {text}"))).map(|()| Values(1))
}

fn throw(lua: &mut Stack<'_>, text: &str) -> Result<Return> {
    return_error(lua, text).and(Err(Fault::Thrown))
}

/// Replaces the words of a command by its reply. Returns whether the command has succeeded.
fn command(lua: &mut Stack<'_>) -> Result<bool> {
    let reply = execute(lua)?;
    lua.resize(0);
    push_reply(lua, &reply)?;
    Ok(!matches!(reply, Reply::Error(_)))
}

fn execute(lua: &Stack<'_>) -> Result<Reply> {
    let refuse = |text| Ok(Reply::Error(format!("ERR {text}")));
    lua.spend(COMMAND_STEPS)?;
    if lua.len() == 0 {
        return refuse("Please specify at least one argument for this redis lib call");
    }
    let mut words = Vec::with_capacity(lua.len() as usize);
    for at in 1..=lua.len() {
        let word = match lua.item(at) {
            Item::String(text) => Cow::Borrowed(text),
            Item::Number(number) => number::print(number, 17).into_bytes().into(),
            _ => return refuse("Lua redis lib command arguments must be strings or integers"),
        };
        // Dearer than a copy, since the store may keep the word: one run hands over 60 MB at most.
        lua.spend(PRINT_STEPS + word.len() / 2)?;
        words.push(word);
    }
    let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
    let (reply, steps) = lua.with_host(|host| host.call(&words));
    lua.spend(steps as usize).map(|()| reply)
}

/// There is one user, who may run every command.
fn acl_check_cmd(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.item(1) {
        Item::String(name) if lua.with_host(|host| host.knows(name)) => {
            lua.result(Item::Boolean(true))
        }
        _ => throw(lua, "Invalid command passed to redis.acl_check_cmd()"),
    }
}

fn error_reply(lua: &mut Stack<'_>) -> Result<Return> {
    scans(lua)?;
    let (1, Item::String(text)) = (lua.len(), lua.item(1)) else {
        return return_error(lua, "wrong number or type of arguments");
    };
    let text = String::from_utf8_lossy(text.strip_prefix(b"-").unwrap_or(text));
    let (code, message) = text.split_once(' ').unwrap_or(("ERR", &text));
    let reply = Reply::Error(format!("{code} {}", message.trim_matches(['\r', '\n'])));
    push_reply(lua, &reply).map(|()| Values(1))
}

fn status_reply(lua: &mut Stack<'_>) -> Result<Return> {
    match (lua.len(), lua.item(1)) {
        (1, Item::String(_)) => wrap(lua, "ok").map(|()| Values(1)),
        _ => return_error(lua, "wrong number or type of arguments"),
    }
}

/// The price and the effect on the heap do not depend on the level that this node logs.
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
    let words = (2..=lua.len()).filter_map(|at| lua.string(at).ok());
    let text: Vec<u8> =
        words.flat_map(|word| b" ".iter().chain(word)).copied().take(LINE_BYTES_MAX).collect();
    lua.spend(LINE_STEPS)?;
    log::log!(level, "script:{}", line(&text));
    Ok(Values(0))
}

/// Accepted without effect: every node executes every write.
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

fn setresp(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.integer(1) {
        _ if lua.len() != 1 => throw(lua, "redis.setresp() requires one argument."),
        Ok(version @ (2 | 3)) => {
            lua.settings().update(|settings| Settings { is_resp3: version == 3, ..settings });
            Ok(Values(0))
        }
        _ => throw(lua, "RESP version must be 2 or 3."),
    }
}

fn sha1hex(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() != 1 {
        return throw(lua, "wrong number of arguments");
    }
    let text = lua.string(1).unwrap_or_default();
    lua.spend(50 + text.len() / 2)?;
    lua.result(Item::String(sha1_hex(text).as_bytes()))
}
