//! Declarations for the part of Lua's C API that this crate calls. They link to the prefixed symbol names that
//! `prefix.h` defines.
//!
//! Do not call the functions of `mlua-sys`. They belong to another copy of Lua, which is compiled without `portable.h`.
//! Their state type differs from this module's [`lua_State`], so mixing up the two copies is a compile error.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;

pub(super) use mlua_sys::{
    LUA_GCCOLLECT, LUA_GCSETSTEPMUL, LUA_GCSTEP, LUA_GCSTOP, LUA_GLOBALSINDEX, LUA_MASKCOUNT,
    LUA_MINSTACK, LUA_MULTRET, LUA_TBOOLEAN, LUA_TFUNCTION, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING,
    LUA_TTABLE, LUA_TTHREAD, lua_Alloc, lua_Debug, lua_upvalueindex,
};

/// A thread of our Lua. Only pointers to it exist.
#[repr(C)]
pub(super) struct lua_State([u8; 0]);

type State = *mut lua_State;
type Function = unsafe extern "C-unwind" fn(State) -> c_int;
type Hook = unsafe extern "C-unwind" fn(State, *mut lua_Debug);

macro_rules! prefixed {
    ($(fn $name:ident($($parameter:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        unsafe extern "C-unwind" {$(
            #[link_name = concat!("oarlock_", stringify!($name))]
            pub(super) fn $name($($parameter: $type),*) $(-> $result)?;
        )*}
    };
}

prefixed! {
    fn lua_newstate(allocate: lua_Alloc, shared: *mut c_void) -> State;
    fn lua_gc(state: State, action: c_int, argument: c_int) -> c_int;
    fn luaopen_base(state: State) -> c_int;
    fn luaopen_math(state: State) -> c_int;
    fn luaopen_string(state: State) -> c_int;
    fn luaopen_table(state: State) -> c_int;

    fn lua_checkstack(state: State, count: c_int) -> c_int;
    fn lua_gettop(state: State) -> c_int;
    fn lua_settop(state: State, at: c_int);
    fn lua_insert(state: State, at: c_int);
    fn lua_concat(state: State, count: c_int);

    fn lua_type(state: State, at: c_int) -> c_int;
    fn lua_isnumber(state: State, at: c_int) -> c_int;
    fn lua_toboolean(state: State, at: c_int) -> c_int;
    fn lua_tocfunction(state: State, at: c_int) -> Option<Function>;
    fn lua_tolstring(state: State, at: c_int, len: *mut usize) -> *const c_char;
    fn lua_tonumber(state: State, at: c_int) -> f64;
    fn lua_touserdata(state: State, at: c_int) -> *mut c_void;

    fn lua_pushboolean(state: State, value: c_int);
    fn lua_pushcclosure(state: State, function: Function, upvalues: c_int);
    fn lua_pushlightuserdata(state: State, pointer: *mut c_void);
    fn lua_pushlstring(state: State, text: *const c_char, len: usize);
    fn lua_pushnil(state: State);
    fn lua_pushnumber(state: State, number: f64);
    fn lua_pushvalue(state: State, at: c_int);

    fn lua_createtable(state: State, elements: c_int, fields: c_int);
    fn lua_getmetatable(state: State, at: c_int) -> c_int;
    fn lua_setmetatable(state: State, at: c_int) -> c_int;
    fn lua_next(state: State, table: c_int) -> c_int;
    fn lua_objlen(state: State, at: c_int) -> usize;
    fn lua_rawget(state: State, table: c_int);
    fn lua_rawset(state: State, table: c_int);

    fn luaL_loadbuffer(state: State, source: *const c_char, len: usize, name: *const c_char) -> c_int;
    fn lua_call(state: State, arguments: c_int, results: c_int);
    fn lua_pcall(state: State, arguments: c_int, results: c_int, handler: c_int) -> c_int;
    fn lua_error(state: State) -> !;
    fn luaL_argerror(state: State, at: c_int, message: *const c_char) -> c_int;

    fn lua_sethook(state: State, hook: Option<Hook>, events: c_int, count: c_int) -> c_int;
    fn lua_getstack(state: State, level: c_int, record: *mut lua_Debug) -> c_int;
    fn lua_getinfo(state: State, fields: *const c_char, record: *mut lua_Debug) -> c_int;
    fn luaL_where(state: State, level: c_int);
}

/// Like the macro of this name in `lua.h`.
pub(super) unsafe fn lua_pop(state: State, count: c_int) {
    // SAFETY: the caller vouches for the state and its stack.
    unsafe { lua_settop(state, -1 - count) }
}

/// Like the macro of this name in `lua.h`.
pub(super) unsafe fn lua_tostring(state: State, at: c_int) -> *const c_char {
    // SAFETY: the caller vouches for the state and its stack.
    unsafe { lua_tolstring(state, at, ptr::null_mut()) }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
