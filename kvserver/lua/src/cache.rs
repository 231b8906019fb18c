//! A cache of compiled scripts, which all threads share and which has one size limit.
//!
//! A compiled script is an *image*: a byte-for-byte copy of a Lua heap. An image contains absolute addresses, so it is
//! valid only in the heap that it was copied from. Each thread has its own heaps, and the cache has separate entries
//! for each heap. Whether a script is found in the cache never changes its result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::dialect::Dialect;
use crate::functions::Contents;
use crate::vm::heap::Image;

/// The most bytes of images and sources that a process keeps.
pub(crate) const CACHE_BYTES_MAX: usize = 24 << 20;

static CACHE: Mutex<Cache> = Mutex::new(Cache::new(CACHE_BYTES_MAX));

/// A script in the form in which it runs.
pub(crate) struct Compiled {
    pub(crate) dialect: Dialect,
    /// The heap with the libraries and the script's function.
    pub(crate) image: Image,
    /// The SHA-1 of the source, in hexadecimal.
    pub(crate) hash: String,
    /// The cost in steps of scanning the script's bytecode once, as Lua does to find a variable's name for an error
    /// message.
    pub(crate) code_scan_steps: usize,
    pub(crate) compile_steps: u64,
    pub(crate) declares_writes: Option<bool>,
    /// `Some` if this is a function library (`FUNCTION LOAD`) instead of a script. The two kinds can share the cache,
    /// because no source is valid as both.
    pub(crate) library: Option<Contents>,
}

pub(crate) struct Cache {
    /// The entries. The outer key is the [`Image::heap`] together with the length of the source, and the inner key is
    /// the source itself.
    ///
    /// The length is compared first for speed, because the scripts of one client library often have a long common
    /// prefix. The SHA-1 cannot be the key: two sources can have the same SHA-1, and the result of a script would then
    /// depend on the contents of the cache.
    heaps: BTreeMap<(usize, usize), BySource>,
    bytes: usize,
    bytes_max: usize,
    /// Counts the uses of entries.
    uses: u64,
}

type BySource = BTreeMap<Box<[u8]>, Entry>;

struct Entry {
    script: Arc<Compiled>,
    bytes: usize,
    last_use: u64,
}

/// Locks the cache of this process.
pub(crate) fn lock() -> MutexGuard<'static, Cache> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Cache {
    const fn new(bytes_max: usize) -> Self {
        Self { heaps: BTreeMap::new(), bytes: 0, bytes_max, uses: 0 }
    }

    pub(crate) fn get(&mut self, heap: usize, source: &[u8]) -> Option<Arc<Compiled>> {
        let entry = self.heaps.get_mut(&(heap, source.len()))?.get_mut(source)?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(entry.script.clone())
    }

    /// Adds `script` to the cache, and evicts old entries if the cache becomes too large. The cache must not already
    /// have this `source` for the same heap.
    pub(crate) fn insert(&mut self, source: &[u8], script: Arc<Compiled>) {
        let functions = script.library.iter().flat_map(|library| &library.functions);
        let function_bytes: usize = functions.map(|it| size_of_val(it) + it.text_bytes()).sum();
        let bytes = source.len() + script.image.len() + function_bytes;
        self.bytes += bytes;
        self.uses += 1;
        let entries = self.heaps.entry((script.image.heap(), source.len())).or_default();
        entries.insert(source.into(), Entry { script, bytes, last_use: self.uses });

        while self.bytes > self.bytes_max {
            self.evict();
        }
    }

    /// Drops the entries of a heap that is about to be unmapped.
    pub(crate) fn remove_heap(&mut self, heap: usize) {
        self.heaps.retain(|(other, _), _| *other != heap);
        self.bytes = self.entries().map(|entry| entry.bytes).sum();
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.heaps.values().flat_map(BTreeMap::values)
    }

    /// Evicts the least recently used eighth of the entries, and at least one.
    fn evict(&mut self) {
        let mut last_uses: Vec<u64> = self.entries().map(|entry| entry.last_use).collect();
        last_uses.sort_unstable();
        let newest_dropped = last_uses[last_uses.len() / 8];

        for entries in self.heaps.values_mut() {
            entries.retain(|_, entry| entry.last_use > newest_dropped);
        }
        self.heaps.retain(|_, entries| !entries.is_empty());
        self.bytes = self.entries().map(|entry| entry.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Cache, Compiled};
    use crate::dialect::Dialect;
    use crate::vm::interpreter::Vm;

    #[test]
    fn the_cache_stays_within_its_bytes_and_keeps_the_script_in_use() {
        let (_vm, image) = Vm::new(Dialect::Two.rules(), |_| Ok(()));
        let (heap, bytes_max) = (image.heap(), 10 * image.len());
        let script = Arc::new(Compiled {
            dialect: Dialect::Two,
            image,
            hash: String::new(),
            code_scan_steps: 0,
            compile_steps: 0,
            declares_writes: None,
            library: None,
        });

        let mut cache = Cache::new(bytes_max);
        for source in 0..100 {
            cache.insert(&[source], script.clone());
            assert!(cache.get(heap, &[0]).is_some());
            assert!(Arc::strong_count(&script) <= 1 + 10);
        }

        cache.remove_heap(heap);
        assert_eq!((cache.bytes, Arc::strong_count(&script)), (0, 1));
    }
}
