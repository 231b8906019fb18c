//! Loads a function library, as for `FUNCTION LOAD`. Loading runs the library's top-level code once, which registers
//! its functions.
//!
//! The result is an *image*: a copy of Lua's heap after that code has run. Every call of a function starts from this
//! image, so a function cannot keep state between calls.

mod register;

pub use register::Function;

use crate::convert::single_line;
use crate::frame::{ERROR_HANDLER, ERROR_TEXT, GLOBALS};
use crate::library::redis::VALKEY_CONSTANTS;
use crate::vm::calls::Return;
use crate::vm::heap::Image;
use crate::vm::interpreter::Vm;
use crate::vm::meter::Exceeded;
use crate::vm::stack::{self, Fault, Item, Stack, fail};

// Indexes into Lua's stack while a library loads. Only `REGISTRY`, the table of registered functions, is still on the
// stack when the image is taken.
const REGISTRY: i32 = ERROR_HANDLER + 1;
const ENVIRONMENT_METATABLE: i32 = REGISTRY + 1;
const CODE: i32 = ENVIRONMENT_METATABLE + 1;

/// The maximum size of a library's image. It is limited because every call copies the image.
const IMAGE_BYTES_MAX: usize = 8 << 20;

/// A library holds all scripts of an application, so it may be longer than one script.
const CODE_BYTES_MAX: usize = 1 << 20;

/// The maximum length of the first line, `#!lua name=…`.
const METADATA_BYTES_MAX: usize = 4096;

/// The fields of the table `redis` that a library's top-level code can use, in addition to `register_function`. No
/// `Host` is available while a library loads, so fields such as `redis.call` are excluded.
const VISIBLE_FIELDS: [&str; 7] = [
    "log",
    "LOG_DEBUG",
    "LOG_VERBOSE",
    "LOG_NOTICE",
    "LOG_WARNING",
    "REDIS_VERSION",
    "REDIS_VERSION_NUM",
];

/// Why a library was not loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadError {
    /// The load has used up its steps.
    OutOfSteps,
    /// The library is invalid.
    Invalid {
        /// The message for the client, without an error code.
        message: String,
        /// The steps that the load has taken.
        steps: u64,
    },
}

/// The name of a library, and its functions.
pub(crate) struct Contents {
    pub(crate) name: String,
    pub(crate) functions: Vec<Function>,
}

pub(crate) struct Loaded {
    pub(crate) contents: Contents,
    pub(crate) image: Image,
    pub(crate) code_scan_steps: usize,
    pub(crate) steps: u64,
}

/// Runs the library's `source` with a budget of `steps_max`, in a heap restored from `base`.
pub(crate) fn load(
    vm: &mut Vm,
    base: &Image,
    source: &[u8],
    steps_max: u64,
) -> Result<Loaded, LoadError> {
    let (name, code) =
        parse_metadata(source).map_err(|message| LoadError::Invalid { message, steps: 0 })?;
    let mut functions = Vec::new();
    let derived = vm.derive(base, steps_max, |lua| {
        run_code(lua, code).map(|registered| functions = registered)
    });

    let steps = vm.meter().steps_taken();
    let message = match (vm.meter().spend(0), derived) {
        (Err(Exceeded::Steps), _) => return Err(LoadError::OutOfSteps),
        (Err(limit), _) => format!("Error registering functions: {limit}"),
        (Ok(()), Err(Fault::Message(message))) => single_line(message.as_bytes()),
        (Ok(()), Err(_)) => "Error registering functions: execution failure".to_owned(),
        (Ok(()), Ok((image, code_scan_steps))) => {
            return Ok(Loaded {
                contents: Contents { name, functions },
                image,
                code_scan_steps,
                steps,
            });
        }
    };
    Err(LoadError::Invalid { message, steps })
}

/// Pushes the function at `position`, in a heap that was restored from the image of its library.
pub(crate) fn push_callback(lua: &mut Stack<'_>, position: usize) -> stack::Result {
    register::push_callback(lua, REGISTRY, position)
}

