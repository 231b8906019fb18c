//! Safe and metered access to the Lua stack of one call of a library function.
//!
//! Lua reports an error by a jump, which must not pass a Rust function that owns memory. So each method checks beforehand all
//! that Lua would refuse, and returns a [`Fault`]. Methods that remove values take `&mut self`, so that a borrowed string
//! stays on the stack, safe from the garbage collector. Indexes count from 1, or backwards from -1.

use std::cell::Cell;
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

use super::meter::{Exceeded, Meter, SCANNED_PER_STEP};
use super::objects::{State, Table, Value};
use super::shared::{READ_ONLY, Shared};
use crate::context::{Host, Settings};
use crate::number::PRINT_STEPS;

/// Why a library function failed.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The meter knows which limit.
    Exceeded,
    /// Lua puts the position in the script before this text.
    Message(String),
    /// What is wrong with the argument of this number.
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

pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T> {
    Err(Fault::Message(message.into()))
}

pub(crate) fn bad_argument<T>(at: i32, message: impl Into<String>) -> Result<T> {
    Err(Fault::Argument(at, message.into()))
}

/// A value on the stack.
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
    Thread,
}

pub(crate) struct Stack<'a> {
    pub(super) state: *mut lua_State,
    pub(super) shared: &'a Shared,
}

