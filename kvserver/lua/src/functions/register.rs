//! `redis.register_function`, and the *registry*: the table in which it collects the functions of a library.
//!
//! The registry's array part has one entry for each call of `register_function`, which holds the arguments of that
//! call. In addition, each function's name in lower case is a key of the registry, so that duplicate names can be
//! detected.

use crate::library::redis::throw;
use crate::vm::calls::Return;
use crate::vm::meter::SOURCE_BYTES_MAX;
use crate::vm::stack::{Fault, Item, Result, Stack, fail};

/// The flags, in the order in which Redis lists them.
const FLAG_NAMES: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

// Indexes into the arguments of one function in the registry.
const NAME: i64 = 1;
const CALLBACK: i64 = 2;
const DESCRIPTION: i64 = 3;
const FLAG_BITS: i64 = 4;

/// This key is added to the registry when the library has finished loading. Later calls of `register_function` then
/// fail.
const CLOSED: Item<'_> = Item::Boolean(true);

// Indexes into the stack of `register_function`, above its arguments.
const REGISTRY: i32 = 3;
const ENTRY: i32 = 4;

/// A function of a library.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Function {
    /// The name. `FCALL` matches it case-insensitively.
    pub name: String,
    /// The text for `FUNCTION LIST`.
    pub description: Option<Vec<u8>>,
    /// Such as `no-writes`. The host has to enforce them.
    pub flags: Vec<&'static str>,
}

impl Function {
    pub(crate) fn text_bytes(&self) -> usize {
        self.name.len() + self.description.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn may_write(&self) -> bool {
        !self.flags.contains(&"no-writes")
    }
}

/// Validates the name of a library or a function. Redis uses the same error message for both.
pub(super) fn check_name(name: &[u8]) -> std::result::Result<(), String> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err("Library names can only contain letters, numbers, or underscores(_) and must be at least one \
                    character long".to_owned());
    }
    Ok(())
}

/// `redis.register_function(name, callback)`, or with a table of named arguments. Its upvalue is the registry.
pub(super) fn register_function(lua: &mut Stack<'_>) -> Result<Return> {
    match register(lua) {
        Err(Fault::Message(text)) => throw(lua, &text),
        result => result.map(|()| Return::Values(0)),
    }
}

fn register(lua: &mut Stack<'_>) -> Result {
    let argument_count = lua.len();
    lua.resize(REGISTRY - 1);
    lua.push_upvalue(0)?;
    lua.push(Item::Table)?;
    if lua.push_field(REGISTRY, CLOSED)? != Item::Nil {
        return fail("redis.register_function can only be called on FUNCTION LOAD command");
    }
    match argument_count {
        1 => take_named(lua)?,
        2 => take_positional(lua)?,
        _ => return fail("wrong number of arguments to redis.register_function"),
    }

    let Item::String(name) = lua.push_element(ENTRY, NAME)? else {
        return fail("redis.register_function must get a function name argument");
    };
    let name = name.to_ascii_lowercase();
    if lua.push_element(ENTRY, CALLBACK)? == Item::Nil {
        return fail("redis.register_function must get a callback argument");
    }
    check_name(&name).or_else(fail)?;
    if lua.push_field(REGISTRY, Item::String(&name))? != Item::Nil {
        return fail("Function already exists in the library");
    }

    lua.push(Item::Boolean(true))?;
    lua.set_field(REGISTRY, Item::String(&name))?;
    lua.push_copy(ENTRY)?;
    lua.set_element(REGISTRY, lua.length(REGISTRY)? + 1)
}

fn take_positional(lua: &mut Stack<'_>) -> Result {
    lua.push_copy(1)?;
    pop_text(lua, NAME, "first argument")?;
    lua.push_copy(2)?;
    pop_callback(lua, "second argument")
}

