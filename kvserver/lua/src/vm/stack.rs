//! A safe interface to the Lua stack during one call of a library function. Its methods also charge their work against
//! the script's step limit.
//!
//! Lua raises an error with `longjmp`, which must not skip a Rust function that owns memory. So
//! each method first checks every condition on which Lua would raise an error, and returns a
//! [`Fault`] instead.
//!
//! Methods that remove values take `&mut self`. A borrowed string therefore stays on the stack,
//! where the garbage collector cannot free it.
//!
//! Stack indexes count as in Lua's C API: 1 is the first argument, and -1 is the top.

use std::cell::Cell;
use std::ptr;

use super::ffi::{self, lua_State};
use super::memory::BufferGuard;
use super::meter::{BYTES_SCANNED_PER_STEP, Exceeded, Meter};
use super::objects::{State, Value};
use super::shared::Shared;
use crate::context::{Host, Settings};
use crate::dialect::Rules;
use crate::number::PRINT_STEPS;

/// The cost of pushing one value.
const PUSH_STEPS: usize = 2;

/// The cost of converting a string argument into a number, in addition to the cost of its bytes.
const PARSE_STEPS: usize = 16;

/// Why a library function failed.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The run has exceeded a limit. The meter knows which one.
    Exceeded,
    /// An error message, which is prefixed with the caller's position in the script.
    Message(String),
    /// The number of a bad argument, and the reason why it is bad.
    Argument(i32, String),
    /// The error is the value on top of the stack.
    Thrown,
}

impl From<Exceeded> for Fault {
    fn from(_: Exceeded) -> Self {
        Self::Exceeded
    }
}

pub(crate) type Result<T = ()> = std::result::Result<T, Fault>;

/// Fails with a [`Fault::Message`].
pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T> {
    Err(Fault::Message(message.into()))
}

/// Fails with a [`Fault::Argument`].
pub(crate) fn bad_argument<T>(at: i32, message: impl Into<String>) -> Result<T> {
    Err(Fault::Argument(at, message.into()))
}

/// A value on the stack. For a table, a function or a coroutine it tells only the type.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    /// `cjson.null`, the only userdata.
    Null,
    Table,
    Function,
    /// A coroutine.
    Thread,
}

/// The stack frame of the running library function, or the bottom frame between calls.
pub(crate) struct Stack<'a> {
    pub(super) state: *mut lua_State,
    pub(super) shared: &'a Shared,
}

