//! A view of Lua's own structures, which tells how much work an operation is. Lua's API does not tell.
//!
//! Each struct has the layout of the first fields of its namesake in `lobject.h` or `lstate.h` of Lua 5.1.5, the final
//! release of that version. **A reference to one of them is valid only until Lua is called again.**

use std::ffi::{c_int, c_void};
use std::{iter, ptr, slice};

use mlua_sys::{LUA_TBOOLEAN, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE};

use super::meter::COPIED_PER_STEP;

/// The kind that the garbage collector gives to an object that is a key without a value.
const DEAD_KEY: c_int = 11;

/// `lua_State`.
#[repr(C)]
pub(super) struct State {
    header: [usize; 2],
    pub(super) top: *mut Value,
    pub(super) base: *mut Value,
    pub(super) global: *const GlobalState,
    pub(super) call: *const CallInfo,
    pub(super) next_instruction: *const u32,
}

#[repr(C)]
pub(super) struct GlobalState {
    buckets: *const *const Text,
    strings: u32,
    buckets_len: u32,
    allocate: usize,
    pub(super) user_data: *const c_void,
}

#[repr(C)]
pub(super) struct CallInfo {
    base: usize,
    pub(super) function: *const Value,
}

/// `LClosure`.
#[repr(C)]
pub(super) struct Closure {
    header: [usize; 3],
    pub(super) globals: *const Table,
    pub(super) proto: *const Proto,
}

#[repr(C)]
pub(super) struct Proto {
    header: [usize; 2],
    pub(super) constants: *const Value,
    code: usize,
    inner: *const *const Proto,
    debug: [usize; 4],
    lengths: [c_int; 4],
    inner_len: c_int,
    lines: [c_int; 3],
    gray: usize,
    upvalues: u8,
    parameters: u8,
    is_vararg: u8,
}

/// `TValue`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub(super) struct Value {
    bits: u64,
    kind: c_int,
}

/// `TString`. The bytes follow it.
#[repr(C)]
struct Text {
    next: *const Text,
    flags: [u8; 3],
    hash: u32,
    len: usize,
}

#[repr(C)]
pub(super) struct Table {
    next: usize,
    flags: [u8; 3],
    nodes_log2: u8,
    meta: *const Table,
    array: *const Value,
    nodes: *const Node,
    last_free: *const Node,
    gray: usize,
    array_len: c_int,
}

#[repr(C)]
struct Node {
    value: Value,
    key: Value,
    next: *const Node,
}

impl Value {
    pub(super) fn of(number: f64) -> Self {
        Self { bits: number.to_bits(), kind: LUA_TNUMBER }
    }

    pub(super) fn is_nil(&self) -> bool {
        self.kind == LUA_TNIL
    }

    pub(super) fn number(&self) -> Option<f64> {
        (self.kind == LUA_TNUMBER).then_some(f64::from_bits(self.bits))
    }

    pub(super) fn pointer<T>(&self) -> *const T {
        ptr::with_exposed_provenance(self.bits as usize)
    }

    fn text(&self) -> Option<&Text> {
        // SAFETY: a live value of this kind points to a string.
        (self.kind == LUA_TSTRING).then(|| unsafe { &*self.pointer() })
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        let len = self.text()?.len;
        // SAFETY: the bytes follow the string's header in the same block.
        Some(unsafe { slice::from_raw_parts(self.pointer::<Text>().add(1).cast(), len) })
    }

    pub(super) fn table(&self) -> Option<&Table> {
        // SAFETY: a live value of this kind points to a table.
        (self.kind == LUA_TTABLE).then(|| unsafe { &*self.pointer() })
    }

    fn equals(&self, other: &Self) -> bool {
        self.kind == other.kind
            && match self.kind {
                LUA_TNUMBER => self.number() == other.number(),
                LUA_TBOOLEAN => self.bits as u32 == other.bits as u32,
                _ => self.bits == other.bits,
            }
    }
}

