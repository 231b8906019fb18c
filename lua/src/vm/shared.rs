//! The state that the allocator, the hook and the library functions share. Lua carries a pointer to it.

use std::cell::Cell;
use std::ffi::c_void;
use std::ptr::NonNull;

use mlua_sys::lua_State;

use super::heap::Heap;
use super::meter::Meter;
use super::objects::{State, Value};
use crate::context::{Host, Settings};

pub(super) const READ_ONLY: &str = "Attempt to modify a readonly table";

pub(super) struct Shared {
    pub(super) heap: Heap,
    pub(super) meter: Meter,
    pub(super) settings: Cell<Settings>,
    /// Valid during the run that set it.
    pub(super) host: Cell<Option<NonNull<dyn Host>>>,
    /// The length of the longest source of this run.
    pub(super) source_bytes: Cell<usize>,
    pub(super) follow_up: Cell<Option<FollowUp>>,
    /// The strings `__index` and `__newindex`, which Lua never collects.
    pub(super) events: Cell<[Value; 2]>,
}

/// What the hook has to do with a register after the current instruction.
#[derive(Clone, Copy)]
pub(super) enum FollowUp {
    ChargeString(usize),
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
            events: Cell::default(),
        }
    }

    /// # Safety
    ///
    /// `state` is a thread of a `Vm` that lives for `'a`.
    pub(super) unsafe fn of<'a>(state: *mut lua_State) -> &'a Self {
        // SAFETY: `Vm::new` gave this pointer to Lua.
        unsafe { &*(*(*state.cast::<State>()).global).user_data.cast() }
    }
}

/// Lua's allocator. It grants a block beyond the limits too, since a failure would jump over the Rust functions that are
/// running. The meter ends the script at its next step.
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
        let _ = meter.fit(if new.is_null() { usize::MAX } else { heap.len() });
        // The price includes the garbage collector, which works in proportion to the bytes allocated.
        let _ = meter.spend(4 + len / 32);
    }
    new.cast()
}
