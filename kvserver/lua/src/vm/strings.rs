//! Avoids hash collisions between long strings in Lua's string table, and charges for lookups in
//! that table.
//!
//! Lua interns every string in a hash table. For strings of 32 bytes or more, its hash skips some
//! bytes. Strings that differ only in an id can then share a bucket, so that each new one is
//! compared with all the others. Redis patches its Lua to hash every byte.
//!
//! Instead of patching Lua, this crate *rehashes* each long string after Lua has created it, and before a script can
//! use it. Rehashing computes a hash of all bytes, and moves the string to the bucket for that hash.
//!
//! When the same string is created again, Lua looks in the original bucket, does not find it, and creates a duplicate.
//! Rehashing the duplicate finds the existing string, and substitutes that. Equal strings therefore still have the same
//! address, as Lua requires.
//!
//! **A long string must be rehashed before it becomes a table key,** because tables locate their keys by the hash that
//! is stored in the string.

use std::{iter, slice};

use super::ffi::lua_State;
use super::meter::{BYTES_COPIED_PER_STEP, LONG_STRING_BYTES};
use super::objects::{GlobalState, LuaString, SLOTS_SCANNED_PER_STEP, State, Value};
use super::shared::Shared;

/// Strings up to this length are hashed with the same function as in Redis, so that `pairs` visits such keys in the
/// same order as there. Longer strings are hashed with CRC-32, which is ten times as fast.
const REDIS_HASH_BYTES_MAX: usize = 256;

// The costs of the two hash functions.
const REDIS_HASH_BYTES_PER_STEP: usize = 12;
const FAST_HASH_BYTES_PER_STEP: usize = 256;

/// The only bit of [`LuaString::marked`] that Lua does not use. It marks a rehashed string.
const REHASHED: u8 = 1 << 7;

impl Value {
    /// Whether this is a long string that has not been rehashed.
    #[inline]
    fn awaits_rehash(&self) -> bool {
        self.string().is_some_and(|it| it.len >= LONG_STRING_BYTES && it.marked & REHASHED == 0)
    }
}

impl Shared {
    /// Completes the interning of a string that Lua has just put into `slot`: rehashes the string if it is long.
    /// Returns the cost in steps, which includes Lua's own lookup in the string table. Does nothing if the value is not
    /// a string.
    ///
    /// # Safety
    ///
    /// `state` is a thread of this `Vm`, and `slot` holds a live value. No reference to the slot
    /// or to a string's header is in use.
    #[inline]
    pub(super) unsafe fn intern(&self, state: *mut lua_State, slot: *mut Value) -> usize {
        // SAFETY: the caller vouches for both pointers.
        unsafe {
            let strings = &*(*state.cast::<State>()).global;
            let Some(string) = (*slot).string() else { return 0 };
            if string.marked & REHASHED != 0 {
                return 1;
            }

            let steps = strings.search_steps(string);
            if self.rules.hashes_all_bytes && (*slot).awaits_rehash() {
                // `search_steps` includes a comparison of the string with itself. Lua did not make that comparison,
                // because the string was not in the bucket yet.
                let saved_steps = string.len / BYTES_COPIED_PER_STEP;
                return steps - saved_steps + strings.rehash(&mut *slot);
            }
            steps
        }
    }

    /// Rehashes the value in `slot` if it is a long string that has not been rehashed. Returns the
    /// cost.
    ///
    /// # Safety
    ///
    /// As for [`intern`](Self::intern).
    #[inline]
    pub(super) unsafe fn rehash(&self, state: *mut lua_State, slot: *mut Value) -> usize {
        // SAFETY: the caller vouches for both pointers.
        unsafe {
            let is_due = self.rules.hashes_all_bytes && (*slot).awaits_rehash();
            if is_due { self.intern(state, slot) } else { 0 }
        }
    }

