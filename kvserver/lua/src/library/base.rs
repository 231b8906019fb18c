//! The global functions and the library `coroutine`.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use crate::number::PRINT_STEPS;
use crate::vm::calls::Return::{Builtin, Values};
use crate::vm::calls::{Native, Return};
use crate::vm::meter::{BYTES_COPIED_PER_STEP, BYTES_SCANNED_PER_STEP, SOURCE_BYTES_MAX};
use crate::vm::stack::{Fault, Item, Result, Stack, bad_argument, fail};

/// Lua's limit on the values in the frame of a library function.
const VALUES_MAX: i64 = 8000;

/// Lua's limit on the depth of calls.
const LEVELS_MAX: i64 = 20_000;

/// The cost of scanning a string argument, in addition to the cost of its bytes.
const SCAN_STEPS: usize = 8;

/// The wrapper for a built-in function that takes constant time. It charges nothing beyond the cost
/// of any call.
const FLAT_COST: Native = |_| Ok(Builtin);

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("assert", |lua| if lua.is_true(1) { Ok(Values(lua.len())) } else { charge_scan(lua) }),
    ("collectgarbage", collect_garbage),
    ("error", |lua| charge_levels(lua, 2)),
    ("gcinfo", FLAT_COST),
    ("getfenv", |lua| charge_levels(lua, 1)),
    ("getmetatable", FLAT_COST),
    ("load", load),
    ("loadstring", |lua| compile(lua, lua.string(1)?.to_vec())),
    ("next", next),
    ("pcall", pcall),
    ("rawequal", FLAT_COST),
    ("rawget", rawget),
    ("rawset", rawset),
    ("select", |lua| charge_scan_of(lua, 1..=1)),
    ("setfenv", |lua| charge_levels(lua, 1)),
    ("setmetatable", |lua| lua.check_writable(1).map(|()| Builtin)),
    ("tonumber", charge_scan),
    ("tostring", tostring),
    ("type", FLAT_COST),
    ("unpack", unpack),
    ("xpcall", xpcall),
];

/// The definitions of `pairs` and `ipairs`. Each entry has the name, the iterator that a `for` loop calls repeatedly,
/// and the global function that starts the loop. The global function holds the iterator as its upvalue.
pub(super) const ITERATORS: [(&str, Native, Native); 2] = [
    ("pairs", next, |lua| begin_loop(lua, Item::Nil)),
    ("ipairs", next_element, |lua| begin_loop(lua, Item::Number(0.0))),
];

pub(super) const COROUTINE: &[(&str, Native)] = &[
    ("create", FLAT_COST),
    ("resume", |lua| lua.charge_code_scan().map(|()| Builtin)),
    ("running", FLAT_COST),
    ("status", FLAT_COST),
    ("wrap", FLAT_COST),
    ("yield", FLAT_COST),
];

/// Charges for a built-in function that reads each of its string arguments once.
pub(super) fn charge_scan(lua: &mut Stack<'_>) -> Result<Return> {
    charge_scan_of(lua, 1..=lua.len())
}

/// Charges for a built-in function that reads the strings among these `arguments` once.
pub(super) fn charge_scan_of(lua: &Stack<'_>, arguments: RangeInclusive<i32>) -> Result<Return> {
    for at in arguments {
        if let Item::String(text) = lua.item(at) {
            lua.spend(SCAN_STEPS + text.len() / BYTES_SCANNED_PER_STEP)?;
        }
    }
    Ok(Builtin)
}

/// Charges for a built-in function that walks up the call stack, such as `error` or `getfenv`. The argument at the
/// index `level_at` is the number of levels that it walks.
fn charge_levels(lua: &mut Stack<'_>, level_at: i32) -> Result<Return> {
    let levels = lua.integer(level_at).unwrap_or(0);
    lua.spend(levels.abs().min(LEVELS_MAX) as usize)?;
    charge_scan(lua)
}

/// Fails if the call has no argument `at`. An explicit nil counts as an argument.
fn check_present(lua: &Stack<'_>, at: i32) -> Result {
    if lua.len() < at { bad_argument(at, "value expected") } else { Ok(()) }
}

/// `collectgarbage([option])`. The options that tune the collector have no effect, because the cost
/// of an allocation assumes the default collection frequency.
fn collect_garbage(lua: &mut Stack<'_>) -> Result<Return> {
    match lua.item(1) {
        Item::Nil | Item::String(b"collect") => lua.collect_garbage()?,
        Item::String(b"step") => return lua.return_one(Item::Boolean(true)),
        Item::String(b"stop" | b"restart" | b"setpause" | b"setstepmul") => {}
        Item::String(b"count") => return charge_scan(lua),
        _ => return bad_argument(1, "invalid option"),
    }
    lua.return_one(Item::Number(0.0))
}

/// `load(reader [, name])`: compiles the pieces that repeated calls of `reader` return.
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
                lua.spend(piece.len() / BYTES_COPIED_PER_STEP)?;
                source.extend_from_slice(piece);
            }
            _ => return fail("reader function must return a string"),
        }
    }
    compile(lua, source)
}