impl<'a> Stack<'a> {
    pub(crate) fn meter(&self) -> &'a Meter {
        &self.shared.meter
    }

    pub(crate) fn spend(&self, steps: usize) -> Result {
        Ok(self.meter().spend(steps)?)
    }

    pub(crate) fn settings(&self) -> &'a Cell<Settings> {
        &self.shared.settings
    }

    pub(crate) fn with_host<T>(&self, action: impl FnOnce(&mut dyn Host) -> T) -> T {
        let mut host = self.shared.host.take().expect("a script runs with a host");
        // SAFETY: `Vm::enter` borrows the host for the whole run, and the only pointer to it is taken out meanwhile.
        let result = action(unsafe { host.as_mut() });
        self.shared.host.set(Some(host));
        result
    }

    pub(crate) fn len(&self) -> i32 {
        // SAFETY: the state is live.
        unsafe { ffi::lua_gettop(self.state) }
    }

    /// Cuts the stack, or fills it with nil.
    pub(crate) fn resize(&mut self, len: i32) {
        assert!((0..=self.len().max(ffi::LUA_MINSTACK)).contains(&len), "a stack of {len} values");
        // SAFETY: each call has room for `LUA_MINSTACK` values.
        unsafe { ffi::lua_settop(self.state, len) };
    }

    pub(crate) fn pop(&mut self, count: i32) {
        self.resize(self.len() - count);
    }

    pub(super) fn value(&self, at: i32) -> Value {
        let len = self.len();
        let offset = if at < 0 { len + at } else { at - 1 };
        assert!((0..len).contains(&offset), "index {at} in a stack of {len} values");
        // SAFETY: the offset is within the frame.
        unsafe { *(*self.state.cast::<State>()).base.add(offset as usize) }
    }

    /// The value at `at`; nil above the top.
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

    pub(crate) fn is_true(&self, at: i32) -> bool {
        !matches!(self.item(at), Item::Nil | Item::Boolean(false))
    }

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

    /// The offset of a table, function or thread in the heap.
    pub(crate) fn address(&self, at: i32) -> u32 {
        self.value(at).pointer::<u8>().addr() as u32
    }

    pub(crate) fn wrong_type<T>(&self, at: i32, wanted: &str) -> Result<T> {
        bad_argument(at, format!("{wanted} expected, got {}", self.type_name(at)))
    }

    /// A string argument. A number turns into a string, on the stack too.
    pub(crate) fn string(&self, at: i32) -> Result<&[u8]> {
        if let Item::Number(_) = self.item(at) {
            self.spend(PRINT_STEPS)?;
            // SAFETY: the index is valid.
            unsafe { ffi::lua_tolstring(self.state, at, ptr::null_mut()) };
            self.charge_string(at)?;
        }
        if let Item::String(text) = self.item(at) {
            Ok(text)
        } else {
            self.wrong_type(at, "string")
        }
    }

    /// A number argument, which may be written as a string.
    pub(crate) fn number(&self, at: i32) -> Result<f64> {
        match self.item(at) {
            Item::Number(number) => return Ok(number),
            Item::String(text) => self.spend(16 + text.len() / SCANNED_PER_STEP)?,
            _ => return self.wrong_type(at, "number"),
        }
        // SAFETY: the index is valid.
        let number = unsafe {
            (ffi::lua_isnumber(self.state, at) != 0).then(|| ffi::lua_tonumber(self.state, at))
        };
        number.map_or_else(|| self.wrong_type(at, "number"), Ok)
    }

    /// An integer argument, clamped to 32 bits, so that sums of a few cannot overflow.
    pub(crate) fn integer(&self, at: i32) -> Result<i64> {
        Ok(i64::from(self.number(at)? as i32))
    }

    pub(crate) fn integer_or(&self, at: i32, default: i64) -> Result<i64> {
        if self.item(at) == Item::Nil { Ok(default) } else { self.integer(at) }
    }

    pub(super) fn charge_string(&self, at: i32) -> Result {
        // SAFETY: the state is live.
        let global = unsafe { &*(*self.state.cast::<State>()).global };
        self.spend(global.intern_steps(&self.value(at)))
    }

    /// Makes room for `count` more values.
    pub(super) fn reserve(&self, count: i32) -> Result {
        self.spend(2)?;
        // SAFETY: the state is live.
        let has_room = unsafe { ffi::lua_checkstack(self.state, count) } != 0;
        if has_room { Ok(()) } else { fail("stack overflow") }
    }

    /// Pushes a value; for [`Item::Table`] a new table.
    pub(crate) fn push(&self, item: Item<'_>) -> Result {
        self.reserve(1)?;
        // SAFETY: the stack has room, and so has the heap while the meter has not ended the run.
        unsafe {
            match item {
                Item::Nil => ffi::lua_pushnil(self.state),
                Item::Boolean(value) => ffi::lua_pushboolean(self.state, value.into()),
                Item::Number(number) => ffi::lua_pushnumber(self.state, number),
                Item::String(text) => {
                    self.meter().fit(text.len())?;
                    ffi::lua_pushlstring(self.state, text.as_ptr().cast(), text.len());
                    self.charge_string(-1)?;
                }
                Item::Null => ffi::lua_pushlightuserdata(self.state, ptr::null_mut()),
                Item::Table => ffi::lua_createtable(self.state, 0, 0),
                Item::Function | Item::Thread => unreachable!("an item does not say which"),
            }
        }
        Ok(())
    }

    pub(crate) fn push_copy(&self, at: i32) -> Result {
        self.value(at);
        self.reserve(1)?;
        // SAFETY: the index is valid, and the stack has room.
        unsafe { ffi::lua_pushvalue(self.state, at) };
        Ok(())
    }

    pub(crate) fn push_globals(&self) -> Result {
        self.reserve(1)?;
        // SAFETY: the stack has room.
        unsafe { ffi::lua_pushvalue(self.state, ffi::LUA_GLOBALSINDEX) };
        Ok(())
    }

    /// Moves the top value down to `at`.
    pub(crate) fn insert(&mut self, at: i32) {
        self.value(at);
        // SAFETY: the index is valid.
        unsafe { ffi::lua_insert(self.state, at) };
    }
}

