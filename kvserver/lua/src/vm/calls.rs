//! Calls from Lua into Rust and from Rust into Lua, and the compiler.
//!
//! Lua calls every library function through the C function [`trampoline`]. Lua raises errors with `longjmp`, which
//! would skip Rust's destructors. So a library function returns its failure as a [`Fault`], and the trampoline raises
//! the Lua error only after all Rust values have been dropped.

use std::ffi::{CStr, CString, c_int, c_void};
use std::mem;

use super::ffi::{self, lua_Debug, lua_State};
use super::meter::SOURCE_BYTES_MAX;
use super::objects::Closure;
use super::shared::Shared;
use super::stack::{Fault, Item, Result, Stack, fail};

/// The name that a chunk has in error messages is cut to this length.
const CHUNK_NAME_BYTES_MAX: usize = 100;

/// The first byte of precompiled bytecode, which Lua would load without verifying it.
const BYTECODE_MARK: &[u8] = b"\x1b";

// Fixed costs, in steps.
const CALL_STEPS: usize = 4;
const CODE_SCAN_STEPS: usize = 50;
const COMPILE_STEPS: usize = 200;

// Costs that grow with the amount of work.
const RESULTS_PER_STEP: usize = 8;

/// A library function that is written in Rust. Its arguments are on the stack.
pub(crate) type Native = fn(&mut Stack<'_>) -> Result<Return>;

/// How a library function returns to Lua.
#[derive(Clone, Copy)]
pub(crate) enum Return {
    /// This many values on top of the stack are the results.
    Values(i32),
    /// The Rust function has only charged for the call. Lua's built-in function of the same name,
    /// which is upvalue 0, now does the work.
    Builtin,
}

/// Tells [`trampoline`] how to end a call. This type owns no memory, so it is safe for Lua's `longjmp` to skip the
/// stack frame that holds it.
#[derive(Clone, Copy)]
enum Exit {
    Return(Return),
    /// Raise the value on top of the stack as an error.
    Throw,
    /// Raise an error about this argument. The reason is the string on top of the stack.
    BadArgument(i32),
}

/// The C function behind every [`Native`].
unsafe extern "C-unwind" fn trampoline(state: *mut lua_State) -> c_int {
    // SAFETY: `push_function` made this closure with a `Native` as its first upvalue, which no script can reach. All
    // calls that may `longjmp` are made directly from this function, which has nothing to drop.
    unsafe {
        let mut lua = Stack { state, shared: Shared::of(state) };
        let native = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        match lua.invoke(mem::transmute::<*mut c_void, Native>(native)) {
            Exit::Return(Return::Values(count)) => count,
            Exit::Return(Return::Builtin) => {
                let builtin = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2));
                let count = builtin.expect("Lua has a function of this name")(state);

                // Charge for the results, and finish interning those that are strings. An error can be ignored here:
                // the `Meter` remembers an exceeded limit, so the next charge fails too.
                let _ = (1..=count).try_for_each(|at| lua.spend(1).and(lua.intern(-at)));
                count
            }
            Exit::Throw => ffi::lua_error(state),
            Exit::BadArgument(at) => ffi::luaL_argerror(state, at, ffi::lua_tostring(state, -1)),
        }
    }
}