    /// Rehashes all values in the running function's frame, if a `__concat` metamethod may have
    /// left strings that still need it. Returns the cost.
    ///
    /// # Safety
    ///
    /// `state` is the running thread of this `Vm`, and no reference points into its stack.
    #[inline]
    pub(super) unsafe fn rehash_frame(&self, state: *mut lua_State) -> usize {
        if !self.has_hidden_strings.get() {
            return 0;
        }

        // SAFETY: the values from the function to the top are live.
        unsafe {
            let State { top, call, .. } = *state.cast();
            let function = (*call).function;
            let len = top.offset_from_unsigned(function);
            let steps: usize = (1..len).map(|at| self.rehash(state, function.add(at))).sum();
            steps + len / SLOTS_SCANNED_PER_STEP
        }
    }
}

/// Returns a hash of all `bytes`, and its cost.
fn hash(bytes: &[u8]) -> (u32, usize) {
    if bytes.len() > REDIS_HASH_BYTES_MAX {
        return (crc32fast::hash(bytes), 4 + bytes.len() / FAST_HASH_BYTES_PER_STEP);
    }

    let mix = |hash: u32, byte: &u8| {
        hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(u32::from(*byte))
    };
    (bytes.iter().rev().fold(bytes.len() as u32, mix), bytes.len() / REDIS_HASH_BYTES_PER_STEP)
}

/// The bytes of a string, which follow its header.
///
/// # Safety
///
/// The string lives for `'a`.
unsafe fn content<'a>(string: *const LuaString) -> &'a [u8] {
    // SAFETY: the header and the bytes are one block.
    unsafe { slice::from_raw_parts(string.add(1).cast(), (*string).len) }
}

impl GlobalState {
    /// The link to the first string of the bucket for `hash`.
    fn bucket(&self, hash: u32) -> *mut *mut LuaString {
        self.buckets.wrapping_add((hash & (self.buckets_len - 1)) as usize)
    }

    /// The strings in the bucket for `hash`.
    fn chain(&self, hash: u32) -> impl Iterator<Item = *mut LuaString> {
        let present = |string: *mut LuaString| (!string.is_null()).then_some(string);
        // SAFETY: the bucket is in range, and is a list of strings that ends with null.
        unsafe {
            iter::successors(present(*self.bucket(hash)), move |string| present((**string).next))
        }
    }

    /// The cost of Lua's search for `string`, which compares it with all strings in its bucket.
    fn search_steps(&self, string: &LuaString) -> usize {
        // Lua compares the bytes only of strings that have the same length.
        let compare_steps = string.len / BYTES_COPIED_PER_STEP;
        // SAFETY: the strings of a bucket are live.
        let lengths = self.chain(string.hash).map(|other| unsafe { (*other).len });
        lengths.map(|len| if len == string.len { 1 + compare_steps } else { 1 }).sum()
    }

    /// Rehashes the string in `slot`, or replaces it with an equal string that is already rehashed.
    /// Returns the cost.
    ///
    /// # Safety
    ///
    /// The string must not be a key of any live table. No garbage collection may be in progress, so that every string
    /// in a bucket is safe to use.
    unsafe fn rehash(&self, slot: &mut Value) -> usize {
        let string = slot.pointer::<LuaString>().cast_mut();
        // SAFETY: the string is in the bucket for its hash, and all strings of a bucket are live.
        unsafe {
            let mut link = self.bucket((*string).hash);
            while *link != string {
                link = &raw mut (**link).next;
            }
            *link = (*string).next;

            let (mut hash, mut steps) = hash(content(string));
            let original = self.chain(hash).find(|other| {
                let may_be_equal = (**other).hash == hash && (**other).marked & REHASHED != 0;
                steps += if may_be_equal { 1 + (*string).len / BYTES_COPIED_PER_STEP } else { 1 };
                may_be_equal && content(*other) == content(string)
            });

            if let Some(original) = original {
                *slot = Value::from_string(original);
                // The duplicate is garbage now, but must stay in the string table until it is collected. Give it a hash
                // of its address, so that many duplicates of one string do not pile up in one bucket.
                hash = crc32fast::hash(&(string.addr() as u32).to_le_bytes());
            } else {
                (*string).marked |= REHASHED;
            }

            (*string).hash = hash;
            (*string).next = self.bucket(hash).replace(string);
            steps
        }
    }
}
