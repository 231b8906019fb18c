//! The hook that Lua calls before each instruction. It charges the instruction's cost in steps (units of about 20 ns)
//! against the script's limit. It also prevents scripts from changing Lua's libraries.
//!
//! Counting instructions would not bound a script's time: one instruction can compare two strings
//! of many megabytes, or search thousands of keys that have the same hash. So the hook decodes the
//! instruction, and computes its cost from its operands.

use super::ffi::{self, lua_Debug, lua_State};
use super::meter::{BYTES_COPIED_PER_STEP, BYTES_SCANNED_PER_STEP};
use super::objects::{Closure, Search, State, Table, Value};
use super::shared::{FollowUp, READ_ONLY, Shared};
use crate::number::PRINT_STEPS;

// The opcodes of `lopcodes.h` whose work depends on their operands.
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

/// Operands below this number name a register; the others name a constant of the function.
const FIRST_CONSTANT: usize = 256;

/// The longest chain of metatables that Lua follows for one table access.
const METATABLES_MAX: usize = 100;

/// The cost of converting a string operand into a number, in addition to the cost of its bytes.
const PARSE_STEPS: usize = 8;

/// If Lua's stack has fewer free slots than this, the next call may make Lua enlarge it. The number is large because
/// one instruction can start a whole chain of metamethods and library functions.
const SPARE_SLOTS: usize = 20_000;

const BYTES_COMPARED_PER_STEP: usize = 2;
const VALUES_COPIED_PER_STEP: usize = 8;

/// Charges the next instruction. Raises a Lua error instead if the run has exceeded a limit or the
/// instruction would change a library.
pub(super) unsafe extern "C-unwind" fn before_instruction(
    state: *mut lua_State,
    _: *mut lua_Debug,
) {
    // SAFETY: Lua calls a count hook in the frame of a Lua function, with room for 20 values.
    // `lua_error` jumps out of this function, which has nothing to drop.
    unsafe {
        let shared = Shared::of(state);
        if shared.meter.spend(1).is_ok() {
            let frame = Frame { state: state.cast(), shared };
            let previous_steps = frame.finish_previous() + shared.rehash_frame(state);
            if shared.gc_trigger.is_due.get() {
                frame.make_room(0);
            }
            let Some(steps) = frame.cost() else {
                ffi::luaL_where(state, 0);
                ffi::lua_pushlstring(state, READ_ONLY.as_ptr().cast(), READ_ONLY.len());
                ffi::lua_concat(state, 2);
                ffi::lua_error(state)
            };
            if shared.meter.spend(previous_steps + steps).is_ok() {
                return;
            }
        }

        // A limit was exceeded. The error needs no message, because the `Meter` records which limit it was. If the
        // script catches the error, this hook raises it again at the next instruction.
        ffi::lua_pushnil(state);
        ffi::lua_error(state);
    }
}

/// The fields of an instruction, named as in `lopcodes.h`.
struct Instruction {
    opcode: u32,
    a: usize,
    b: usize,
    c: usize,
    /// The bits of `b` and `c` as one number.
    bx: usize,
}

impl Instruction {
    /// From its lowest bit on, an instruction has 6 bits of opcode, 8 of A, 9 of C and 9 of B.
    fn decode(code: u32) -> Self {
        let bx = (code >> 14) as usize;
        Self { opcode: code & 0x3f, a: (code >> 6) as usize & 0xff, b: bx >> 9, c: bx & 0x1ff, bx }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Write,
}

/// The call frame of the Lua function that is stopped in the hook. All operands come from Lua's
/// compiler, so they are in range.
struct Frame<'a> {
    state: *mut State,
    shared: &'a Shared,
}

