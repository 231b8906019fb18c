//! The state that the allocator, the instruction hook and the library functions share. These are all callbacks from
//! Lua's C code. They find the state through the user-data pointer that Lua stores for its allocator.

use std::cell::Cell;
use std::ptr::NonNull;

use super::ffi::lua_State;
use super::heap::Heap;
use super::meter::Meter;
use super::objects::{State, Value};
use crate::context::{Host, Settings};
use crate::dialect::Rules;

/// The error for a script that tries to change a library or a global variable.
pub(super) const READ_ONLY: &str = "Attempt to modify a readonly table";

/// Decides when the next collection is due.
#[derive(Default)]
pub(super) struct GcTrigger {
    pub(super) is_due: Cell<bool>,
    /// A collection is due when more bytes than these are in use.
    pub(super) used_bytes_max: Cell<usize>,
    /// The largest size that the heap has had in this run.
    pub(super) peak_bytes: Cell<usize>,
}

pub(super) struct Shared {
    pub(super) rules: &'static Rules,
    pub(super) heap: Heap,
    pub(super) gc_trigger: GcTrigger,
    /// The bytes outside the heap that running library functions hold.
    pub(super) held_bytes: Cell<usize>,
    pub(super) meter: Meter,
    pub(super) settings: Cell<Settings>,
    /// The host of the current run. The pointer dangles between runs.
    pub(super) host: Cell<Option<NonNull<dyn Host>>>,
    /// The cost in steps of scanning bytecode once, as Lua does to find a variable's name for an error message. It is
    /// the maximum over the script itself and all code that the script has compiled with `load` or `loadstring`.
    pub(super) code_scan_steps: Cell<usize>,
    /// Whether this run may have called a `__concat` metamethod.
    ///
    /// Normally the hook schedules a [`FollowUp`] that rehashes the result of a concatenation (see `strings.rs`). With
    /// `__concat`, Lua creates strings that the hook does not see, and that may still need rehashing. Once this flag is
    /// set, all values of the current frame are therefore checked before each instruction and each library call.
    pub(super) has_hidden_strings: Cell<bool>,
    /// The position of the slot that the last access to a large table has found.
    pub(super) last_position: Cell<usize>,
    pub(super) follow_up: Cell<Option<FollowUp>>,
    /// The Lua string `__index`, which Lua never collects.
    pub(super) index_name: Cell<Value>,
    /// The Lua string `__newindex`, which Lua never collects.
    pub(super) newindex_name: Cell<Value>,
}

/// Work that must be done on an instruction's result. Lua calls the hook only before an instruction, never after it. So
/// the hook records the work here, and performs it when it is called for the next instruction.
#[derive(Clone, Copy)]
pub(super) enum FollowUp {
    /// Call `Shared::intern` for the new string in this register, which charges for the string and rehashes it if it is
    /// long.
    Intern(usize),
    /// Overwrite this register with this number.
    SetNumber(usize, f64),
}

impl Shared {
    pub(super) fn new(rules: &'static Rules) -> Self {
        Self {
            rules,
            heap: Heap::new(rules.memory),
            gc_trigger: GcTrigger::default(),
            held_bytes: Cell::default(),
            meter: Meter::default(),
            settings: Cell::new(Settings::new(0)),
            host: Cell::default(),
            code_scan_steps: Cell::default(),
            has_hidden_strings: Cell::default(),
            last_position: Cell::default(),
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