impl GlobalState {
    /// What it cost to make `value`, if it is a string. Lua compares a new string with all strings in its bucket, and long
    /// strings often share one, since the hash looks at 32 bytes only.
    pub(super) fn intern_steps(&self, value: &Value) -> usize {
        let Some(text) = value.text() else { return 0 };
        let bucket = (text.hash & (self.buckets_len - 1)) as usize;
        // SAFETY: the bucket is in range, and is a list of strings that ends with null.
        let others = unsafe {
            iter::successors((*self.buckets.add(bucket)).as_ref(), |text| text.next.as_ref())
        };
        others
            .map(|other| 1 + usize::from(other.len == text.len) * text.len / COPIED_PER_STEP)
            .sum()
    }
}

impl Proto {
    /// The most parameters that this function, or a function inside it, has before `...`.
    pub(super) fn parameters_before_dots(&self) -> u8 {
        let own = if self.is_vararg == 0 { 0 } else { self.parameters };
        // SAFETY: there are so many inner functions.
        let inner = (0..self.inner_len as usize).map(|at| unsafe { &**self.inner.add(at) });
        inner.map(Self::parameters_before_dots).fold(own, u8::max)
    }
}

/// The result of looking for a key.
pub(super) struct Search<'a> {
    pub(super) steps: usize,
    /// The key's position in the order of `next`, and its value, which may be nil.
    pub(super) slot: Option<(usize, &'a Value)>,
}

impl Table {
    pub(super) fn metatable(&self) -> Option<&Self> {
        // SAFETY: the field is null or a live table.
        unsafe { self.meta.as_ref() }
    }

    fn nodes(&self) -> &[Node] {
        // SAFETY: a table has so many nodes; an empty table has one that all share.
        unsafe { slice::from_raw_parts(self.nodes, 1 << self.nodes_log2) }
    }

    fn index_of(&self, node: *const Node) -> usize {
        (node.addr() - self.nodes.addr()) / size_of::<Node>()
    }

    /// The number of slots, used or not.
    pub(super) fn capacity(&self) -> usize {
        self.array_len as usize + self.nodes().len()
    }

    /// Looks for `key` along the same nodes as Lua.
    pub(super) fn search(&self, key: &Value) -> Search<'_> {
        self.search_by(key, |found| found.equals(key))
    }

    /// Looks for `key` as `next` does, which also finds a key that was deleted during the traversal.
    pub(super) fn position(&self, key: &Value) -> Search<'_> {
        let deleted = Value { kind: DEAD_KEY, ..*key };
        self.search_by(key, |found| {
            found.equals(key) || key.kind >= LUA_TSTRING && found.equals(&deleted)
        })
    }

    fn search_by(&self, key: &Value, is_wanted: impl Fn(&Value) -> bool) -> Search<'_> {
        let mut search = Search { steps: 0, slot: None };
        let (mask, low) = (self.nodes().len() as u32 - 1, key.bits as u32);
        let first = match (key.number(), key.text()) {
            (Some(n), _)
                if f64::from(n as i32) == n && (1..=self.array_len).contains(&(n as i32)) =>
            {
                // SAFETY: the index is within the array.
                search.slot = Some((n as usize - 1, unsafe { &*self.array.add(n as usize - 1) }));
                return search;
            }
            (Some(n), _) if n == 0.0 || n.is_nan() => 0,
            (Some(_), _) => low.wrapping_add((key.bits >> 32) as u32) % (mask | 1),
            (_, Some(text)) => text.hash & mask,
            _ if key.is_nil() => return search,
            _ if key.kind == LUA_TBOOLEAN => low & mask,
            _ => low % (mask | 1),
        };
        let mut next = self.nodes().get(first as usize);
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

    /// What a new key costs besides the search. Without a free node, Lua counts all keys to choose a new size.
    pub(super) fn insert_steps(&self) -> usize {
        let candidates = &self.nodes()[..self.index_of(self.last_free)];
        candidates.iter().rev().position(|node| node.key.is_nil()).unwrap_or(self.capacity()) / 4
    }

    /// What `#` costs. Lua doubles an index until it finds nil, and counts one by one if the index overflows.
    pub(super) fn length_steps(&self) -> usize {
        let (mut steps, mut index) = (2, i64::from(self.array_len) + 1);
        while i32::try_from(index).is_ok() {
            let search = self.search(&Value::of(index as f64));
            steps += 2 * search.steps;
            if search.slot.is_none_or(|(_, value)| value.is_nil()) {
                return steps;
            }
            index *= 2;
        }
        steps + self.capacity()
    }
}
