//! Runs before each instruction: charges its price, and protects the libraries from changes.
//!
//! To count instructions would not bound the time. One instruction can compare two strings of many megabytes, or search
//! thousands of keys that have the same hash.

use mlua_sys::{self as ffi, lua_Debug, lua_State};

use super::meter::{COPIED_PER_STEP, SCANNED_PER_STEP};
use super::objects::{Closure, State, Table, Value};
use super::shared::{FollowUp, READ_ONLY, Shared};
use crate::number::PRINT_STEPS;

// The numbers of `lopcodes.h`.
const GET_GLOBAL: u32 = 5;
const GET_TABLE: u32 = 6;
const SET_GLOBAL: u32 = 7;
const SET_TABLE: u32 = 9;
const METHOD: u32 = 11;
const ADD: u32 = 12;
const MODULO: u32 = 16;
const POWER: u32 = 17;
const NEGATE: u32 = 18;
const LENGTH: u32 = 20;
const CONCAT: u32 = 21;
const LESS: u32 = 24;
const LESS_OR_EQUAL: u32 = 25;
const CALL: u32 = 28;
const RETURN: u32 = 30;
const FOR_PREPARE: u32 = 32;
const VARARG: u32 = 37;
/// An operand from this number on names a constant instead of a register.
const FIRST_CONSTANT: usize = 256;

/// Lua follows so many metatables for one access.
const METATABLES_MAX: usize = 100;

pub(super) unsafe extern "C-unwind" fn before_instruction(
    state: *mut lua_State,
    _: *mut lua_Debug,
) {
    // SAFETY: Lua calls a count hook in the frame of a Lua function, with room for 20 values. `lua_error` jumps out of this
    // function, which has nothing to drop.
    unsafe {
        let shared = Shared::of(state);
        if shared.meter.spend(1).is_ok() {
            let frame = Frame { state: state.cast(), shared };
            let earlier = frame.follow_up();
            let Some(steps) = frame.price() else {
                ffi::luaL_where(state, 0);
                ffi::lua_pushlstring(state, READ_ONLY.as_ptr().cast(), READ_ONLY.len());
                ffi::lua_concat(state, 2);
                ffi::lua_error(state)
            };
            if shared.meter.spend(earlier + steps).is_ok() {
                return;
            }
        }
        ffi::lua_pushnil(state);
        ffi::lua_error(state);
    }
}

/// A Lua function that is stopped in the hook. All operands come from Lua's compiler, and so are in range.
struct Frame<'a> {
    state: *mut State,
    shared: &'a Shared,
}

