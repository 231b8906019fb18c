//! The allocator of [`Dialect::One`](crate::Dialect::One).
//!
//! It rounds each request up to a size class. It takes the block from the free list of that class,
//! or else from the top of the heap. Free blocks are never split or joined.

use std::ptr;

use super::mapping::{Bounds, MAPPED_BYTES_MAX, Mapping};

/// Size classes up to this size are 8 bytes apart.
const SMALL_BYTES_MAX: usize = 256;

/// Enough size classes for a block of [`MAPPED_BYTES_MAX`].
const SIZE_CLASSES: usize = 128;

/// The allocator's state.
#[repr(C)]
pub(super) struct Header {
    bounds: Bounds,
    /// For each size class, the offset of the first free block, or 0 if there is none. A free block
    /// begins with the offset of the next one.
    free: [u32; SIZE_CLASSES],
}

/// Returns the size class for `len` bytes, and the size of that class's blocks. Class 0 is for
/// `len` 0.
fn size_class(len: usize) -> (usize, usize) {
    if len <= SMALL_BYTES_MAX {
        let class = len.div_ceil(8);
        return (class, class * 8);
    }

    // Each doubling of the size has four classes, of 5, 6, 7 and 8 units.
    let unit_log2 = (len - 1).ilog2() as usize - 2;
    let units = len.div_ceil(1 << unit_log2);
    (4 * (unit_log2 + 1) + units, units << unit_log2)
}

/// Gives up all free blocks.
pub(super) fn forget_free(mapping: &Mapping) {
    // SAFETY: the header is mapped. Emptying the free lists only leaks their blocks.
    unsafe { (*mapping.at::<Header>(0)).free = [0; _] };
}

/// Implements [`Heap::resize`](super::Heap::resize), and has the same safety requirements.
pub(super) unsafe fn resize(
    mapping: &Mapping,
    old: *mut u8,
    old_len: usize,
    len: usize,
) -> *mut u8 {
    let (old_class, _) = size_class(old_len);
    let (class, size) = size_class(len);
    if class == old_class {
        return old;
    }

    // SAFETY: all blocks lie in the mapping after the header, have at least 8 bytes, and do not
    // overlap.
    unsafe {
        let header = &mut *mapping.at::<Header>(0);
        let top = header.bounds.top;
        let first_free = header.free[class];
        let new = if len == 0 {
            ptr::null_mut()
        } else if first_free != 0 {
            let block = mapping.at::<u8>(first_free as usize);
            header.free[class] = block.cast::<u32>().read_unaligned();
            block
        } else if top + size <= MAPPED_BYTES_MAX {
            mapping.cover(top + size);
            header.bounds.top += size;
            mapping.at(top)
        } else {
            return ptr::null_mut();
        };

        if old_len > 0 && len > 0 {
            ptr::copy_nonoverlapping(old, new, old_len.min(len));
        }

        // The old block becomes the head of its free list.
        let old_offset = old.addr() as u32;
        if old_len > 0 && old_offset as usize >= header.bounds.sealed {
            old.cast::<u32>().write_unaligned(header.free[old_class]);
            header.free[old_class] = old_offset;
        }
        new
    }
}
