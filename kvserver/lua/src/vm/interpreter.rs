//! `Vm`, which owns one Lua state. Before each use, the state's heap is restored from an *image* (a saved byte-for-byte
//! copy), so that nothing carries over from one script to the next.

use std::mem;
use std::ptr::NonNull;
use std::rc::Rc;

use super::ffi::{self, lua_State};
use super::heap::Image;
use super::hook::before_instruction;
use super::memory::allocate;
use super::meter::{Meter, STEPS_MAX};
use super::shared::Shared;
use super::stack::{Item, Result, Stack};
use crate::context::Host;
use crate::dialect::Rules;

/// A Lua state. It is never closed: all of its memory lies in the heap, which is unmapped on drop.
pub(crate) struct Vm {
    state: *mut lua_State,
    /// This is an `Rc` and not a `Box`, because Lua holds a second, raw pointer to the value. A `Box` would assert
    /// unique access.
    shared: Rc<Shared>,
}

impl Vm {
    /// Opens Lua's standard libraries, lets `install` change them, and makes them read-only.
    /// Returns the state and the image of its heap.
    pub(crate) fn new(
        rules: &'static Rules,
        install: fn(&mut Stack<'_>) -> Result,
    ) -> (Self, Image) {
        let shared = Rc::new(Shared::new(rules));
        shared.gc_trigger.reset(&shared.heap);
        shared.meter.reset(STEPS_MAX);

        // SAFETY: `shared` lives as long as the state, and an empty heap has room for the
        // libraries.
        let state = unsafe {
            let state = ffi::lua_newstate(allocate, Rc::as_ptr(&shared).cast_mut().cast());
            shared.take_over_collector(state);
            for open in
                [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math]
            {
                ffi::lua_pushcclosure(state, open, 0);
                ffi::lua_call(state, 0, 0);
            }

            // Coroutines inherit the hook.
            ffi::lua_sethook(state, Some(before_instruction), ffi::LUA_MASKCOUNT, 1);
            state
        };

        let mut lua = Stack { state, shared: &shared };
        let intern = |name: &[u8]| {
            lua.push(Item::String(name)).expect("an empty stack has room");
            lua.value(-1)
        };
        shared.index_name.set(intern(b"__index"));
        shared.newindex_name.set(intern(b"__newindex"));
        lua.resize(0);

        install(&mut lua).expect("the libraries are within the limits");
        shared.heap.seal();
        let image = shared.heap.image();
        (Self { state, shared }, image)
    }

    /// Builds a new image from an existing one: restores `image`, runs `action` within `steps`, and copies the
    /// resulting heap. `action` cannot call commands, because there is no `Host`.
    ///
    /// Also returns the cost of scanning the new image's bytecode once, which `enter` needs as `code_scan_steps`.
    pub(crate) fn derive(
        &mut self,
        image: &Image,
        steps: u64,
        action: impl FnOnce(&mut Stack<'_>) -> Result,
    ) -> Result<(Image, usize)> {
        self.enter(image, steps, 0, None, |lua| {
            action(lua)?;
            Ok((lua.shared.heap.image(), lua.shared.code_scan_steps.get()))
        })
    }

    /// The meter, as the last use has left it.
    pub(crate) fn meter(&self) -> &Meter {
        &self.shared.meter
    }

    /// Restores `image` and runs `action` with a budget of `steps`. If `image` holds a script,
    /// `code_scan_steps` is the cost of one pass over its bytecode.
    pub(crate) fn enter<T>(
        &mut self,
        image: &Image,
        steps: u64,
        code_scan_steps: usize,
        host: Option<&mut dyn Host>,
        action: impl FnOnce(&mut Stack<'_>) -> T,
    ) -> T {
        let shared = &*self.shared;
        shared.meter.reset(steps);
        shared.code_scan_steps.set(code_scan_steps);
        shared.has_hidden_strings.set(false);
        shared.last_position.set(0);
        shared.follow_up.set(None);

        // SAFETY: `&mut self` proves that Lua is not running, and the next call restores the heap
        // again. The transmute erases the host's lifetime. That is sound because only a `Stack`
        // reaches the host, and no `Stack` outlives the call of `enter` that set the host.
        unsafe {
            let host = mem::transmute::<Option<&mut dyn Host>, Option<NonNull<dyn Host>>>(host);
            shared.host.set(host);
            shared.heap.restore(image);
            shared.gc_trigger.reset(&shared.heap);
            let result = action(&mut Stack { state: self.state, shared });
            shared.heap.release();
            result
        }
    }
}
