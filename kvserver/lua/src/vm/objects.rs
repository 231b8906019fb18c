//! Rust definitions of Lua's internal structures. The cost model reads them to predict how much work an operation will
//! take, which Lua's API does not reveal.
//!
//! Each struct has the layout of the first fields of a C struct in `lobject.h` or `lstate.h` of Lua
//! 5.1.5, the final release of that version. Fields that are never read only keep the offsets
//! right.
//!
//! **A reference to one of these structs is valid only until Lua is called again.** The same holds
//! for a copy of a [`Value`] that is no longer on Lua's stack.

use std::ffi::{c_int, c_void};
use std::{ptr, slice};

use super::ffi::{LUA_TBOOLEAN, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE};

/// `LUA_TDEADKEY`: the type tag that the garbage collector gives to a key whose value is nil.
const DEAD_KEY: c_int = 11;

/// One step pays for passing this many slots of a table.
pub(super) const SLOTS_SCANNED_PER_STEP: usize = 4;

/// `lua_State`: the main thread or a coroutine.
#[repr(C)]
pub(super) struct State {
    header: [usize; 2],
    /// The first free slot of the stack.
    pub(super) top: *mut Value,
    /// Register 0 of the running function.
    pub(super) base: *mut Value,
    pub(super) global: *const GlobalState,
    pub(super) call: *mut CallInfo,
    pub(super) next_instruction: *const u32,
    pub(super) stack_end: *const Value,
    pub(super) stack: *const Value,
}

/// `global_State`: the part that all coroutines share.
#[repr(C)]
pub(super) struct GlobalState {
    /// The hash table of all strings. Each bucket is a linked list.
    pub(super) buckets: *mut *mut LuaString,
    strings: u32,
    pub(super) buckets_len: u32,
    allocate: usize,
    /// The pointer that Lua passes to the allocator.
    pub(super) user_data: *const c_void,
}

/// `CallInfo`: one call frame.
#[repr(C)]
pub(super) struct CallInfo {
    base: usize,
    pub(super) function: *mut Value,
    /// The end of the slots that the frame may use.
    pub(super) top: *mut Value,
}

/// `LClosure`: a function that is written in Lua.
#[repr(C)]
pub(super) struct Closure {
    header: [usize; 3],
    pub(super) globals: *const Table,
    pub(super) proto: *const Proto,
}

/// `Proto`: the compiled code of a function.
#[repr(C)]
pub(super) struct Proto {
    header: [usize; 2],
    pub(super) constants: *mut Value,
    code: usize,
    /// The functions that are defined inside this one.
    inner: *const *const Proto,
    debug: [usize; 4],
    upvalues_len: c_int,
    pub(super) constants_len: c_int,
    pub(super) code_len: c_int,
    lines_len: c_int,
    inner_len: c_int,
    lines: [c_int; 3],
    gray: usize,
    upvalues: u8,
    parameters: u8,
    is_vararg: u8,
    pub(super) registers: u8,
}

/// `TValue`: a number, a boolean or a pointer, with its type tag.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub(super) struct Value {
    bits: u64,
    kind: c_int,
}

/// `TString`: the header of a string. The string's bytes follow it in memory.
#[repr(C)]
pub(super) struct LuaString {
    pub(super) next: *mut LuaString,
    kind: u8,
    /// The bits of the garbage collector.
    pub(super) marked: u8,
    keyword: u8,
    pub(super) hash: u32,
    pub(super) len: usize,
}

/// `Table`: an array part for the keys from 1 to `array_len`, and a hash part of nodes.
#[repr(C)]
pub(super) struct Table {
    next: usize,
    flags: [u8; 3],
    nodes_log2: u8,
    meta: *const Table,
    pub(super) array: *mut Value,
    nodes: *const Node,
    /// Lua searches downwards from this node for a free one.
    last_free: *const Node,
    gray: usize,
    array_len: c_int,
}

/// `Node`: a slot of a table's hash part. `next` chains the nodes whose keys collide.
#[repr(C)]
pub(super) struct Node {
    pub(super) value: Value,
    pub(super) key: Value,
    next: *const Node,
}

