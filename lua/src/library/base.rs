//! The global functions, and coroutines.

use std::borrow::Cow;

use crate::number::{self, PRINT_STEPS};
use crate::vm::calls::Return::{Builtin, Values};
use crate::vm::calls::{Native, Return};
use crate::vm::meter::{COPIED_PER_STEP, SCANNED_PER_STEP, SOURCE_BYTES_MAX};
use crate::vm::stack::{Fault, Item, Result, Stack, bad_argument, fail};

/// Lua's limits on the values of a call, and on the depth of calls.
const VALUES_MAX: i64 = 8000;
const LEVELS_MAX: i64 = 20_000;

const CHEAP: Native = |_| Ok(Builtin);

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("assert", |lua| if lua.is_true(1) { Ok(Values(lua.len())) } else { scans(lua) }),
    ("collectgarbage", collect_garbage),
    ("error", |lua| climbs(lua, 2)),
    ("gcinfo", CHEAP),
    ("getfenv", |lua| climbs(lua, 1)),
    ("getmetatable", CHEAP),
    ("load", load),
    ("loadstring", |lua| compile(lua, lua.string(1)?.to_vec())),
    ("next", next),
    ("pcall", pcall),
    ("rawequal", CHEAP),
    ("rawget", rawget),
    ("rawset", rawset),
    ("select", |lua| scans_only(lua, 1..=1)),
    ("setfenv", |lua| climbs(lua, 1)),
    ("setmetatable", |lua| lua.check_writable(1).map(|()| Builtin)),
    ("tonumber", scans),
    ("tostring", tostring),
    ("type", CHEAP),
    ("unpack", unpack),
    ("xpcall", xpcall),
];

/// A name, an iterator, and the function of that name, which has the iterator as its upvalue.
pub(super) const ITERATORS: [(&str, Native, Native); 2] = [
    ("pairs", next, |lua| begin_loop(lua, Item::Nil)),
    ("ipairs", next_element, |lua| begin_loop(lua, Item::Number(0.0))),
];

pub(super) const COROUTINE: &[(&str, Native)] = &[
    ("create", CHEAP),
    ("resume", |lua| lua.charge_code().map(|()| Builtin)),
    ("running", CHEAP),
    ("status", CHEAP),
    ("wrap", CHEAP),
    ("yield", CHEAP),
];

/// A function of Lua's that goes once through each of its arguments.
pub(super) fn scans(lua: &mut Stack<'_>) -> Result<Return> {
    scans_only(lua, 1..=lua.len())
}

pub(super) fn scans_only(
    lua: &Stack<'_>,
    arguments: std::ops::RangeInclusive<i32>,
) -> Result<Return> {
    for at in arguments {
        if let Item::String(text) = lua.item(at) {
            lua.spend(8 + text.len() / SCANNED_PER_STEP)?;
        }
    }
    Ok(Builtin)
}

/// A function of Lua's that goes up as many calls as the argument `level` says.
fn climbs(lua: &mut Stack<'_>, level: i32) -> Result<Return> {
    let levels = lua.integer(level).unwrap_or(0);
    lua.spend(levels.abs().min(LEVELS_MAX) as usize)?;
    scans(lua)
}

fn check_present(lua: &Stack<'_>, at: i32) -> Result {
    if lua.len() < at { bad_argument(at, "value expected") } else { Ok(()) }
}

/// The collector's pace cannot be set, since the price of an allocation depends on it.
fn collect_garbage(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.item(1) {
        Item::Nil | Item::String(b"collect") => lua.collect_garbage()?,
        Item::String(b"step") => return lua.result(Item::Boolean(true)),
        Item::String(b"stop" | b"restart" | b"setpause" | b"setstepmul") => {}
        Item::String(b"count") => return scans(lua),
        _ => return bad_argument(1, "invalid option"),
    }
    lua.result(Item::Number(0.0))
}

fn load(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.item(1) != Item::Function {
        return lua.wrong_type(1, "function");
    }
    let mut source = Vec::new();
    while source.len() <= SOURCE_BYTES_MAX {
        lua.resize(2);
        lua.push_copy(1)?;
        lua.call(0, Some(1))?;
        match lua.item(-1) {
            Item::Nil | Item::String(b"") => break,
            Item::String(piece) => {
                lua.spend(piece.len() / COPIED_PER_STEP)?;
                source.extend_from_slice(piece);
            }
            _ => return fail("reader function must return a string"),
        }
    }
    compile(lua, source)
}

