//! The heap that holds a whole Lua state, and images (byte-for-byte copies) of that heap.
//!
//! Lua hashes a table or a function by the lower 32 bits of its address. The heap begins at a multiple of 2^32, so
//! these bits are the object's offset in the heap, and are the same in every process.
//!
//! Scripts can observe the offsets, for example through the iteration order of a table. This crate therefore has its
//! own allocator: the next version of a third-party allocator might place objects differently, and so change the
//! results of scripts.
//!
//! `mapping.rs` gets the memory from the system, and `blocks.rs` is the allocator.
//! `size_classes.rs` is the allocator of [`Dialect::One`](crate::Dialect::One).

mod blocks;
pub(crate) mod mapping;
mod sanitizer;
mod size_classes;

use std::ptr;

use self::blocks::Blocks;
use self::mapping::{Bounds, Mapping, mapped_bytes_max};
use crate::dialect::Memory;

pub(super) struct Heap {
    mapping: Mapping,
    memory: Memory,
}

/// A copy of all bytes of a heap at one moment.
pub(crate) struct Image {
    /// The bytes contain absolute addresses, so they are valid only in the heap at this address.
    heap: usize,
    bytes: Box<[u8]>,
}

impl Image {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Identifies the heap of this image. The value is unique among the heaps that currently exist.
    pub(crate) fn heap(&self) -> usize {
        self.heap
    }
}

impl Heap {
    /// Maps an empty heap.
    pub(super) fn new(memory: Memory) -> Self {
        let heap = Self { mapping: Mapping::new(), memory };
        let top = match memory {
            Memory::Blocks => size_of::<blocks::Header>(),
            Memory::SizeClasses => size_of::<size_classes::Header>(),
        };
        // SAFETY: the mapping is new, writable and zeroed.
        unsafe { (*heap.bounds()).top = top };
        heap
    }

    fn bounds(&self) -> *mut Bounds {
        self.mapping.at(0)
    }

    /// The size of the heap in bytes, which includes the free blocks.
    pub(super) fn len(&self) -> usize {
        // SAFETY: the bounds are mapped while `self` lives.
        unsafe { (*self.bounds()).top }
    }

    /// The allocator of a heap with [`Memory::Blocks`].
    pub(super) fn blocks(&self) -> Option<Blocks<'_>> {
        (self.memory == Memory::Blocks).then_some(Blocks(&self.mapping))
    }

    /// Called when the run needs `bytes` of memory in total. If that is a large amount, waits for the process-wide
    /// large-work permit, which lets only one thread at a time use much memory.
    pub(super) fn admit(&self, bytes: usize) {
        self.mapping.admit(bytes);
    }

    /// Lets the heap grow enough for `memory_bytes_max` of live values, until the end of this run.
    pub(super) fn allow(&self, memory_bytes_max: usize) {
        self.mapping.len_max.set(mapped_bytes_max(memory_bytes_max));
    }

    /// Makes all objects that exist now read-only for scripts.
    pub(super) fn seal(&self) {
        match self.blocks() {
            Some(blocks) => blocks.forget_free(),
            None => size_classes::forget_free(&self.mapping),
        }
        // SAFETY: the bounds are mapped while `self` lives.
        unsafe { (*self.bounds()).sealed = self.len() };
    }

    /// Whether `object` was allocated before [`seal`](Self::seal).
    pub(super) fn is_sealed<T>(&self, object: *const T) -> bool {
        let offset = object.addr() as u32 as usize;
        // SAFETY: the bounds are mapped while `self` lives.
        offset < unsafe { (*self.bounds()).sealed }
    }

    /// Allocates, resizes or frees a block, like C's `realloc`. Returns null if `len` is 0 or the
    /// heap is full; in the second case `old` stays allocated.
    ///
    /// # Safety
    ///
    /// `old` is null and `old_len` is 0, or `old` is a live block of this heap with that length.
    #[inline]
    pub(super) unsafe fn resize(&self, old: *mut u8, old_len: usize, len: usize) -> *mut u8 {
        if len > self.mapping.len_max.get() {
            return ptr::null_mut();
        }

        // SAFETY: the caller vouches for the block.
        unsafe {
            match self.blocks() {
                Some(blocks) => {
                    let new = blocks.resize(old, old_len, len);
                    sanitizer::note_resize(old, old_len, new, len);
                    new
                }
                None => size_classes::resize(&self.mapping, old, old_len, len),
            }
        }
    }

    /// Copies the heap up to its top.
    pub(super) fn image(&self) -> Image {
        sanitizer::allow(self.mapping.at(0), self.len());
        // SAFETY: the bytes up to the top are mapped.
        let bytes = unsafe { std::slice::from_raw_parts(self.mapping.at(0), self.len()) };
        Image { heap: self.bounds().addr(), bytes: bytes.into() }
    }

    /// Sets the heap, and with it the whole Lua state, back to `image`.
    ///
    /// # Safety
    ///
    /// Lua is not running, and no reference points into the heap.
    pub(super) unsafe fn restore(&self, image: &Image) {
        assert_eq!(image.heap, self.bounds().addr(), "an image holds addresses of its own heap");
        self.mapping.cover(image.len());
        sanitizer::allow(self.mapping.at(0), image.len());
        // SAFETY: the mapping has room for the image.
        unsafe { ptr::copy_nonoverlapping(image.bytes.as_ptr(), self.mapping.at(0), image.len()) };
    }

    /// Ends a run. Shrinks the mapping to its initial size, and releases the process-wide large-work permit if the run
    /// has acquired it.
    ///
    /// # Safety
    ///
    /// The heap is restored from an image before it is used again.
    pub(super) unsafe fn release(&self) {
        // SAFETY: nothing reads the heap until it is restored.
        unsafe { self.mapping.shrink() };
    }
}

#[cfg(test)]
mod tests {
    use std::{ptr, slice};

    use super::Heap;
    use crate::dialect::Memory;

    #[test]
    fn blocks_keep_their_content_and_freeing_them_all_empties_the_heap() {
        let seed = fastrand::u64(..);
        let seed = std::env::var("OARLOCK_SEED").map_or(seed, |seed| seed.parse().unwrap());
        println!("OARLOCK_SEED={seed}");
        let mut random = fastrand::Rng::with_seed(seed);

        let heap = Heap::new(Memory::Blocks);
        let empty_len = heap.len();
        let mut blocks = [(ptr::null_mut(), 0); 200];
        let mut resize = |slot: usize, len: usize| {
            let (old, old_len) = blocks[slot];
            // SAFETY: `blocks` holds the live blocks with their lengths.
            unsafe {
                let new = heap.resize(old, old_len, len);
                blocks[slot] = (new, len);
                if len > 0 {
                    let content = slice::from_raw_parts_mut(new, len);
                    assert!(content.iter().take(old_len).all(|byte| *byte == slot as u8));
                    content.fill(slot as u8);
                }
            }
        };

        for _ in 0..20_000 {
            let len_max = 1 << random.usize(..14);
            resize(random.usize(..200), random.usize(..len_max));
        }
        (0..200).for_each(|slot| resize(slot, 0));

        let usage = heap.blocks().unwrap().usage();
        assert_eq!((heap.len(), usage.blocks, usage.bytes), (empty_len, 0, 0));
    }
}