impl Frame<'_> {
    fn function(&self) -> &Closure {
        // SAFETY: the running function is a Lua function.
        unsafe { &*(*(*(*self.state).call).function).pointer() }
    }

    fn globals(&self) -> Option<&Table> {
        // SAFETY: each function has a table of globals.
        unsafe { self.function().globals.as_ref() }
    }

    /// The register or constant that the operand `at` names.
    fn operand(&self, at: usize) -> &Value {
        // SAFETY: the slot holds a live value.
        unsafe { &*self.slot(at) }
    }

    fn slot(&self, at: usize) -> *mut Value {
        // SAFETY: the function has this register or constant.
        unsafe {
            match at.checked_sub(FIRST_CONSTANT) {
                Some(at) => (*self.function().proto).constants.add(at),
                None => (*self.state).base.add(at),
            }
        }
    }

    /// Performs the [`FollowUp`] that the hook has scheduled for the result of the previous instruction, if there is
    /// one. Returns its cost in steps, which the caller must charge.
    fn finish_previous(&self) -> usize {
        // SAFETY: an instruction with a follow-up calls no function, so the register belongs to
        // this frame.
        unsafe {
            match self.shared.follow_up.take() {
                Some(FollowUp::Intern(register)) => {
                    self.shared.intern(self.state.cast(), self.slot(register))
                }
                Some(FollowUp::SetNumber(register, number)) => {
                    *(*self.state).base.add(register) = Value::from_number(number);
                    0
                }
                None => 0,
            }
        }
    }

    /// Collects garbage if necessary to fit a block of `bytes`. This invalidates all references to
    /// values.
    ///
    /// If the block still does not fit, the `Meter` records that the memory limit is exceeded. The hook then raises an
    /// error, so Lua never allocates the block.
    fn make_room(&self, bytes: usize) {
        // SAFETY: a hook may collect garbage, and Lua restores the end of the frame afterwards.
        unsafe {
            // During a hook, the frame ends just above the values in use, and a collection may
            // shrink the stack to that point. Extend the frame first, because the function will
            // need all its registers again.
            let State { base, call, .. } = *self.state;
            let registers_end = base.add((*self.function().proto).registers.into());
            (*call).top = (*call).top.max(registers_end);

            let _ = self.shared.make_room(self.state.cast(), bytes);
        }
    }

    /// The cost of the next instruction, in addition to the one step that every instruction costs.
    /// Returns `None` if the instruction would change a library.
    fn cost(&self) -> Option<usize> {
        // SAFETY: Lua has fetched the instruction and moved its program counter past it.
        let code = unsafe { *(*self.state).next_instruction.sub(1) };
        let Instruction { opcode, a, b, c, bx } = Instruction::decode(code);

        Some(match opcode {
            GET_GLOBAL => self.access_steps(self.globals(), FIRST_CONSTANT + bx, Access::Read)?,
            SET_GLOBAL => self.access_steps(self.globals(), FIRST_CONSTANT + bx, Access::Write)?,
            GET_TABLE | METHOD => self.access_steps(self.operand(b).table(), c, Access::Read)?,
            SET_TABLE => {
                // SAFETY: no reference to the key is in use.
                let rehash_steps = unsafe { self.shared.rehash(self.state.cast(), self.slot(b)) };
                rehash_steps + self.access_steps(self.operand(a).table(), b, Access::Write)?
            }
            ADD..=MODULO => self.parse_steps(b) + self.parse_steps(c),
            POWER => self.power_steps(a, b, c),
            NEGATE => 2 * self.parse_steps(b),
            // The start, the limit and the step of a numeric `for`.
            FOR_PREPARE => (a..a + 3).map(|at| self.parse_steps(at)).sum(),
            LENGTH => self.operand(b).table().map_or(0, Table::length_steps),
            CONCAT => self.concat_steps(a, b, c),
            LESS | LESS_OR_EQUAL => self.compare_steps(b, c),
            // These instructions can copy all values of the frame.
            CALL..=RETURN | VARARG => {
                self.make_room_for_stack();
                self.len() / VALUES_COPIED_PER_STEP
            }
            _ => 0,
        })
    }

    /// The number of values in the frame.
    fn len(&self) -> usize {
        // SAFETY: both pointers point into Lua's stack, and the function lies below the top.
        unsafe { (*self.state).top.offset_from_unsigned((*(*self.state).call).function) }
    }

    /// If Lua's stack is large and almost full, ensures that the heap has space for a stack of twice the size. Lua
    /// doubles the stack when it runs out of slots.
    fn make_room_for_stack(&self) {
        // SAFETY: the state is live.
        let State { top, stack, stack_end, .. } = unsafe { &*self.state };
        let used = (top.addr() - stack.addr()) / size_of::<Value>();
        let slots = (stack_end.addr() - stack.addr()) / size_of::<Value>();
        if slots > SPARE_SLOTS && used + self.len() + SPARE_SLOTS > slots {
            self.make_room(2 * slots * size_of::<Value>());
        }
    }

    /// The cost of using an operand in arithmetic, where Lua parses a string as a number.
    fn parse_steps(&self, at: usize) -> usize {
        self.operand(at).bytes().map_or(0, |text| PARSE_STEPS + text.len() / BYTES_SCANNED_PER_STEP)
    }

    /// The cost of comparing two operands. Strings are compared up to their first difference.
    fn compare_steps(&self, left: usize, right: usize) -> usize {
        let left = self.operand(left).bytes().unwrap_or_default();
        let right = self.operand(right).bytes().unwrap_or_default();
        let common_prefix = left.iter().zip(right).take_while(|(left, right)| left == right);
        common_prefix.count() / BYTES_COMPARED_PER_STEP
    }

    /// The cost of `target = base ^ exponent`.
    ///
    /// Also computes the power with the dialect's deterministic function, and schedules a `FollowUp` that overwrites
    /// Lua's own result with it. Lua uses C's `pow`, whose last bit depends on the C library and on the processor.
    fn power_steps(&self, target: usize, base: usize, exponent: usize) -> usize {
        if let (Some(base), Some(exponent)) = (self.number(base), self.number(exponent)) {
            let power = (self.shared.rules.numbers.pow)(base, exponent);
            self.shared.follow_up.set(Some(FollowUp::SetNumber(target, power)));
        }

        // A string operand is parsed twice by `number`, and once by Lua.
        self.shared.rules.costs.power + 3 * (self.parse_steps(base) + self.parse_steps(exponent))
    }

    /// The operand as a number, if it is a number or a string that Lua can parse as one.
    fn number(&self, at: usize) -> Option<f64> {
        let value = *self.operand(at);
        let state = self.state.cast();
        // SAFETY: a hook has room on the stack, and these functions neither allocate nor fail.
        unsafe {
            ffi::lua_pushnil(state);
            *(*self.state).top.sub(1) = value;
            let number = (ffi::lua_isnumber(state, -1) != 0).then(|| ffi::lua_tonumber(state, -1));
            ffi::lua_pop(state, 1);
            number
        }
    }

    /// The cost of reading or writing the operand `key` in `table`. It includes the lookups in all other tables that
    /// Lua reaches through `__index` or `__newindex`. Returns `None` if the access would write to a read-only table,
    /// such as a library.
    fn access_steps(&self, table: Option<&Table>, key: usize, access: Access) -> Option<usize> {
        let metamethod_name = match access {
            Access::Read => self.shared.index_name.get(),
            Access::Write => self.shared.newindex_name.get(),
        };

        let mut steps = 0;
        let mut new_bytes = 0;
        let mut next = table;
        for _ in 0..METATABLES_MAX {
            let Some(table) = next else { break };
            if access == Access::Write && self.shared.heap.is_sealed(table) {
                return None;
            }

            let search = table.search(self.operand(key));
            steps += search.steps + self.distance_steps(table, &search);
            match search.slot {
                Some((_, value)) if !value.is_nil() => break,
                None if access == Access::Write => {
                    let insertion = self.shared.insertion(table, self.operand(key));
                    steps += insertion.steps;
                    new_bytes += insertion.bytes;
                }
                _ => {}
            }

            // A metamethod that is a function ends the chain. Its work is charged when it runs.
            let Some(metatable) = table.metatable() else { break };
            let metamethod = metatable.search(&metamethod_name);
            steps += metamethod.steps;
            next = metamethod.slot.and_then(|(_, value)| value.table());
        }

        if new_bytes > 0 {
            self.make_room(new_bytes);
        }
        Some(steps)
    }

    /// The extra cost of a likely CPU cache miss. It is charged if `table` is large, and the slot that `search` found
    /// is far from the slot of the previous access to a large table.
    fn distance_steps(&self, table: &Table, search: &Search<'_>) -> usize {
        const LARGE_SLOTS: usize = 1 << 16;
        const NEAR_SLOTS: usize = 64;

        match search.slot {
            Some((position, _)) if table.capacity() > LARGE_SLOTS => {
                let distance = self.shared.last_position.replace(position).abs_diff(position);
                if distance > NEAR_SLOTS { self.shared.rules.costs.far_access } else { 0 }
            }
            _ => 0,
        }
    }

    /// The cost of concatenating the registers from `first` to `last` into the register `target`.
    fn concat_steps(&self, target: usize, first: usize, last: usize) -> usize {
        let mut bytes = 0;
        let mut numbers = 0;
        // Operands that are neither strings nor numbers need the metamethod `__concat`.
        let mut objects = 0;
        for value in (first..=last).map(|at| self.operand(at)) {
            match value.bytes() {
                Some(text) => bytes += text.len(),
                None if value.number().is_some() => numbers += 1,
                None => {
                    objects += 1;
                    if value.table().is_some() && self.shared.rules.hashes_all_bytes {
                        self.shared.has_hidden_strings.set(true);
                    }
                }
            }
        }
        let copy_steps = bytes / self.shared.rules.costs.bytes_joined_per_step;

        // Lua joins the operands in a buffer, and copies that into the new string.
        self.make_room(2 * bytes);

        if objects == 0 {
            self.shared.follow_up.set(Some(FollowUp::Intern(target)));
        } else if last - first > 1 {
            // Lua will call `__concat`, and concatenate each result with the other operands. The length of such a
            // result is not known yet, so charge for the worst case: a string as large as the whole heap.
            return objects * self.shared.heap.len() / BYTES_COPIED_PER_STEP + copy_steps;
        }

        // If the result would exceed the memory limit, the `Meter` records that. The hook then raises an error before
        // Lua allocates the string.
        let _ = self.shared.meter.check_memory(bytes);
        last - first + numbers * PRINT_STEPS + copy_steps
    }
}
