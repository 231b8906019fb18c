//! The libraries that a script sees.
//!
//! Each function pays for its work. Where the arguments tell the price, Lua's own function does the work afterwards. The other
//! functions are written here. A function of Lua's that no list names is removed.

pub(crate) mod base;
mod bit;
mod json;
mod json_decode;
mod math;
mod msgpack;
mod pattern;
pub(crate) mod redis;
mod string;
mod structs;
mod table;

use crate::vm::calls::{Native, Return};
use crate::vm::meter::STEPS_MAX;
use crate::vm::stack::{Item, Result, Stack, fail};

const GLOBALS: i32 = 1;
const LIBRARY: i32 = 2;

pub(crate) fn install(lua: &mut Stack<'_>) -> Result {
    lua.push_globals()?;
    open(lua, "_G", base::FUNCTIONS)?;
    for (name, iterator, begin) in base::ITERATORS {
        lua.push_function(iterator, 0)?;
        lua.push_function(begin, 1)?;
        set(lua, name)?;
    }
    open(lua, "coroutine", base::COROUTINE)?;
    open(lua, "string", string::FUNCTIONS)?;
    open(lua, "math", math::FUNCTIONS)?;
    open(lua, "os", &[("clock", clock)])?;
    open(lua, "bit", bit::FUNCTIONS)?;
    open(lua, "cmsgpack", msgpack::FUNCTIONS)?;
    open(lua, "struct", structs::FUNCTIONS)?;
    open(lua, "table", table::FUNCTIONS)?;
    open(lua, "cjson", json::FUNCTIONS)?;
    lua.push(Item::Null)?;
    set(lua, "null")?;
    open(lua, "redis", redis::FUNCTIONS)?;
    for (name, value) in redis::CONSTANTS {
        lua.push(*value)?;
        set(lua, name)?;
    }
    lua.resize(GLOBALS);
    lua.push(Item::Table)?;
    lua.push_function(unknown_global, 0)?;
    set(lua, "__index")?;
    lua.set_metatable(GLOBALS)
}

fn set(lua: &mut Stack<'_>, name: &str) -> Result {
    lua.set_field(LIBRARY, Item::String(name.as_bytes()))
}

/// Leaves the library `name` on the stack, with exactly these functions.
fn open(lua: &mut Stack<'_>, name: &str, functions: &[(&str, Native)]) -> Result {
    let name = Item::String(name.as_bytes());
    lua.resize(GLOBALS);
    if lua.push_field(GLOBALS, name)? == Item::Nil {
        lua.pop(1);
        lua.push(Item::Table)?;
        lua.push_copy(LIBRARY)?;
        lua.set_field(GLOBALS, name)?;
    }
    lua.push(Item::Nil)?;
    while lua.next(LIBRARY)? {
        let key = lua.string(-2)?;
        if lua.item(-1) == Item::Function
            && functions.iter().all(|(name, _)| name.as_bytes() != key)
        {
            lua.push_copy(-2)?;
            lua.push(Item::Nil)?;
            lua.set(LIBRARY)?;
        }
        lua.pop(1);
    }
    for (name, function) in functions {
        lua.push_field(LIBRARY, Item::String(name.as_bytes()))?;
        lua.push_function(*function, 1)?;
        set(lua, name)?;
    }
    Ok(())
}

/// Counts steps instead of processor time.
fn clock(lua: &mut Stack<'_>) -> Result<Return> {
    const STEPS_PER_SECOND: f64 = 25e6;
    lua.result(Item::Number((STEPS_MAX as f64 - lua.meter().left() as f64) / STEPS_PER_SECOND))
}

fn unknown_global(lua: &mut Stack<'_>) -> Result<Return> {
    let name = lua.string(2)?;
    let name = String::from_utf8_lossy(&name[..name.len().min(256)]);
    fail(format!("Script attempted to access nonexistent global variable '{name}'"))
}
