//! The state that the allocator, the hook and the library functions share. They reach it through
//! the allocator's user-data pointer, which Lua keeps.

use std::cell::Cell;
use std::ffi::c_void;
use std::ptr::NonNull;

use mlua_sys::lua_State;

use super::heap::Heap;
use super::meter::Meter;
use super::objects::{State, Value};
use crate::context::{Host, Settings};

/// The error for a script that tries to change a library or a global variable.
pub(super) const READ_ONLY: &str = "Attempt to modify a readonly table";

/// The price of an allocation has a fixed part and a part that grows with its size. It includes
/// the garbage collector, whose work is proportional to the bytes allocated.
const ALLOCATION_STEPS: usize = 4;
const BYTES_ALLOCATED_PER_STEP: usize = 32;

pub(super) struct Shared {
    pub(super) heap: Heap,
    pub(super) meter: Meter,
    pub(super) settings: Cell<Settings>,
    /// The host of the current run. The pointer dangles between runs.
    pub(super) host: Cell<Option<NonNull<dyn Host>>>,
    /// The length of the longest source of this run: the script's own, or one that it has loaded.
    pub(super) source_bytes: Cell<usize>,
    pub(super) follow_up: Cell<Option<FollowUp>>,
    /// The Lua string `__index`, which Lua never collects.
    pub(super) index_name: Cell<Value>,
    /// The Lua string `__newindex`, which Lua never collects.
    pub(super) newindex_name: Cell<Value>,
}

/// Work on an instruction's result. The hook runs before instructions only, so it does this work
/// when it is called for the next instruction.
#[derive(Clone, Copy)]
pub(super) enum FollowUp {
    /// Charge for interning the new string in this register.
    ChargeString(usize),
    /// Overwrite this register with this number.
    SetNumber(usize, f64),
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            heap: Heap::new(),
            meter: Meter::default(),
            settings: Cell::new(Settings::new(0)),
            host: Cell::default(),
            source_bytes: Cell::default(),
            follow_up: Cell::default(),
            index_name: Cell::default(),
            newindex_name: Cell::default(),
        }
    }

    /// The shared state of the `Vm` that `state` belongs to.
    ///
    /// # Safety
    ///
    /// `state` is the main thread or a coroutine of a `Vm` that lives for `'a`.
    pub(super) unsafe fn of<'a>(state: *mut lua_State) -> &'a Self {
        // SAFETY: `Vm::new` gave this pointer to Lua.
        unsafe { &*(*(*state.cast::<State>()).global).user_data.cast() }
    }
}

/// Lua's allocator.
///
/// It grants a block even if the run has exceeded a limit. On a failed allocation Lua would
/// `longjmp` over the Rust functions that are running. The meter ends the script at its next step.
pub(super) unsafe extern "C" fn allocate(
    shared: *mut c_void,
    old: *mut c_void,
    old_len: usize,
    len: usize,
) -> *mut c_void {
    // SAFETY: Lua passes the pointer that `Vm::new` gave it.
    let Shared { heap, meter, .. } = unsafe { &*shared.cast() };
    // SAFETY: Lua passes a block of its own with the true length.
    let new = unsafe { heap.resize(old.cast(), old_len, len) };

    if len > 0 {
        let heap_bytes = if new.is_null() { usize::MAX } else { heap.len() };
        let _ = meter.check_memory(heap_bytes);
        let _ = meter.spend(ALLOCATION_STEPS + len / BYTES_ALLOCATED_PER_STEP);
    }
    new.cast()
}
