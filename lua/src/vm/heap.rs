//! The heap that holds a whole Lua state, and images (byte-for-byte copies) of that heap.
//!
//! Lua hashes a table or a function by the lower 32 bits of its address. The heap begins at a
//! multiple of 2^32, so these bits are the object's offset in the heap, and are the same in every
//! process.
//!
//! The allocator rounds each request up to a size class. It takes the block from the free list of
//! that class, or else from the top of the heap. Free blocks are never split or joined.

use std::ops::Range;
use std::ptr;

use rustix::mm::{self, Advice, MapFlags, ProtFlags};

use super::meter::MEMORY_BYTES_MAX;

/// The size of the mapping. It is far more than a script may use, so that the operation which
/// exceeds the limit still gets its memory.
const MAPPED_BYTES: usize = 8 * MEMORY_BYTES_MAX;

/// Pages above this offset are returned to the operating system after a run.
const KEPT_BYTES: usize = 1 << 20;

/// The heap tries to begin at these multiples of 2^32: from 64 GiB to the end of a 47-bit address
/// space.
const START_MULTIPLES: Range<usize> = 16..1 << 15;

/// Size classes up to this size are 8 bytes apart.
const SMALL_BYTES_MAX: usize = 256;

/// Enough size classes for a block of [`MAPPED_BYTES`].
const SIZE_CLASSES: usize = 128;

/// The allocator's state. It lies at the start of the heap, so that an image includes it.
#[repr(C)]
struct Header {
    /// The offset of the first byte that has never been allocated.
    top: usize,
    /// The libraries lie below this offset, and are read-only for scripts.
    sealed: usize,
    /// For each size class, the offset of the first free block, or 0 if there is none. A free block
    /// begins with the offset of the next one.
    free: [u32; SIZE_CLASSES],
}

/// An anonymous mapping of [`MAPPED_BYTES`] that begins with a [`Header`].
pub(super) struct Heap(*mut Header);

/// A copy of all bytes of a heap at one moment.
pub(crate) struct Image {
    /// The bytes contain absolute addresses, so they are valid in this heap only.
    heap: *mut Header,
    bytes: Box<[u8]>,
}

impl Image {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }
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

impl Heap {
    /// Maps an empty heap.
    ///
    /// Panics if the process has no address space left, as other allocations do. Failing the script
    /// instead would give this node a different result than the others.
    pub(super) fn new() -> Self {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        for multiple in START_MULTIPLES {
            let hint = ptr::without_provenance_mut(multiple << 32);
            // SAFETY: without `FIXED` the system replaces no other mapping.
            let start = unsafe { mm::mmap_anonymous(hint, MAPPED_BYTES, access, flags) };
            let heap = Self(start.expect("address space for the heap of scripts").cast());

            // The system may ignore the hint. Dropping such a heap unmaps it again.
            if heap.0.addr() as u32 == 0 {
                // SAFETY: the mapping is new, writable and zeroed.
                unsafe { (*heap.0).top = size_of::<Header>() };
                return heap;
            }
        }
        panic!("no address at a multiple of 4 GiB is free for the heap of scripts");
    }

    /// The heap's high-water mark in bytes, which includes the free blocks.
    pub(super) fn len(&self) -> usize {
        // SAFETY: the header is mapped while `self` lives.
        unsafe { (*self.0).top }
    }

    /// The address of the byte at `offset`.
    fn at(&self, offset: usize) -> *mut u8 {
        self.0.cast::<u8>().wrapping_add(offset)
    }

    /// Makes all objects that exist now read-only for scripts. Their blocks are never reused.
    pub(super) fn seal(&self) {
        // SAFETY: the header is mapped. Emptying the free lists only leaks their blocks.
        unsafe { *self.0 = Header { top: self.len(), sealed: self.len(), free: [0; _] } };
    }

    /// Whether `object` was allocated before [`seal`](Self::seal).
    pub(super) fn is_sealed<T>(&self, object: *const T) -> bool {
        let offset = object.addr() as u32 as usize;
        // SAFETY: the header is mapped while `self` lives.
        offset < unsafe { (*self.0).sealed }
    }

    /// Allocates, resizes or frees a block, like C's `realloc`. Returns null if `len` is 0 or the
    /// mapping is full; in the second case `old` stays allocated.
    ///
    /// # Safety
    ///
    /// `old` is null and `old_len` is 0, or `old` is a live block of this heap with that length.
    pub(super) unsafe fn resize(&self, old: *mut u8, old_len: usize, len: usize) -> *mut u8 {
        if len > MAPPED_BYTES {
            return ptr::null_mut();
        }

        let (old_class, _) = size_class(old_len);
        let (class, size) = size_class(len);
        if class == old_class {
            return old;
        }

        // SAFETY: all blocks lie in the mapping after the header, have at least 8 bytes, and do not
        // overlap.
        unsafe {
            let header = self.0;
            let first_free = (*header).free[class];
            let new = if len == 0 {
                ptr::null_mut()
            } else if first_free != 0 {
                let block = self.at(first_free as usize);
                (*header).free[class] = block.cast::<u32>().read_unaligned();
                block
            } else if self.len() + size <= MAPPED_BYTES {
                let block = self.at(self.len());
                (*header).top += size;
                block
            } else {
                return ptr::null_mut();
            };

            if old_len > 0 && len > 0 {
                ptr::copy_nonoverlapping(old, new, old_len.min(len));
            }

            // The old block becomes the head of its free list.
            if old_len > 0 && !self.is_sealed(old) {
                old.cast::<u32>().write_unaligned((*header).free[old_class]);
                (*header).free[old_class] = old.addr() as u32;
            }
            new
        }
    }

    /// Copies the heap up to its top.
    pub(super) fn image(&self) -> Image {
        // SAFETY: the bytes up to the top are mapped.
        let bytes = unsafe { std::slice::from_raw_parts(self.at(0), self.len()) };
        Image { heap: self.0, bytes: bytes.into() }
    }

    /// Sets the heap, and with it the whole Lua state, back to `image`.
    ///
    /// # Safety
    ///
    /// Lua is not running, and no reference points into the heap.
    pub(super) unsafe fn restore(&self, image: &Image) {
        assert_eq!(image.heap, self.0, "an image holds addresses of its own heap");
        // SAFETY: the image was taken from this mapping, so it fits.
        unsafe { ptr::copy_nonoverlapping(image.bytes.as_ptr(), self.at(0), image.len()) };
    }

    /// Returns the pages above [`KEPT_BYTES`] to the operating system.
    ///
    /// # Safety
    ///
    /// The heap is restored from an image before it is used again.
    pub(super) unsafe fn release(&self) {
        #[cfg(target_os = "linux")]
        let advice = Advice::LinuxDontNeed;
        #[cfg(not(target_os = "linux"))]
        let advice = Advice::DontNeed;

        if let Some(len) = self.len().checked_sub(KEPT_BYTES) {
            // SAFETY: the range lies in the mapping. If the call fails, the pages stay resident.
            let _ = unsafe { mm::madvise(self.at(KEPT_BYTES).cast(), len, advice) };
        }
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        // SAFETY: this is the mapping that `new` made.
        let _ = unsafe { mm::munmap(self.0.cast(), MAPPED_BYTES) };
    }
}
