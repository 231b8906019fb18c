//! [`NumberMap`]: a fast hash map for the kernel's tables.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::{Deref, DerefMut};

/// A hash map whose keys are a few integers. Unlike the standard library's, it has no random seed, and so has the same
/// order in every run.
pub(crate) struct NumberMap<K, V>(HashMap<K, V, BuildHasherDefault<NumberHasher>>);

impl<K, V> Default for NumberMap<K, V> {
    /// Creates a map that has already allocated its table. A `HashMap` without capacity points to a static variable
    /// instead, and that pointer would be invalid in the other processes that share the kernel's state.
    fn default() -> Self {
        Self(HashMap::with_capacity_and_hasher(1, BuildHasherDefault::new()))
    }
}

impl<K, V> Deref for NumberMap<K, V> {
    type Target = HashMap<K, V, BuildHasherDefault<NumberHasher>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K, V> DerefMut for NumberMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

#[derive(Default)]
pub(crate) struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        oarlock_sync::random::mix(self.0)
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(byte.into());
        }
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = self.0.rotate_left(u8::BITS) ^ number;
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
}