impl Value {
    pub(super) fn from_number(number: f64) -> Self {
        Self { bits: number.to_bits(), kind: LUA_TNUMBER }
    }

    pub(super) fn from_string(string: *const LuaString) -> Self {
        Self { bits: string.expose_provenance() as u64, kind: LUA_TSTRING }
    }

    pub(super) fn is_nil(&self) -> bool {
        self.kind == LUA_TNIL
    }

    pub(super) fn number(&self) -> Option<f64> {
        (self.kind == LUA_TNUMBER).then_some(f64::from_bits(self.bits))
    }

    /// The value as an index that an array part could have.
    pub(super) fn index(&self) -> Option<usize> {
        let number = self.number()?;
        let integer = number as i32;
        (f64::from(integer) == number && integer > 0).then_some(integer as usize)
    }

    /// The object that a string, table, function or coroutine value points to.
    pub(super) fn pointer<T>(&self) -> *const T {
        ptr::with_exposed_provenance(self.bits as usize)
    }

    pub(super) fn string(&self) -> Option<&LuaString> {
        // SAFETY: a live value of this kind points to a string.
        (self.kind == LUA_TSTRING).then(|| unsafe { &*self.pointer() })
    }

    /// The content, if the value is a string.
    pub(super) fn bytes(&self) -> Option<&[u8]> {
        let len = self.string()?.len;
        // SAFETY: the bytes follow the string's header in the same block.
        Some(unsafe { slice::from_raw_parts(self.pointer::<LuaString>().add(1).cast(), len) })
    }

    pub(super) fn table(&self) -> Option<&Table> {
        // SAFETY: a live value of this kind points to a table.
        (self.kind == LUA_TTABLE).then(|| unsafe { &*self.pointer() })
    }

    /// Lua's raw equality. Strings are interned, so equal strings have the same address.
    fn equals(&self, other: &Self) -> bool {
        self.kind == other.kind
            && match self.kind {
                LUA_TNUMBER => self.number() == other.number(),
                // A boolean is a C `int`, so the upper half of `bits` is arbitrary.
                LUA_TBOOLEAN => self.bits as u32 == other.bits as u32,
                _ => self.bits == other.bits,
            }
    }
}

impl Proto {
    /// Calls `visit` with this function and with each function inside it.
    pub(super) fn for_each(&self, visit: &mut impl FnMut(&Self)) {
        visit(self);
        for at in 0..self.inner_len as usize {
            // SAFETY: `inner` points to `inner_len` live prototypes.
            unsafe { &**self.inner.add(at) }.for_each(visit);
        }
    }

    /// The number of parameters before `...`, or 0 if there is no `...`.
    pub(super) fn vararg_parameters(&self) -> u8 {
        if self.is_vararg == 0 { 0 } else { self.parameters }
    }
}

/// The result of looking for a key in a table.
pub(super) struct Search<'a> {
    /// The number of nodes that were visited.
    pub(super) steps: usize,
    /// `Some` if the key has a slot in the table. It holds the slot's position in the order of `next`, and the slot's
    /// value, which may be nil.
    pub(super) slot: Option<(usize, &'a Value)>,
}

impl Table {
    pub(super) fn metatable(&self) -> Option<&Self> {
        // SAFETY: the field is null or a live table.
        unsafe { self.meta.as_ref() }
    }

    pub(super) fn array(&self) -> &[Value] {
        if self.array.is_null() {
            return &[];
        }
        // SAFETY: the array part has this many values.
        unsafe { slice::from_raw_parts(self.array, self.array_len as usize) }
    }

    pub(super) fn nodes(&self) -> &[Node] {
        // SAFETY: the hash part has this many nodes. Tables without one share a dummy node.
        unsafe { slice::from_raw_parts(self.nodes, 1 << self.nodes_log2) }
    }

    /// The index of `node` in the hash part.
    fn index_of(&self, node: *const Node) -> usize {
        (node.addr() - self.nodes.addr()) / size_of::<Node>()
    }