impl Frame<'_> {
    fn function(&self) -> &Closure {
        // SAFETY: the running function is a Lua function.
        unsafe { &*(*(*(*self.state).call).function).pointer() }
    }

    fn operand(&self, at: usize) -> &Value {
        // SAFETY: the function has this register or constant.
        unsafe {
            &*match at.checked_sub(FIRST_CONSTANT) {
                Some(at) => (*self.function().proto).constants.add(at),
                None => (*self.state).base.add(at),
            }
        }
    }

    /// Finishes the work for the previous instruction, and returns the steps for it.
    fn follow_up(&self) -> usize {
        // SAFETY: the previous instruction called no function, so the register is one of this frame.
        unsafe {
            match self.shared.follow_up.take() {
                Some(FollowUp::ChargeString(at)) => {
                    return (*(*self.state).global).intern_steps(self.operand(at));
                }
                Some(FollowUp::SetNumber(at, n)) => *(*self.state).base.add(at) = Value::of(n),
                None => {}
            }
        }
        0
    }

    /// The steps of the next instruction beyond the first; `None` if it would change a library.
    fn price(&self) -> Option<usize> {
        // SAFETY: Lua has fetched the instruction and moved past it.
        let code = unsafe { *(*self.state).next_instruction.sub(1) };
        let (operation, wide) = (code & 63, (code >> 14) as usize);
        let (a, b, c) = ((code >> 6) as usize & 255, wide >> 9, wide & 511);
        let parse = |at| self.operand(at).bytes().map_or(0, |s| 8 + s.len() / SCANNED_PER_STEP);
        Some(match operation {
            GET_GLOBAL | SET_GLOBAL => {
                // SAFETY: each function has a table of globals.
                let globals = unsafe { self.function().globals.as_ref() };
                self.access(globals, FIRST_CONSTANT + wide, operation == SET_GLOBAL)?
            }
            GET_TABLE | METHOD => self.access(self.operand(b).table(), c, false)?,
            SET_TABLE => self.access(self.operand(a).table(), b, true)?,
            ADD..=MODULO => parse(b) + parse(c),
            POWER => {
                // The last bit of C's `pow` depends on the library and on the processor.
                if let (Some(base), Some(exponent)) = (self.number(b), self.number(c)) {
                    let power = libm::pow(base, exponent);
                    self.shared.follow_up.set(Some(FollowUp::SetNumber(a, power)));
                }
                10 + 3 * (parse(b) + parse(c))
            }
            NEGATE => 2 * parse(b),
            FOR_PREPARE => (a..a + 3).map(parse).sum(),
            LENGTH => self.operand(b).table().map_or(0, Table::length_steps),
            CONCAT => self.concat(a, b, c),
            LESS | LESS_OR_EQUAL => {
                let [left, right] = [b, c].map(|at| self.operand(at).bytes().unwrap_or_default());
                left.iter().zip(right).take_while(|(left, right)| left == right).count() / 2
            }
            // These copy any number of the values in the frame.
            // SAFETY: both pointers point into the stack, the function below the top.
            CALL..=RETURN | VARARG => unsafe {
                (*self.state).top.offset_from_unsigned((*(*self.state).call).function) / 8
            },
            _ => 0,
        })
    }

    /// The operand as arithmetic sees it: a string may be a number too.
    fn number(&self, at: usize) -> Option<f64> {
        let (value, state) = (*self.operand(at), self.state.cast());
        // SAFETY: a hook has room on the stack, and these functions neither allocate nor fail.
        unsafe {
            ffi::lua_pushnil(state);
            *(*self.state).top.sub(1) = value;
            let number = (ffi::lua_isnumber(state, -1) != 0).then(|| ffi::lua_tonumber(state, -1));
            ffi::lua_pop(state, 1);
            number
        }
    }

    /// The price of reading or writing a key, through all metatables; `None` for a write to a library.
    fn access(&self, mut next: Option<&Table>, key: usize, writes: bool) -> Option<usize> {
        let mut steps = 0;
        for _ in 0..METATABLES_MAX {
            let Some(table) = next else { break };
            if writes && self.shared.heap.is_sealed(table) {
                return None;
            }
            let search = table.search(self.operand(key));
            steps += search.steps;
            match search.slot {
                Some((_, value)) if !value.is_nil() => break,
                None if writes => steps += table.insert_steps(),
                _ => {}
            }
            let Some(metatable) = table.metatable() else { break };
            let handler = metatable.search(&self.shared.events.get()[usize::from(writes)]);
            steps += handler.steps;
            next = handler.slot.and_then(|(_, handler)| handler.table());
        }
        Some(steps)
    }

    fn concat(&self, target: usize, first: usize, last: usize) -> usize {
        let (mut bytes, mut numbers, mut others) = (0, 0, 0);
        for value in (first..=last).map(|at| self.operand(at)) {
            match value.bytes() {
                Some(text) => bytes += text.len(),
                None if value.number().is_some() => numbers += 1,
                None => others += 1,
            }
        }
        if others == 0 {
            self.shared.follow_up.set(Some(FollowUp::ChargeString(target)));
        } else if last - first > 1 {
            // The result of `__concat` is joined with the other operands, and may be any string of the heap.
            return others * self.shared.heap.len() / COPIED_PER_STEP + bytes / COPIED_PER_STEP;
        }
        let _ = self.shared.meter.fit(bytes);
        last - first + numbers * PRINT_STEPS + bytes / COPIED_PER_STEP
    }
}
