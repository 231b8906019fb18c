//! The libraries that a script sees.
//!
//! Each library is a list of names and Rust functions, and every function charges steps (units of work) against the
//! script's limit. There are two kinds of function. If the cost can be computed from the arguments, the Rust function
//! only charges that cost and returns [`Return::Builtin`]. Lua's built-in function then does the work. All other
//! functions are implemented entirely in Rust.
//!
//! A built-in function that is not in its library's list is removed, so scripts cannot call it.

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

// Indexes into the stack while the libraries are installed.
const GLOBALS: i32 = 1;
const LIBRARY: i32 = 2;

/// Installs all libraries. The order of installation must not change, because it determines the addresses of the
/// libraries' tables and functions, and scripts can observe those addresses.
pub(crate) fn install(lua: &mut Stack<'_>) -> Result {
    lua.push_globals()?;

    open(lua, "_G", base::FUNCTIONS)?;
    for (name, iterator, begin_loop) in base::ITERATORS {
        lua.push_function(iterator, 0)?;
        lua.push_function(begin_loop, 1)?;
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
    if lua.rules().follows_redis_in_edge_cases {
        // `cjson.new()` returns the library itself, whose options last for one run.
        lua.push_copy(LIBRARY)?;
        lua.push_function(|lua| lua.push_upvalue(0).map(|()| Return::Values(1)), 1)?;
        set(lua, "new")?;
    }

    open(lua, "redis", redis::FUNCTIONS)?;
    for (name, value) in redis::CONSTANTS {
        lua.push(*value)?;
        set(lua, name)?;
    }

    if lua.rules().has_valkey_names {
        for (name, value) in redis::VALKEY_CONSTANTS {
            lua.push(*value)?;
            set(lua, name)?;
        }
        lua.push_copy(LIBRARY)?;
        lua.set_field(GLOBALS, Item::String(b"server"))?;
    }

    // Reading an undefined global variable is an error.
    lua.resize(GLOBALS);
    lua.push(Item::Table)?;
    lua.push_function(unknown_global, 0)?;
    set(lua, "__index")?;
    lua.set_metatable(GLOBALS)
}

/// Pops a value into the field `name` of the table at [`LIBRARY`].
fn set(lua: &mut Stack<'_>, name: &str) -> Result {
    lua.set_field(LIBRARY, Item::String(name.as_bytes()))
}

/// Puts the table of the library `name` at the stack index [`LIBRARY`], and replaces its functions with `functions`. If
/// standard Lua has no such library, the table is created.
fn open(lua: &mut Stack<'_>, name: &str, functions: &[(&str, Native)]) -> Result {
    let name = Item::String(name.as_bytes());
    lua.resize(GLOBALS);
    if lua.push_field(GLOBALS, name)? == Item::Nil {
        lua.pop(1);
        lua.push(Item::Table)?;
        lua.push_copy(LIBRARY)?;
        lua.set_field(GLOBALS, name)?;
    }

    remove_unlisted(lua, functions)?;

    // Each Rust function gets Lua's built-in function of the same name as its upvalue, for `Return::Builtin`. If there
    // is no such built-in function, the upvalue is nil.
    for (name, function) in functions {
        lua.push_field(LIBRARY, Item::String(name.as_bytes()))?;
        lua.push_function(*function, 1)?;
        set(lua, name)?;
    }
    Ok(())
}

/// Removes each function of the table at [`LIBRARY`] whose name is not among `functions`.
fn remove_unlisted(lua: &mut Stack<'_>, functions: &[(&str, Native)]) -> Result {
    lua.push(Item::Nil)?;
    while lua.next(LIBRARY)? {
        let key = lua.string(-2)?;
        let is_listed = functions.iter().any(|(name, _)| name.as_bytes() == key);
        if lua.item(-1) == Item::Function && !is_listed {
            lua.push_copy(-2)?;
            lua.push(Item::Nil)?;
            lua.set(LIBRARY)?;
        }
        lua.pop(1);
    }
    Ok(())
}

/// `os.clock()`: derived from the steps taken, since processor time differs from node to node.
fn clock(lua: &mut Stack<'_>) -> Result<Return> {
    const STEPS_PER_SECOND: f64 = 25e6;

    // `Dialect::One` computes the time from the remaining steps, so its clock does not start at zero if the run's
    // budget differs from `STEPS_MAX`. Later dialects always start at zero.
    let steps_taken = if lua.rules().follows_redis_in_edge_cases {
        lua.meter().steps_taken() as f64
    } else {
        STEPS_MAX as f64 - lua.meter().steps_left() as f64
    };
    lua.return_one(Item::Number(steps_taken / STEPS_PER_SECOND))
}

/// The `__index` metamethod of the table of globals.
fn unknown_global(lua: &mut Stack<'_>) -> Result<Return> {
    const NAME_BYTES_MAX: usize = 256;

    let name = lua.string(2)?;
    let name = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]);
    fail(format!("Script attempted to access nonexistent global variable '{name}'"))
}