impl Stack<'_> {
    /// Charges and runs `native`. If it fails, leaves the error on top of the stack.
    fn invoke(&mut self, native: Native) -> Exit {
        // SAFETY: this is the running thread, and nothing has been borrowed yet.
        let rehash_steps = unsafe { self.shared.rehash_frame(self.state) };
        let steps = CALL_STEPS + self.len() as usize + rehash_steps;
        let result = self.spend(steps).and_then(|()| native(self));
        let (text, exit) = match result {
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

    /// Pushes `item` and returns it as the function's only result.
    pub(crate) fn return_one(&self, item: Item<'_>) -> Result<Return> {
        self.push(item).map(|()| Return::Values(1))
    }

    /// Pops `upvalues` values, and pushes a Lua function that calls `native` with those upvalues.
    pub(crate) fn push_function(&mut self, native: Native, upvalues: u8) -> Result {
        // The pointer to `native` is a hidden upvalue before the others.
        let all_upvalues = i32::from(upvalues) + 1;
        self.reserve(1)?;
        // SAFETY: the stack has room, and `insert` checks that the stack holds the upvalues.
        unsafe {
            ffi::lua_pushlightuserdata(self.state, native as *mut c_void);
            self.insert(-all_upvalues);
            ffi::lua_pushcclosure(self.state, trampoline, all_upvalues);
        }
        Ok(())
    }

    /// Pushes an upvalue of the running library function. Upvalues are counted from 0.
    pub(crate) fn push_upvalue(&self, number: u8) -> Result {
        // Lua counts from 1, and its first upvalue is the hidden one.
        let index = ffi::lua_upvalueindex(i32::from(number) + 2);
        self.reserve(1)?;
        // SAFETY: only library functions call this method, so a closure is running. The stack has
        // room, and an upvalue that does not exist reads as nil.
        unsafe { ffi::lua_pushvalue(self.state, index) };
        Ok(())
    }

    /// Calls a Lua function in protected mode, like `lua_pcall`. The stack must end with the function, followed by
    /// `arguments` values. They are all replaced with the function's results. `results` is the number of results to
    /// keep, or `None` for all.
    ///
    /// If the function raises an error, the error value takes the place of the results, and this method fails with
    /// [`Fault::Thrown`].
    pub(crate) fn call(&mut self, arguments: i32, results: Option<u8>) -> Result {
        self.call_with_handler(arguments, results, 0)
    }

    /// Like [`call`](Self::call), but passes an error through the function at the index `handler`.
    ///
    /// The handler must be a [`Native`], and not Lua code. If the instruction hook has raised the error, Lua runs the
    /// handler with that hook disabled. A handler written in Lua would then escape the step limit.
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
        // SAFETY: function and arguments are on the stack, the results have room, and `lua_pcall`
        // catches every error.
        let status = unsafe { ffi::lua_pcall(self.state, arguments, results, handler) };
        if status == 0 {
            return self.spend(CALL_STEPS + self.len() as usize / RESULTS_PER_STEP);
        }

        self.charge_code_scan()?;
        self.intern(-1)?;
        Err(Fault::Thrown)
    }

    /// Charges for one pass over the bytecode of a function. Lua makes such a pass to find the name
    /// of a variable for an error message.
    pub(crate) fn charge_code_scan(&self) -> Result {
        self.spend(CODE_SCAN_STEPS + self.shared.code_scan_steps.get())
    }

    /// The chunk name and current line of the caller at `level` (1 is the direct caller), if that
    /// caller is a Lua function.
    pub(crate) fn position(&self, level: i32) -> Option<(String, i32)> {
        // SAFETY: all zeros are a valid `lua_Debug`, and Lua ends `short_src` with a zero byte.
        unsafe {
            let mut record: lua_Debug = mem::zeroed();
            let is_known = ffi::lua_getstack(self.state, level, &raw mut record) != 0
                && ffi::lua_getinfo(self.state, c"Sl".as_ptr(), &raw mut record) != 0
                && record.currentline > 0;
            let source = CStr::from_ptr(record.short_src.as_ptr()).to_string_lossy();
            is_known.then(|| (source.into_owned(), record.currentline))
        }
    }

    /// Compiles `source` as a chunk called `name`, and pushes the resulting function. A syntax
    /// error is a [`Fault::Message`].
    pub(crate) fn compile(&mut self, source: &[u8], name: &[u8]) -> Result {
        if source.len() > SOURCE_BYTES_MAX {
            return fail(format!("the script exceeds {SOURCE_BYTES_MAX} bytes"));
        }
        self.compile_any_length(source, name)
    }

    /// Like [`compile`](Self::compile), for a caller that has its own limit of bytes.
    pub(crate) fn compile_any_length(&mut self, source: &[u8], name: &[u8]) -> Result {
        if source.starts_with(BYTECODE_MARK) {
            return fail("bytecode is not accepted");
        }
        self.spend(COMPILE_STEPS + (self.rules().costs.compile)(source))?;
        super::portable::FOLDED_POW.set(self.rules().numbers.folded_pow);
        self.note_code(source.len(), 0);

        // Lua's compiler does not protect the chunk's name from the garbage collector (CVE-2025-49844). In
        // `Dialect::One`, the collector can run during compilation. Keep the name on the stack, so that it is not
        // freed.
        let name = name.iter().copied().take(CHUNK_NAME_BYTES_MAX);
        let name: Vec<u8> = name.take_while(|byte| *byte != 0).collect();
        self.push(Item::String(&name))?;
        let name = CString::new(name).expect("the name was cut before its first zero byte");

        self.reserve(1)?;
        // SAFETY: the source is text, the stack has room, and the compiler catches its own errors.
        let status = unsafe {
            ffi::luaL_loadbuffer(self.state, source.as_ptr().cast(), source.len(), name.as_ptr())
        };

        // Remove the name from below the function or the error message.
        self.insert(-2);
        self.pop(1);
        if status != 0 {
            return fail(String::from_utf8_lossy(self.string(-1)?));
        }

        self.inspect_code(source.len())
    }

    /// Prepares the newly compiled function on top of the stack, and all functions nested in it, for running. It
    /// rehashes their long string constants (see `strings.rs`), and records the size of their bytecode. Fails if a
    /// vararg function has more parameters than the dialect allows.
    fn inspect_code(&self, source_bytes: usize) -> Result {
        let mut parameters = 0;
        let mut rehash_steps = 0;
        // SAFETY: the compiler has pushed a Lua function, whose constants are live. A string must not be rehashed while
        // it is a key of a live table. These constants are keys only of the compiler's own tables, which are garbage
        // now.
        unsafe {
            let main = &*(*self.value(-1).pointer::<Closure>()).proto;
            main.for_each(&mut |proto| {
                parameters = proto.vararg_parameters().max(parameters);
                self.note_code(source_bytes, proto.code_len as usize);
                for at in 0..proto.constants_len as usize {
                    rehash_steps += self.shared.rehash(self.state, proto.constants.add(at));
                }
            });
        }
        // The error can be ignored here. The `Meter` remembers an exceeded limit, so the next charge fails too.
        let _ = self.spend(rehash_steps);

        let parameters_max = self.rules().vararg_parameters_max;
        if parameters > parameters_max {
            return fail(format!(
                "a function has more than {parameters_max} parameters before '...'"
            ));
        }
        Ok(())
    }

    /// Records the size of a newly compiled function. `code_scan_steps` is the cost of scanning the longest bytecode of
    /// this run, so it is raised if this function costs more.
    fn note_code(&self, source_bytes: usize, instructions: usize) {
        let steps = (self.rules().costs.code_scan)(source_bytes, instructions);
        self.shared.code_scan_steps.update(|old| old.max(steps));
    }
}
