//! Calls from Lua into Rust and from Rust into Lua, and the compiler.

use std::ffi::{CStr, CString, c_int, c_void};
use std::mem;

use mlua_sys::{self as ffi, lua_Debug, lua_State};

use super::meter::{SOURCE_BYTES_MAX, compile_steps};
use super::objects::Closure;
use super::shared::Shared;
use super::stack::{Fault, Item, Result, Stack, fail};

/// Lua 5.1 reserves no stack for the parameters before `...` (CVE-2014-5461). So many fit into a stack's spare slots.
const PARAMETERS_BEFORE_DOTS_MAX: u8 = 5;

/// A library function.
pub(crate) type Native = fn(&mut Stack<'_>) -> Result<Return>;

/// How a library function ends.
#[derive(Clone, Copy)]
pub(crate) enum Return {
    /// So many values on top of the stack are the results.
    Values(i32),
    /// The arguments are paid for. Lua's own function, the first upvalue, does the work.
    Builtin,
}

/// How [`trampoline`] goes on. It owns no memory, so that Lua may jump over it.
#[derive(Clone, Copy)]
enum Exit {
    Return(Return),
    Throw,
    BadArgument(i32),
}

/// The C function behind every [`Native`].
unsafe extern "C-unwind" fn trampoline(state: *mut lua_State) -> c_int {
    // SAFETY: `push_function` made this closure with a `Native` as its first upvalue, which no script can reach. The calls
    // that jump are made from this function, which has nothing to drop.
    unsafe {
        let mut lua = Stack { state, shared: Shared::of(state) };
        let native = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        match lua.invoke(mem::transmute::<*mut c_void, Native>(native)) {
            Exit::Return(Return::Values(count)) => count,
            Exit::Return(Return::Builtin) => {
                let builtin = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2));
                let count = builtin.expect("Lua has a function of this name")(state);
                let _ = (1..=count).try_for_each(|at| lua.spend(1).and(lua.charge_string(-at)));
                count
            }
            Exit::Throw => ffi::lua_error(state),
            Exit::BadArgument(at) => ffi::luaL_argerror(state, at, ffi::lua_tostring(state, -1)),
        }
    }
}