    /// The number of slots, used or not.
    pub(super) fn capacity(&self) -> usize {
        self.array_len as usize + self.nodes().len()
    }

    /// Looks for `key`, and visits the same nodes as Lua does.
    pub(super) fn search(&self, key: &Value) -> Search<'_> {
        self.search_by(key, |found| found.equals(key))
    }

    /// Looks for `key` as Lua's `next` does, which also finds a key that was deleted during the
    /// traversal.
    pub(super) fn search_for_next(&self, key: &Value) -> Search<'_> {
        let is_collectable = key.kind >= LUA_TSTRING;
        let deleted = Value { kind: DEAD_KEY, ..*key };
        self.search_by(key, |found| found.equals(key) || is_collectable && found.equals(&deleted))
    }

    /// Looks for `key` in the array part. If the key does not belong there, walks its collision chain in the hash part,
    /// and stops at the first key for which `is_wanted` returns true.
    fn search_by(&self, key: &Value, is_wanted: impl Fn(&Value) -> bool) -> Search<'_> {
        let mut search = Search { steps: 0, slot: None };
        if key.is_nil() {
            return search;
        }

        if let Some(index) = self.array_index(key) {
            // SAFETY: the index is within the array part.
            search.slot = Some((index, unsafe { &*self.array.add(index) }));
            return search;
        }

        let mut next = self.nodes().get(self.main_position(key));
        while let Some(node) = next {
            search.steps += 1;
            if is_wanted(&node.key) {
                search.slot = Some((self.array_len as usize + self.index_of(node), &node.value));
                break;
            }
            // SAFETY: the field is null or a node of this table.
            next = unsafe { node.next.as_ref() };
        }
        search
    }

    /// The index of `key` in the array part, counted from 0, if the key belongs there.
    fn array_index(&self, key: &Value) -> Option<usize> {
        key.index().filter(|index| *index <= self.array_len as usize).map(|index| index - 1)
    }

    /// The node at which the collision chain of `key` begins: `mainposition` in `ltable.c`.
    fn main_position(&self, key: &Value) -> usize {
        let mask = self.nodes().len() as u32 - 1;
        let odd_modulus = mask | 1;
        let low = key.bits as u32;
        let high = (key.bits >> 32) as u32;

        let position = match (key.number(), key.string()) {
            (Some(number), _) if number == 0.0 || number.is_nan() => 0,
            (Some(_), _) => low.wrapping_add(high) % odd_modulus,
            (_, Some(string)) => string.hash & mask,
            _ if key.kind == LUA_TBOOLEAN => low & mask,
            _ => low % odd_modulus,
        };
        position as usize
    }

    /// Whether a new `key` can take the node at which its collision chain begins.
    pub(super) fn has_node_for(&self, key: &Value) -> bool {
        let node = &self.nodes()[self.main_position(key)];
        let is_dummy = self.nodes_log2 == 0 && self.last_free == self.nodes && node.key.is_nil();
        node.value.is_nil() && !is_dummy
    }

    /// The number of nodes that Lua will skip when it searches the hash part for a free node. Returns `None` if no node
    /// is free.
    pub(super) fn distance_to_free_node(&self) -> Option<usize> {
        let candidates = &self.nodes()[..self.index_of(self.last_free)];
        candidates.iter().rev().position(|node| node.key.is_nil())
    }

    /// The cost of the operator `#`.
    ///
    /// Lua doubles an index until it finds nil, and then does a binary search. The binary search needs about as many
    /// lookups as the doubling, so each lookup is charged twice. If the index overflows, Lua counts the elements one by
    /// one.
    pub(super) fn length_steps(&self) -> usize {
        const BASE_STEPS: usize = 2;

        let mut steps = BASE_STEPS;
        let mut index = i64::from(self.array_len) + 1;
        while i32::try_from(index).is_ok() {
            let search = self.search(&Value::from_number(index as f64));
            steps += 2 * search.steps;
            if search.slot.is_none_or(|(_, value)| value.is_nil()) {
                return steps;
            }
            index *= 2;
        }
        steps + self.capacity()
    }
}