/// Tables. No method looks at metamethods.
impl Stack<'_> {
    fn inspect<T>(&self, table: i32, look: impl FnOnce(&Table) -> T) -> Result<T> {
        let seen = (table <= self.len()).then(|| self.value(table).table().map(look));
        seen.flatten().map_or_else(|| self.wrong_type(table, "table"), Ok)
    }

    pub(crate) fn check_table(&self, table: i32) -> Result {
        self.inspect(table, |_| ())
    }

    pub(crate) fn check_writable(&self, table: i32) -> Result {
        if self.inspect(table, |table| self.shared.heap.is_sealed(table))? {
            self.push(Item::String(READ_ONLY.as_bytes()))?;
            return Err(Fault::Thrown);
        }
        Ok(())
    }

    pub(crate) fn length(&self, table: i32) -> Result<i64> {
        self.spend(self.inspect(table, Table::length_steps)?)?;
        // SAFETY: the value is a table.
        Ok(unsafe { ffi::lua_objlen(self.state, table) } as i64)
    }

    /// Replaces the key on top by its value.
    pub(crate) fn get(&mut self, table: i32) -> Result {
        self.spend(self.inspect(table, |table| table.search(&self.value(-1)).steps)?)?;
        // SAFETY: the value is a table, and there is a key.
        unsafe { ffi::lua_rawget(self.state, table) };
        Ok(())
    }

    /// Pushes the value of `key`, and returns it.
    pub(crate) fn push_field(&mut self, table: i32, key: Item<'_>) -> Result<Item<'_>> {
        self.push(key)?;
        self.get(if table < 0 { table - 1 } else { table })?;
        Ok(self.item(-1))
    }

    pub(crate) fn push_element(&mut self, table: i32, index: i64) -> Result<Item<'_>> {
        self.push_field(table, Item::Number(index as f64))
    }

    /// Pops a value and the key below it into the table, even into a read-only one.
    pub(crate) fn set(&mut self, table: i32) -> Result {
        let key = self.value(-2);
        if key.is_nil() || key.number().is_some_and(f64::is_nan) {
            return fail(if key.is_nil() { "table index is nil" } else { "table index is NaN" });
        }
        self.spend(self.inspect(table, |table| {
            let search = table.search(&key);
            search.steps + search.slot.map_or_else(|| table.insert_steps(), |_| 0)
        })?)?;
        // SAFETY: the value is a table, and the key is valid.
        unsafe { ffi::lua_rawset(self.state, table) };
        Ok(())
    }

    /// Pops a value into the table.
    pub(crate) fn set_field(&mut self, table: i32, key: Item<'_>) -> Result {
        self.push(key)?;
        self.insert(-2);
        self.set(if table < 0 { table - 1 } else { table })
    }

    pub(crate) fn set_element(&mut self, table: i32, index: i64) -> Result {
        self.set_field(table, Item::Number(index as f64))
    }

    /// Replaces the key on top by the next key and its value. After the last key it pops the key and returns false.
    pub(crate) fn next(&mut self, table: i32) -> Result<bool> {
        assert!(table > 0, "the top moves");
        self.reserve(1)?;
        let position = |at| {
            self.inspect(table, |table| {
                let search = table.position(&self.value(at));
                self.spend(search.steps).map(|()| search.slot.map(|(position, _)| position))
            })?
        };
        let from = match position(-1)? {
            None if self.item(-1) != Item::Nil => return fail("invalid key to 'next'"),
            from => from.unwrap_or(0),
        };
        // SAFETY: the value is a table, the key is nil or in the table, and the stack has room.
        let has_next = unsafe { ffi::lua_next(self.state, table) } != 0;
        let to = if has_next { position(-2)? } else { Some(self.inspect(table, Table::capacity)?) };
        self.spend(2 + to.unwrap_or(0).abs_diff(from) / 4)?;
        Ok(has_next)
    }

    /// Pushes the metatable, if the value has one.
    pub(crate) fn push_metatable(&self, at: i32) -> Result<bool> {
        self.value(at);
        self.reserve(1)?;
        // SAFETY: the index is valid, and the stack has room.
        Ok(unsafe { ffi::lua_getmetatable(self.state, at) } != 0)
    }

    /// Pops a table, which becomes the metatable.
    pub(crate) fn set_metatable(&mut self, table: i32) -> Result {
        self.check_table(table)?;
        self.check_table(-1)?;
        // SAFETY: both values are tables.
        unsafe { ffi::lua_setmetatable(self.state, table) };
        Ok(())
    }
}