/// Finishes `load` and `loadstring`: returns the compiled function, or nil and an error message.
fn compile(lua: &mut Stack<'_>, source: Vec<u8>) -> Result<Return> {
    let name = lua.string(2).unwrap_or(&source).to_vec();
    lua.spend((source.len() + name.len()) / BYTES_SCANNED_PER_STEP)?;

    match lua.compile(&source, &name) {
        Ok(()) => Ok(Values(1)),
        Err(Fault::Message(message)) => {
            lua.push(Item::Nil)?;
            lua.push(Item::String(message.as_bytes()))?;
            Ok(Values(2))
        }
        Err(fault) => Err(fault),
    }
}

/// Returns the three values that a generic `for` needs: the iterator, the table, and the key that
/// precedes the first one.
fn begin_loop(lua: &Stack<'_>, initial_key: Item<'_>) -> Result<Return> {
    lua.check_table(1)?;
    lua.push_upvalue(0)?;
    lua.push_copy(1)?;
    lua.push(initial_key)?;
    Ok(Values(3))
}

/// `next(table [, key])`, which is also the iterator of `pairs`.
fn next(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_table(1)?;
    lua.resize(2);
    if lua.next(1)? { Ok(Values(2)) } else { lua.return_one(Item::Nil) }
}

/// The iterator of `ipairs`: returns the next index and its element, or nothing at the first nil.
fn next_element(lua: &mut Stack<'_>) -> Result<Return> {
    let index = lua.integer(2)? + 1;
    lua.push(Item::Number(index as f64))?;
    let element = lua.push_element(1, index)?;
    Ok(Values(if element == Item::Nil { 0 } else { 2 }))
}

/// `pcall(function, ...)`.
fn pcall(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 1)?;
    let has_succeeded = catch(lua.call(lua.len() - 1, None))?;

    // `redis.call` raises the table `{err = text}`. As in Redis 7, the script gets only the text.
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

/// `xpcall(function, handler)`.
///
/// Unlike in standard Lua, the handler is called only after the error has been caught. The built-in `xpcall` could run
/// the handler while the instruction hook (`vm/hook.rs`) is disabled, and the handler would then escape the step limit.
fn xpcall(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 2)?;
    lua.resize(2);
    lua.push_copy(1)?;
    let has_succeeded = catch(lua.call(0, None))?;
    if !has_succeeded {
        catch(lua.call(1, Some(1)))?;
    }

    // Results follow the two arguments. The handler's result has replaced the handler.
    let first_result = if has_succeeded { 3 } else { 2 };
    lua.push(Item::Boolean(has_succeeded))?;
    lua.insert(first_result);
    Ok(Values(lua.len() - first_result + 1))
}

/// Converts the `result` of calling a Lua function into whether the call succeeded. If the function raised a Lua error,
/// this returns false, and the error value stays on the stack. Any other failure, such as an exceeded limit, is
/// propagated.
fn catch(result: Result) -> Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(Fault::Thrown) => Ok(false),
        Err(fault) => Err(fault),
    }
}

/// `rawget(table, key)`.
fn rawget(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_table(1)?;
    check_present(lua, 2)?;
    lua.resize(2);
    lua.get(1).map(|()| Values(1))
}

/// `rawset(table, key, value)`: returns the table.
fn rawset(lua: &mut Stack<'_>) -> Result<Return> {
    lua.check_writable(1)?;
    check_present(lua, 3)?;
    lua.resize(3);
    lua.set(1).map(|()| Values(1))
}

/// `tostring(value)`.
fn tostring(lua: &mut Stack<'_>) -> Result<Return> {
    check_present(lua, 1)?;
    if lua.push_metatable(1)? && lua.push_field(-1, Item::String(b"__tostring"))? != Item::Nil {
        lua.push_copy(1)?;
        return lua.call(1, Some(1)).map(|()| Values(1));
    }
    lua.return_one(Item::String(&plain_text(lua, 1)?))
}

/// `tostring` without metamethods. An object is shown with its offset in the heap instead of its
/// address, because the offset is the same in every process.
pub(crate) fn plain_text<'a>(lua: &'a Stack<'_>, at: i32) -> Result<Cow<'a, [u8]>> {
    let text = match lua.item(at) {
        Item::String(text) => return Ok(text.into()),
        Item::Nil => "nil".to_owned(),
        Item::Boolean(value) => value.to_string(),
        Item::Number(number) => (lua.rules().numbers.lua_text)(number),
        Item::Null => "userdata: (nil)".to_owned(),
        _ => format!("{}: {:#010x}", lua.type_name(at), lua.address(at)),
    };
    lua.spend(PRINT_STEPS)?;
    Ok(text.into_bytes().into())
}

/// `unpack(list [, first [, last]])`.
fn unpack(lua: &mut Stack<'_>) -> Result<Return> {
    let len = lua.length(1)?;
    let first = lua.integer_or(2, 1)?;
    let last = lua.integer_or(3, len)?;
    if last - first + 1 >= VALUES_MAX {
        return fail("too many results to unpack");
    }

    lua.resize(1);
    for index in first..=last {
        lua.push_element(1, index)?;
    }
    Ok(Values(lua.len() - 1))
}
