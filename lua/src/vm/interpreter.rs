//! One Lua state, which begins each use from an image.

use std::mem;
use std::ptr::NonNull;
use std::rc::Rc;

use mlua_sys::{self as ffi, lua_State};

use super::heap::Image;
use super::hook::before_instruction;
use super::meter::STEPS_MAX;
use super::shared::{Shared, allocate};
use super::stack::{Item, Result, Stack};
use crate::context::Host;

/// The state needs no closing: all of it lies in the heap.
pub(crate) struct Vm {
    state: *mut lua_State,
    /// Not a `Box`, since Lua has a second pointer to it.
    shared: Rc<Shared>,
}

impl Vm {
    /// Opens Lua's own libraries, lets `install` change them, and makes them read-only. Returns their image too.
    pub(crate) fn new(install: fn(&mut Stack<'_>) -> Result) -> (Self, Image) {
        let shared = Rc::new(Shared::new());
        shared.meter.reset(STEPS_MAX);
        // SAFETY: `shared` lives as long as the state, and an empty heap has room for the libraries.
        let state = unsafe {
            let state = ffi::lua_newstate(allocate, Rc::as_ptr(&shared).cast_mut().cast());
            for open in
                [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math]
            {
                ffi::lua_pushcfunction(state, open);
                ffi::lua_call(state, 0, 0);
            }
            // Coroutines inherit the hook.
            ffi::lua_sethook(state, Some(before_instruction), ffi::LUA_MASKCOUNT, 1);
            state
        };
        let mut lua = Stack { state, shared: &shared };
        shared.events.set(["__index", "__newindex"].map(|event| {
            lua.push(Item::String(event.as_bytes())).expect("an empty stack has room");
            lua.value(-1)
        }));
        lua.resize(0);
        install(&mut lua).expect("the libraries are within the limits");
        shared.heap.seal();
        let image = shared.heap.image();
        (Self { state, shared }, image)
    }

    /// The image that results from `image` and `action`.
    pub(crate) fn derive(
        &mut self,
        image: &Image,
        action: impl FnOnce(&mut Stack<'_>) -> Result,
    ) -> Result<Image> {
        self.enter(image, STEPS_MAX, 0, None, |lua| action(lua).map(|()| lua.shared.heap.image()))
    }

    /// Sets the state back to `image`, which holds a script of `source_bytes`, and runs `action` with `steps` on the meter.
    pub(crate) fn enter<T>(
        &mut self,
        image: &Image,
        steps: u64,
        source_bytes: usize,
        host: Option<&mut dyn Host>,
        action: impl FnOnce(&mut Stack<'_>) -> T,
    ) -> T {
        let shared = &*self.shared;
        shared.meter.reset(steps);
        shared.source_bytes.set(source_bytes);
        shared.follow_up.set(None);
        // SAFETY: `&mut self` shows that Lua is not running. Only a `Stack` reaches the host and the heap, and each `Stack`
        // ends within the call of this function that has set both.
        unsafe {
            shared
                .host
                .set(mem::transmute::<Option<&mut dyn Host>, Option<NonNull<dyn Host>>>(host));
            shared.heap.restore(image);
            let result = action(&mut Stack { state: self.state, shared });
            shared.heap.release();
            result
        }
    }
}