impl Stack<'_> {
    fn invoke(&mut self, native: Native) -> Exit {
        let (text, exit) = match self.spend(4 + self.len() as usize).and_then(|()| native(self)) {
            Ok(Return::Values(count)) => {
                return Exit::Return(Return::Values(count.clamp(0, self.len())));
            }
            Ok(Return::Builtin) => return Exit::Return(Return::Builtin),
            Err(Fault::Thrown) if self.len() > 0 => return Exit::Throw,
            Err(Fault::Thrown | Fault::Exceeded) => (String::new(), Exit::Throw),
            Err(Fault::Argument(at, text)) => (text, Exit::BadArgument(at)),
            Err(Fault::Message(text)) => match self.position(1) {
                Some((source, line)) => (format!("{source}:{line}: {text}"), Exit::Throw),
                None => (text, Exit::Throw),
            },
        };
        self.resize(0);
        // SAFETY: an empty stack has room.
        unsafe { ffi::lua_pushlstring(self.state, text.as_ptr().cast(), text.len()) };
        exit
    }

    /// Pushes `item` as the only result.
    pub(crate) fn result(&self, item: Item<'_>) -> Result<Return> {
        self.push(item).map(|()| Return::Values(1))
    }

    /// Replaces the top `upvalues` values by a function that keeps them.
    pub(crate) fn push_function(&mut self, native: Native, upvalues: u8) -> Result {
        let all = i32::from(upvalues) + 1;
        self.reserve(1)?;
        // SAFETY: the stack has room, and `insert` checks that it has the upvalues.
        unsafe {
            ffi::lua_pushlightuserdata(self.state, native as *mut c_void);
            self.insert(-all);
            ffi::lua_pushcclosure(self.state, trampoline, all);
        }
        Ok(())
    }

    /// Pushes an upvalue of the running function, counted from 0.
    pub(crate) fn push_upvalue(&self, number: u8) -> Result {
        self.reserve(1)?;
        // SAFETY: the stack has room, and an upvalue that is not there reads as nil.
        unsafe { ffi::lua_pushvalue(self.state, ffi::lua_upvalueindex(i32::from(number) + 2)) };
        Ok(())
    }

    /// Replaces a function and its `arguments` by its results (all of them for `None`), or by its error.
    pub(crate) fn call(&mut self, arguments: i32, results: Option<u8>) -> Result {
        self.call_with_handler(arguments, results, 0)
    }

    /// [`call`](Self::call), where an error first goes through the function at `handler`. That must be a [`Native`]: after an
    /// error in the hook, Lua runs the handler without the hook.
    pub(crate) fn call_with_handler(
        &mut self,
        arguments: i32,
        results: Option<u8>,
        handler: i32,
    ) -> Result {
        assert!(
            handler >= 0 && (0..self.len() - handler).contains(&arguments),
            "no function to call"
        );
        self.reserve(results.map_or(0, i32::from))?;
        let results = results.map_or(ffi::LUA_MULTRET, i32::from);
        // SAFETY: function and arguments are on the stack, the results have room, and the call catches each error.
        if unsafe { ffi::lua_pcall(self.state, arguments, results, handler) } == 0 {
            return self.spend(4 + self.len() as usize / 8);
        }
        self.charge_code()?;
        self.charge_string(-1)?;
        Err(Fault::Thrown)
    }

    /// Pays for going through the code of a function, as Lua does to name a variable in an error.
    pub(crate) fn charge_code(&self) -> Result {
        self.spend(50 + self.shared.source_bytes.get() / 4)
    }

    /// The source and the line of the function `level` calls up, if that is a Lua function.
    pub(crate) fn position(&self, level: i32) -> Option<(String, i32)> {
        // SAFETY: zeros are a valid record, and Lua ends the name with a zero.
        unsafe {
            let mut record: lua_Debug = mem::zeroed();
            let is_known = ffi::lua_getstack(self.state, level, &raw mut record) != 0
                && ffi::lua_getinfo(self.state, c"Sl".as_ptr(), &raw mut record) != 0
                && record.currentline > 0;
            let source = CStr::from_ptr(record.short_src.as_ptr()).to_string_lossy();
            is_known.then(|| (source.into_owned(), record.currentline))
        }
    }

    /// Pushes the function that `source` compiles to. A mistake in the source is a [`Fault::Message`].
    pub(crate) fn compile(&mut self, source: &[u8], name: &[u8]) -> Result {
        if source.len() > SOURCE_BYTES_MAX {
            return fail(format!("the script exceeds {SOURCE_BYTES_MAX} bytes"));
        }
        if source.starts_with(b"\x1b") {
            return fail("bytecode is not accepted");
        }
        self.spend(200 + compile_steps(source))?;
        self.shared.source_bytes.update(|longest| longest.max(source.len()));
        let name: Vec<u8> = name.iter().copied().take(100).take_while(|byte| *byte != 0).collect();
        // The compiler does not protect the name from the garbage collector (CVE-2025-49844).
        self.push(Item::String(&name))?;
        let name = CString::new(name).expect("cut before the first zero");
        self.reserve(1)?;
        // SAFETY: the source is text, the stack has room, and the compiler catches its own errors.
        let status = unsafe {
            ffi::luaL_loadbuffer(self.state, source.as_ptr().cast(), source.len(), name.as_ptr())
        };
        self.insert(-2);
        self.pop(1);
        if status != 0 {
            return fail(String::from_utf8_lossy(self.string(-1)?));
        }
        // SAFETY: the compiler has pushed a Lua function.
        let proto = unsafe { &*(*self.value(-1).pointer::<Closure>()).proto };
        if proto.parameters_before_dots() > PARAMETERS_BEFORE_DOTS_MAX {
            return fail(format!(
                "a function has more than {PARAMETERS_BEFORE_DOTS_MAX} parameters before '...'"
            ));
        }
        Ok(())
    }

    pub(crate) fn collect_garbage(&self) -> Result {
        self.spend(self.shared.heap.len() / 16)?;
        // SAFETY: there are no finalizers that could fail.
        unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOLLECT, 0) };
        Ok(())
    }
}