fn take_named(lua: &mut Stack<'_>) -> Result {
    if lua.item(1) != Item::Table {
        return fail(
            "calling redis.register_function with a single argument is only applicable to Lua table \
             (representing named arguments).",
        );
    }
    lua.push(Item::Nil)?;
    while lua.next(1)? {
        let Item::String(key) = lua.item(-2) else {
            return fail("named argument key given to redis.register_function is not a string");
        };
        match key.to_ascii_lowercase().as_slice() {
            b"function_name" => pop_text(lua, NAME, "function_name argument given")?,
            b"description" => pop_text(lua, DESCRIPTION, "description argument given")?,
            b"callback" => pop_callback(lua, "callback argument given")?,
            b"flags" => pop_flags(lua)?,
            _ => return fail("unknown argument given to redis.register_function"),
        }
    }
    Ok(())
}

/// Pops a string, and stores it at `index` in the registry entry that is being built. `argument` is its name for the
/// error message. Each byte costs one step, because the string will later be copied out of Lua's heap.
fn pop_text(lua: &mut Stack<'_>, index: i64, argument: &str) -> Result {
    let Ok(text) = lua.string(-1) else {
        return fail(format!("{argument} to redis.register_function must be a string"));
    };
    lua.spend(text.len())?;
    lua.set_element(ENTRY, index)
}

fn pop_callback(lua: &mut Stack<'_>, argument: &str) -> Result {
    if lua.item(-1) != Item::Function {
        return fail(format!("{argument} to redis.register_function must be a function"));
    }
    lua.set_element(ENTRY, CALLBACK)
}

fn pop_flags(lua: &mut Stack<'_>) -> Result {
    if lua.item(-1) != Item::Table {
        return fail(
            "flags argument to redis.register_function must be a table representing function flags",
        );
    }
    let mut bits = 0_u8;
    for index in 1..=lua.length(-1)? {
        let bit = match lua.push_element(-1, index)? {
            Item::String(flag) => {
                FLAG_NAMES.iter().position(|it| it.as_bytes().eq_ignore_ascii_case(flag))
            }
            _ => None,
        };
        let Some(bit) = bit else { return fail("unknown flag given") };
        bits |= 1 << bit;
        lua.pop(1);
    }

    lua.pop(1);
    lua.push(Item::Number(bits.into()))?;
    lua.set_element(ENTRY, FLAG_BITS)
}

/// Marks the registry as closed, so that later calls of `register_function` fail, and returns the registered functions.
/// `registry` is its stack index, and must be the top of the stack.
pub(super) fn close(lua: &mut Stack<'_>, registry: i32) -> Result<Vec<Function>> {
    lua.push(Item::Boolean(true))?;
    lua.set_field(registry, CLOSED)?;

    let entry = registry + 1;
    let mut functions = Vec::new();
    let mut bytes = 0;
    for index in 1..=lua.length(registry)? {
        lua.push_element(registry, index)?;
        lua.push_element(entry, NAME)?;
        let name = String::from_utf8_lossy(lua.string(-1)?).into_owned();
        lua.push_element(entry, DESCRIPTION)?;
        let description = lua.string(-1).ok().map(<[u8]>::to_vec);
        lua.push_element(entry, FLAG_BITS)?;
        let bits = lua.integer_or(-1, 0)?;
        let flags =
            (0..).zip(FLAG_NAMES).filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, flag)| flag);

        let function = Function { name, description, flags: flags.collect() };
        bytes += function.text_bytes();
        if bytes > SOURCE_BYTES_MAX {
            return fail(format!(
                "the names and descriptions exceed {SOURCE_BYTES_MAX} bytes; shorten them"
            ));
        }
        functions.push(function);
        lua.resize(registry);
    }
    Ok(functions)
}

pub(super) fn push_callback(lua: &mut Stack<'_>, registry: i32, position: usize) -> Result {
    lua.push_element(registry, position as i64 + 1)?;
    lua.push_element(-1, CALLBACK).map(drop)
}