impl<'a> Stack<'a> {
    pub(crate) fn meter(&self) -> &'a Meter {
        &self.shared.meter
    }

    /// Charges `steps`. Fails if the run has exceeded any limit.
    pub(crate) fn spend(&self, steps: usize) -> Result {
        Ok(self.meter().spend(steps)?)
    }

    pub(crate) fn rules(&self) -> &'static Rules {
        self.shared.rules
    }

    /// Fails unless the run may hold a buffer of `bytes` outside Lua's heap.
    pub(crate) fn check_buffer(&self, bytes: usize) -> Result {
        Ok(self.shared.check_buffer(bytes)?)
    }

    /// Counts `bytes` outside Lua's heap as memory of the run until the result is dropped.
    pub(crate) fn hold(&self, bytes: usize) -> Result<BufferGuard<'a>> {
        Ok(self.shared.hold(bytes)?)
    }

    /// Ensures that Lua's heap has space for `bytes` more. Collects garbage if a collection is due, or if the bytes do
    /// not fit. Fails if they still do not fit afterwards.
    pub(crate) fn make_room(&self, bytes: usize) -> Result {
        // SAFETY: this is the running thread, and each borrowed string is on its stack.
        unsafe { self.shared.make_room(self.state, bytes) }.map_err(Fault::from)
    }

    /// The size that an image of the heap would have.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.shared.heap.len()
    }

    /// Runs a full garbage collection.
    pub(crate) fn collect_garbage(&self) -> Result {
        // SAFETY: this is the running thread, and each borrowed string is on its stack.
        unsafe { self.shared.collect(self.state) }.map_err(Fault::from)
    }

    pub(crate) fn settings(&self) -> &'a Cell<Settings> {
        &self.shared.settings
    }

    /// Lends the host of the current run to `action`.
    pub(crate) fn with_host<T>(&self, action: impl FnOnce(&mut dyn Host) -> T) -> T {
        let mut host = self.shared.host.take().expect("a script runs with a host");
        // SAFETY: `Vm::enter` borrows the host for the whole run. The only pointer to the host has
        // been taken out of its cell, so this reference is unique.
        let result = action(unsafe { host.as_mut() });
        self.shared.host.set(Some(host));
        result
    }

    /// Asks the host whether the run's limits can be raised, and applies the result. `steps_due` is a cost that is
    /// about to be charged, and is reported to the host as already taken.
    pub(crate) fn refresh_limits(&self, steps_due: u64) {
        let steps_taken = self.meter().steps_taken().saturating_add(steps_due);
        if let Some(limits) = self.with_host(|host| host.limits(steps_taken)) {
            self.shared.raise_limits(limits);
        }
    }

    /// The number of values in the frame.
    pub(crate) fn len(&self) -> i32 {
        // SAFETY: the state is live.
        unsafe { ffi::lua_gettop(self.state) }
    }

    /// Truncates the frame to `len` values, or pads it with nil.
    pub(crate) fn resize(&mut self, len: i32) {
        assert!((0..=self.len().max(ffi::LUA_MINSTACK)).contains(&len), "a stack of {len} values");
        // SAFETY: each call has room for `LUA_MINSTACK` values.
        unsafe { ffi::lua_settop(self.state, len) };
    }

    pub(crate) fn pop(&mut self, count: i32) {
        self.resize(self.len() - count);
    }

    /// A copy of the raw value at `at`. Panics if the frame has no such index.
    pub(super) fn value(&self, at: i32) -> Value {
        // SAFETY: the slot is within the frame.
        unsafe { *self.slot(at) }
    }

    /// The address of the value at `at`. Panics if the frame has no such index.
    pub(super) fn slot(&self, at: i32) -> *mut Value {
        let len = self.len();
        let offset = if at < 0 { len + at } else { at - 1 };
        assert!((0..len).contains(&offset), "index {at} in a stack of {len} values");
        // SAFETY: the offset is within the frame.
        unsafe { (*self.state.cast::<State>()).base.add(offset as usize) }
    }

    /// The value at `at`, or nil if the frame has no such index.
    pub(crate) fn item(&self, at: i32) -> Item<'_> {
        if at == 0 || at.abs() > self.len() {
            return Item::Nil;
        }

        // SAFETY: the index is valid, and a string lives while it is on the stack.
        unsafe {
            match ffi::lua_type(self.state, at) {
                ffi::LUA_TNIL => Item::Nil,
                ffi::LUA_TBOOLEAN => Item::Boolean(ffi::lua_toboolean(self.state, at) != 0),
                ffi::LUA_TNUMBER => Item::Number(ffi::lua_tonumber(self.state, at)),
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(self.state, at, &raw mut len);
                    Item::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TTABLE => Item::Table,
                ffi::LUA_TFUNCTION => Item::Function,
                ffi::LUA_TTHREAD => Item::Thread,
                _ => Item::Null,
            }
        }
    }

    /// Panics if the frame has no index `at`. Lua's C API does not check its indexes.
    pub(super) fn assert_index(&self, at: i32) {
        self.value(at);
    }

    /// Whether the value counts as true in a condition.
    pub(crate) fn is_true(&self, at: i32) -> bool {
        !matches!(self.item(at), Item::Nil | Item::Boolean(false))
    }

    /// The name of the value's type in Lua's error messages.
    pub(crate) fn type_name(&self, at: i32) -> &'static str {
        match self.item(at) {
            Item::Nil if at > self.len() => "no value",
            Item::Nil => "nil",
            Item::Boolean(_) => "boolean",
            Item::Number(_) => "number",
            Item::String(_) => "string",
            Item::Null => "userdata",
            Item::Table => "table",
            Item::Function => "function",
            Item::Thread => "thread",
        }
    }

    /// The offset in the heap of a table, a function or a coroutine.
    pub(crate) fn address(&self, at: i32) -> u32 {
        self.value(at).pointer::<u8>().addr() as u32
    }

    /// Fails because the argument `at` is not of the type `wanted`.
    pub(crate) fn wrong_type<T>(&self, at: i32, wanted: &str) -> Result<T> {
        bad_argument(at, format!("{wanted} expected, got {}", self.type_name(at)))
    }

    /// Reads a string argument. As in Lua, a number is converted, and the string replaces it on the
    /// stack.
    pub(crate) fn string(&self, at: i32) -> Result<&[u8]> {
        if let Item::Number(_) = self.item(at) {
            self.spend(PRINT_STEPS)?;
            // SAFETY: the index is valid.
            unsafe { ffi::lua_tolstring(self.state, at, ptr::null_mut()) };
            self.intern(at)?;
        }

        if let Item::String(text) = self.item(at) {
            Ok(text)
        } else {
            self.wrong_type(at, "string")
        }
    }

    /// Reads a number argument. As in Lua, a string is parsed.
    pub(crate) fn number(&self, at: i32) -> Result<f64> {
        match self.item(at) {
            Item::Number(number) => return Ok(number),
            Item::String(text) => self.spend(PARSE_STEPS + text.len() / BYTES_SCANNED_PER_STEP)?,
            _ => return self.wrong_type(at, "number"),
        }

        // SAFETY: the index is valid.
        let number = unsafe {
            (ffi::lua_isnumber(self.state, at) != 0).then(|| ffi::lua_tonumber(self.state, at))
        };
        number.map_or_else(|| self.wrong_type(at, "number"), Ok)
    }

    /// Reads an integer argument. It is clamped to 32 bits, so that a sum of a few cannot overflow.
    pub(crate) fn integer(&self, at: i32) -> Result<i64> {
        Ok(i64::from(self.number(at)? as i32))
    }

    /// Reads an optional integer argument.
    pub(crate) fn integer_or(&self, at: i32, default: i64) -> Result<i64> {
        if self.item(at) == Item::Nil { Ok(default) } else { self.integer(at) }
    }

    /// Must be called when Lua has just created the value at `at`. If it is a string, this charges for Lua's lookup in
    /// its string table, and rehashes the string if it is long (see `strings.rs`).
    pub(super) fn intern(&self, at: i32) -> Result {
        // SAFETY: the slot is within the frame, and nothing has borrowed the new string.
        self.spend(unsafe { self.shared.intern(self.state, self.slot(at)) })
    }

    /// Makes room for `count` more values.
    pub(super) fn reserve(&self, count: i32) -> Result {
        self.spend(PUSH_STEPS)?;
        // SAFETY: the state is live.
        let has_room = unsafe { ffi::lua_checkstack(self.state, count) } != 0;
        if has_room { Ok(()) } else { fail("stack overflow") }
    }

    /// Pushes `item`. [`Item::Table`] pushes a new, empty table.
    pub(crate) fn push(&self, item: Item<'_>) -> Result {
        self.reserve(1)?;
        // SAFETY: the stack has room. The heap has room too, because the run is still within its limits.
        unsafe {
            match item {
                Item::Nil => ffi::lua_pushnil(self.state),
                Item::Boolean(value) => ffi::lua_pushboolean(self.state, value.into()),
                Item::Number(number) => ffi::lua_pushnumber(self.state, number),
                Item::String(text) => {
                    self.meter().check_memory(text.len())?;
                    self.make_room(text.len())?;
                    ffi::lua_pushlstring(self.state, text.as_ptr().cast(), text.len());
                    self.intern(-1)?;
                }
                Item::Null => ffi::lua_pushlightuserdata(self.state, ptr::null_mut()),
                Item::Table => {
                    self.make_room(0)?;
                    ffi::lua_createtable(self.state, 0, 0);
                }
                Item::Function | Item::Thread => unreachable!("an item holds only the type"),
            }
        }
        Ok(())
    }

    /// Pushes the value at `at` again.
    pub(crate) fn push_copy(&self, at: i32) -> Result {
        self.assert_index(at);
        self.reserve(1)?;
        // SAFETY: the index is valid, and the stack has room.
        unsafe { ffi::lua_pushvalue(self.state, at) };
        Ok(())
    }

    /// Pushes the table of global variables.
    pub(crate) fn push_globals(&self) -> Result {
        self.reserve(1)?;
        // SAFETY: the stack has room.
        unsafe { ffi::lua_pushvalue(self.state, ffi::LUA_GLOBALSINDEX) };
        Ok(())
    }

    /// Moves the top value down to `at`.
    pub(crate) fn insert(&mut self, at: i32) {
        self.assert_index(at);
        // SAFETY: the index is valid.
        unsafe { ffi::lua_insert(self.state, at) };
    }
}
