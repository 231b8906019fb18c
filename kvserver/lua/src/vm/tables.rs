//! The table operations of a [`Stack`].
//!
//! All of them are raw: they ignore metamethods, so no Lua code runs. The parameter `table` is always the stack index
//! that the table has when the method is called, before it pushes or pops anything. If the value at that index is not a
//! table, the method fails with a "bad argument" error.

use std::ops::RangeInclusive;
use std::slice;

use super::ffi;
use super::objects::{SLOTS_SCANNED_PER_STEP, Table, Value};
use super::shared::READ_ONLY;
use super::stack::{Fault, Item, Result, Stack, fail};

/// The cost of advancing a traversal by one key, in addition to the cost of the slots that it
/// skips.
const NEXT_STEPS: usize = 2;

/// The direction in which elements move.
#[derive(Clone, Copy)]
pub(crate) enum Toward {
    Start,
    End,
}

/// The index that names the same value as `at` after one more value has been pushed.
fn after_push(at: i32) -> i32 {
    if at < 0 { at - 1 } else { at }
}

impl Stack<'_> {
    /// Lets `read` examine the internals of a table. `read` must not call Lua.
    fn with_table<T>(&self, table: i32, read: impl FnOnce(&Table) -> T) -> Result<T> {
        if table <= self.len()
            && let Some(table) = self.value(table).table()
        {
            return Ok(read(table));
        }
        self.wrong_type(table, "table")
    }

    /// Fails unless the value is a table.
    pub(crate) fn check_table(&self, table: i32) -> Result {
        self.with_table(table, |_| ())
    }

    /// Fails unless the value is a table that scripts may change.
    pub(crate) fn check_writable(&self, table: i32) -> Result {
        if self.with_table(table, |table| self.shared.heap.is_sealed(table))? {
            self.push(Item::String(READ_ONLY.as_bytes()))?;
            return Err(Fault::Thrown);
        }
        Ok(())
    }

    /// The length of the table, as Lua's `#` gives it.
    pub(crate) fn length(&self, table: i32) -> Result<i64> {
        self.spend(self.with_table(table, Table::length_steps)?)?;
        // SAFETY: the value is a table.
        Ok(unsafe { ffi::lua_objlen(self.state, table) } as i64)
    }

    /// Replaces the key on top of the stack with its value in the table.
    pub(crate) fn get(&mut self, table: i32) -> Result {
        let steps = self.with_table(table, |table| table.search(&self.value(-1)).steps)?;
        self.spend(steps)?;
        // SAFETY: the value is a table, and the stack holds a key.
        unsafe { ffi::lua_rawget(self.state, table) };
        Ok(())
    }

    /// Pushes `table[key]`, and returns it.
    pub(crate) fn push_field(&mut self, table: i32, key: Item<'_>) -> Result<Item<'_>> {
        self.push(key)?;
        self.get(after_push(table))?;
        Ok(self.item(-1))
    }

    /// Pushes `table[index]`, and returns it.
    pub(crate) fn push_element(&mut self, table: i32, index: i64) -> Result<Item<'_>> {
        self.push_field(table, Item::Number(index as f64))
    }

    /// Pops a value and the key below it, and stores them in the table. This method does not check whether the table is
    /// read-only. If the table came from a script, call [`check_writable`](Self::check_writable) first.
    pub(crate) fn set(&mut self, table: i32) -> Result {
        // SAFETY: the slot is within the frame, and `&mut self` proves that nothing is borrowed.
        let rehash_steps = unsafe { self.shared.rehash(self.state, self.slot(-2)) };
        let key = self.value(-2);
        if key.is_nil() {
            return fail("table index is nil");
        }
        if key.number().is_some_and(f64::is_nan) {
            return fail("table index is NaN");
        }

        let (search_steps, insertion) = self.with_table(table, |table| {
            let search = table.search(&key);
            let insertion = search.slot.is_none().then(|| self.shared.insertion(table, &key));
            (search.steps, insertion.unwrap_or_default())
        })?;
        self.spend(rehash_steps + search_steps + insertion.steps)?;
        if insertion.bytes > 0 {
            self.make_room(insertion.bytes)?;
        }

        // SAFETY: the value is a table, and the key is valid.
        unsafe { ffi::lua_rawset(self.state, table) };
        Ok(())
    }

    /// Pops a value and stores it as `table[key]`.
    pub(crate) fn set_field(&mut self, table: i32, key: Item<'_>) -> Result {
        self.push(key)?;
        self.insert(-2);
        self.set(after_push(table))
    }

    /// Pops a value and stores it as `table[index]`.
    pub(crate) fn set_element(&mut self, table: i32, index: i64) -> Result {
        self.set_field(table, Item::Number(index as f64))
    }

    /// The elements at `indexes` as a mutable slice. Returns `None` unless all of them lie in the table's array part,
    /// and the dialect allows editing that part directly.
    ///
    /// The caller may reorder the elements. That needs no write barrier for the garbage collector, because the table
    /// still refers to the same values.
    fn elements(&mut self, table: i32, indexes: RangeInclusive<i64>) -> Option<&mut [Value]> {
        let (array, len) = self.with_table(table, |it| (it.array, it.array().len())).ok()?;
        if len == 0 || !self.rules().edits_arrays_in_place {
            return None;
        }
        // SAFETY: the array part has this many values, and Lua is not called while `self` is
        // borrowed.
        let array = unsafe { slice::from_raw_parts_mut(array, len) };
        array.get_mut(usize::try_from(indexes.start() - 1).ok()?..*indexes.end() as usize)
    }

    /// Whether the first `len` elements lie in the table's array part.
    pub(crate) fn is_in_array(&mut self, table: i32, len: i64) -> bool {
        self.elements(table, 1..=len).is_some()
    }

    /// Rotates the elements at `indexes` by one place. Returns false, and does nothing, unless
    /// they all lie in the table's array part.
    pub(crate) fn rotate(&mut self, table: i32, indexes: RangeInclusive<i64>, to: Toward) -> bool {
        const ELEMENTS_MOVED_PER_STEP: usize = 16;

        let meter = self.meter();
        let Some(elements @ [_, ..]) = self.elements(table, indexes) else { return false };
        match to {
            Toward::Start => elements.rotate_left(1),
            Toward::End => elements.rotate_right(1),
        }
        // The error can be ignored here. The `Meter` remembers an exceeded limit, so the next charge fails too.
        let _ = meter.spend(elements.len() / ELEMENTS_MOVED_PER_STEP);
        true
    }

    /// Sorts the first `len` elements by Lua's `<`. Returns false, and does nothing, unless they lie
    /// in the table's array part and are all numbers or all strings.
    pub(crate) fn sort_plain(&mut self, table: i32, len: i64) -> Result<bool> {
        const BYTES_COMPARED_PER_STEP: usize = 256;

        let meter = self.meter();
        let Some(elements) = self.elements(table, 1..=len) else { return Ok(false) };
        let rounds = elements.len().max(1).ilog2() as usize + 1;
        meter.spend(elements.len() / SLOTS_SCANNED_PER_STEP)?;

        // Elements that compare equal here are the same value (`total_cmp` puts -0 before 0), so the result does not
        // depend on the sorting algorithm.
        if elements.iter().all(|value| value.number().is_some_and(|number| !number.is_nan())) {
            meter.spend(rounds * elements.len() / 2)?;
            let number = |value: &Value| value.number().unwrap_or_default();
            elements.sort_unstable_by(|left, right| number(left).total_cmp(&number(right)));
            return Ok(true);
        }

        let steps = |value: &Value| Some(1 + value.bytes()?.len() / BYTES_COMPARED_PER_STEP);
        let Some(steps) = elements.iter().map(steps).sum::<Option<usize>>() else {
            return Ok(false);
        };
        meter.spend(rounds * steps)?;
        elements.sort_unstable_by(|left, right| left.bytes().cmp(&right.bytes()));
        Ok(true)
    }

    /// Advances a traversal, which begins with the key nil: pops a key, and pushes the next key and
    /// its value. After the last key it pushes nothing and returns false.
    pub(crate) fn next(&mut self, table: i32) -> Result<bool> {
        assert!(table > 0, "index {table} is relative to the top, which a traversal moves");
        self.reserve(1)?;

        let from = match self.key_position(table, -1)? {
            Some(position) => position,
            None if self.item(-1) == Item::Nil => 0,
            None => return fail("invalid key to 'next'"),
        };
        // SAFETY: the value is a table, the key is nil or in the table, and the stack has room.
        let has_next = unsafe { ffi::lua_next(self.state, table) } != 0;

        // Lua has scanned all slots between the two keys, however many of them are empty.
        let to = if has_next {
            self.key_position(table, -2)?.unwrap_or(0)
        } else {
            self.with_table(table, Table::capacity)?
        };
        self.spend(NEXT_STEPS + to.abs_diff(from) / SLOTS_SCANNED_PER_STEP)?;
        Ok(has_next)
    }

    /// The position, in traversal order, of the key at the stack index `key`. Charges the search.
    fn key_position(&self, table: i32, key: i32) -> Result<Option<usize>> {
        self.with_table(table, |table| {
            let search = table.search_for_next(&self.value(key));
            self.spend(search.steps)?;
            Ok(search.slot.map(|(position, _)| position))
        })?
    }

    /// Pushes the metatable of any value, and returns true. Returns false if the value has none.
    pub(crate) fn push_metatable(&self, at: i32) -> Result<bool> {
        self.assert_index(at);
        self.reserve(1)?;
        // SAFETY: the index is valid, and the stack has room.
        Ok(unsafe { ffi::lua_getmetatable(self.state, at) } != 0)
    }

    /// Pops a table and makes it the metatable of `table`.
    pub(crate) fn set_metatable(&mut self, table: i32) -> Result {
        self.check_table(table)?;
        self.check_table(-1)?;
        // SAFETY: both values are tables.
        unsafe { ffi::lua_setmetatable(self.state, table) };
        Ok(())
    }
}