fn compile(lua: &mut Stack<'_>, source: Vec<u8>) -> Result<Return> {
    let name = lua.string(2).unwrap_or(&source).to_vec();
    lua.spend((source.len() + name.len()) / SCANNED_PER_STEP)?;
    match lua.compile(&source, &name) {
        Err(Fault::Message(why)) => {
            lua.push(Item::Nil)?;
            lua.push(Item::String(why.as_bytes())).map(|()| Values(2))
        }
        other => other.map(|()| Values(1)),
    }
}

fn begin_loop(lua: &Stack<'_>, first: Item<'_>) -> Result<Return> {
    lua.check_table(1)?;
    lua.push_upvalue(0)?;
    lua.push_copy(1)?;
    lua.push(first).map(|()| Values(3))
}

fn next(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_table(1)?;
    lua.resize(2);
    if lua.next(1)? { Ok(Values(2)) } else { lua.result(Item::Nil) }
}

fn next_element(lua: &mut Stack<'_>) -> Result<Return> {
    let index = lua.integer(2)? + 1;
    lua.push(Item::Number(index as f64))?;
    Ok(Values(if lua.push_element(1, index)? == Item::Nil { 0 } else { 2 }))
}

/// As in Redis 7, the error of `redis.call` is caught as a string.
fn pcall(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 1)?;
    let has_succeeded = catch(lua.call(lua.len() - 1, None))?;
    if !has_succeeded && lua.item(1) == Item::Table {
        if let Item::String(_) = lua.push_field(1, Item::String(b"err"))? {
            lua.insert(1);
        }
        lua.pop(1);
    }
    lua.push(Item::Boolean(has_succeeded))?;
    lua.insert(1);
    Ok(Values(lua.len()))
}

/// Calls the handler after the error is caught. Lua's own `xpcall` would run it without the hook.
fn xpcall(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 2)?;
    lua.resize(2);
    lua.push_copy(1)?;
    let has_succeeded = catch(lua.call(0, None))?;
    if !has_succeeded {
        catch(lua.call(1, Some(1)))?;
    }
    let first = if has_succeeded { 3 } else { 2 };
    lua.push(Item::Boolean(has_succeeded))?;
    lua.insert(first);
    Ok(Values(lua.len() - first + 1))
}

/// Whether a call has succeeded.
fn catch(result: Result) -> Result<bool> {
    if let Err(Fault::Thrown) = result { Ok(false) } else { result.map(|()| true) }
}

fn rawget(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_table(1)?;
    check_present(lua, 2)?;
    lua.resize(2);
    lua.get(1).map(|()| Values(1))
}

fn rawset(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    check_present(lua, 3)?;
    lua.resize(3);
    lua.set(1).map(|()| Values(1))
}

fn tostring(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 1)?;
    if lua.push_metatable(1)? && lua.push_field(-1, Item::String(b"__tostring"))? != Item::Nil {
        lua.push_copy(1)?;
        return lua.call(1, Some(1)).map(|()| Values(1));
    }
    lua.result(Item::String(&plain_text(lua, 1)?))
}

/// `tostring` without metamethods. An object is shown with its offset in the heap, which is the same in every process.
pub(crate) fn plain_text<'a>(lua: &'a Stack<'_>, at: i32) -> Result<Cow<'a, [u8]>> {
    let text = match lua.item(at) {
        Item::String(text) => return Ok(text.into()),
        Item::Nil => "nil".to_owned(),
        Item::Boolean(value) => value.to_string(),
        Item::Number(number) => number::print(number, 14),
        Item::Null => "userdata: (nil)".to_owned(),
        _ => format!("{}: {:#010x}", lua.type_name(at), lua.address(at)),
    };
    lua.spend(PRINT_STEPS)?;
    Ok(text.into_bytes().into())
}

fn unpack(lua: &mut Stack<'_>) -> Result<Return> {
    let len = lua.length(1)?;
    let (first, last) = (lua.integer_or(2, 1)?, lua.integer_or(3, len)?);
    if last - first + 1 >= VALUES_MAX {
        return fail("too many results to unpack");
    }
    lua.resize(1);
    for index in first..=last {
        lua.push_element(1, index)?;
    }
    Ok(Values(lua.len() - 1))
}