/// Parses the first line, `#!lua name=…`, and returns the library's name and the code after that line. The code still
/// begins with the line break, so that line numbers in error messages match the original source.
fn parse_metadata(source: &[u8]) -> Result<(String, &[u8]), String> {
    let rest = source.strip_prefix(b"#!").ok_or("Missing library metadata")?;
    let end = rest.iter().take(METADATA_BYTES_MAX).position(|byte| *byte == b'\n');
    let (line, code) = rest.split_at(end.ok_or("Invalid library metadata")?);
    let line = single_line(line);
    let (engine, options) = line.split_once([' ', '\t']).unwrap_or((&line, ""));

    let mut name = None;
    for option in options.split_ascii_whitespace() {
        let Some((_, value)) =
            option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"))
        else {
            return Err(format!("Invalid metadata value given: {option}"));
        };
        if name.replace(value.trim_matches(['"', '\''])).is_some() {
            return Err("Invalid metadata value, name argument was given multiple times".into());
        }
    }

    let name = name.ok_or("Library name was not given")?;
    register::check_name(name.as_bytes())?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("Engine '{engine}' not found"));
    }
    Ok((name.to_owned(), code))
}

/// Runs the library's top-level code, and returns the functions that it has registered. The registry (the Lua table of
/// those functions) stays on the stack.
fn run_code(lua: &mut Stack<'_>, code: &[u8]) -> stack::Result<Vec<Function>> {
    if code.len() > CODE_BYTES_MAX {
        return fail(format!("the library exceeds {CODE_BYTES_MAX} bytes; split it up"));
    }
    lua.push(Item::Table)?;
    push_environment_metatable(lua)?;
    match lua.compile_any_length(code, b"@user_function") {
        Err(Fault::Message(reason)) => return fail(format!("Error compiling function: {reason}")),
        compiled => compiled?,
    }

    lua.push_field(GLOBALS, Item::String(b"setfenv"))?;
    lua.push_copy(CODE)?;
    lua.push(Item::Table)?;
    lua.push_copy(ENVIRONMENT_METATABLE)?;
    lua.set_metatable(-2)?;
    lua.call(2, Some(0))?;

    if lua.call_with_handler(0, Some(0), ERROR_HANDLER).is_err() {
        lua.push_element(-1, ERROR_TEXT)?;
        return fail(format!("Error registering functions: {}", single_line(lua.string(-1)?)));
    }

    // From now on the functions see all global variables.
    lua.push_copy(GLOBALS)?;
    lua.set_field(ENVIRONMENT_METATABLE, Item::String(b"__index"))?;
    lua.resize(REGISTRY);
    let functions = register::close(lua, REGISTRY)?;

    lua.collect_garbage()?;
    if lua.heap_bytes() > IMAGE_BYTES_MAX {
        return fail(format!(
            "the library takes over {IMAGE_BYTES_MAX} bytes of memory; keep its data in keys"
        ));
    }
    if functions.is_empty() {
        return fail("No functions registered");
    }
    Ok(functions)
}

/// Pushes the metatable for the restricted environment in which a library's top-level code runs. The only global
/// variable in that environment is a reduced `redis` table. In some dialects, that table is also available as `server`.
fn push_environment_metatable(lua: &mut Stack<'_>) -> stack::Result {
    // Three tables: the globals, an empty proxy for `redis`, and the fields that the proxy exposes.
    (0..3).try_for_each(|_| lua.push(Item::Table))?;

    lua.push_field(GLOBALS, Item::String(b"redis"))?;
    let has_valkey_names = lua.rules().has_valkey_names;
    let valkey_constants =
        VALKEY_CONSTANTS.iter().filter(|_| has_valkey_names).map(|(name, _)| *name);
    for name in
        VISIBLE_FIELDS.into_iter().chain(valkey_constants).map(|name| Item::String(name.as_bytes()))
    {
        lua.push_field(-1, name)?;
        lua.set_field(-3, name)?;
    }
    lua.pop(1);
    lua.push_copy(REGISTRY)?;
    lua.push_function(register::register_function, 1)?;
    lua.set_field(-2, Item::String(b"register_function"))?;

    wrap_as_metatable(lua)?;
    lua.set_metatable(-2)?;
    if has_valkey_names {
        lua.push_copy(-1)?;
        lua.set_field(-3, Item::String(b"server"))?;
    }
    lua.set_field(-2, Item::String(b"redis"))?;
    wrap_as_metatable(lua)
}

/// Replaces the table on top of the stack with a metatable that exposes its fields read-only.
/// Reading any other field is an error.
fn wrap_as_metatable(lua: &mut Stack<'_>) -> stack::Result {
    lua.push_metatable(GLOBALS)?;
    lua.set_metatable(-2)?;

    lua.push(Item::Table)?;
    lua.insert(-2);
    lua.set_field(-2, Item::String(b"__index"))?;
    lua.push_function(refuse_write, 0)?;
    lua.set_field(-2, Item::String(b"__newindex"))
}

fn refuse_write(_: &mut Stack<'_>) -> stack::Result<Return> {
    fail("Attempt to modify a readonly table")
}
