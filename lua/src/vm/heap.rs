//! The memory that holds all of a Lua state, and images of it.
//!
//! Lua hashes a table or a function by the lower 32 bits of its address. The heap begins at a multiple of 2^32, so these bits
//! are the same in every process. Blocks come from one free list for each size, or else from the top of the heap.

use std::ptr;

use rustix::mm::{self, Advice, MapFlags, ProtFlags};

use super::meter::MEMORY_BYTES_MAX;

/// Far more than a script may use, so that the operation which exceeds the limit still gets its memory.
const MAPPED_BYTES: usize = 8 * MEMORY_BYTES_MAX;

/// Pages above this offset go back to the system after a run.
const KEPT_BYTES: usize = 1 << 20;

/// The allocator's state. It lies at the start of the heap, so that an image includes it.
#[repr(C)]
struct Header {
    top: usize,
    /// The libraries lie below this offset.
    sealed: usize,
    /// The offset of the first free block of each size, or 0. A free block begins with the offset of the next.
    free: [u32; 128],
}

pub(super) struct Heap(*mut Header);

/// The bytes of a heap at one moment.
pub(crate) struct Image {
    heap: *mut Header,
    bytes: Box<[u8]>,
}

impl Image {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }
}

/// The free list for `len` bytes and the size of its blocks: multiples of 8, and above 256 four sizes for each power of two.
fn size_class(len: usize) -> (usize, usize) {
    let shift = if len <= 256 { 3 } else { (len - 1).ilog2() as usize - 2 };
    let units = len.div_ceil(1 << shift);
    (if len <= 256 { units } else { 4 + 4 * shift + units }, units << shift)
}

impl Heap {
    /// Panics without address space, as other allocations do: an error for the script would differ from node to node.
    pub(super) fn new() -> Self {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        for slot in 16..1_usize << 15 {
            let hint = ptr::without_provenance_mut(slot << 32);
            // SAFETY: without `FIXED` the system replaces no other mapping.
            let start = unsafe { mm::mmap_anonymous(hint, MAPPED_BYTES, access, flags) };
            let heap = Self(start.expect("address space for the heap of scripts").cast());
            if heap.0.addr() as u32 == 0 {
                // SAFETY: the mapping is new, writable and zeroed.
                unsafe { (*heap.0).top = size_of::<Header>() };
                return heap;
            }
        }
        panic!("no address at a multiple of 4 GiB is free for the heap of scripts");
    }

    /// The most bytes that were in use at once, with the gaps between them.
    pub(super) fn len(&self) -> usize {
        // SAFETY: the header is mapped while `self` lives.
        unsafe { (*self.0).top }
    }

    fn at(&self, offset: usize) -> *mut u8 {
        self.0.cast::<u8>().wrapping_add(offset)
    }

    /// Makes all objects that exist now read-only. Their blocks are never used for other objects.
    pub(super) fn seal(&self) {
        // SAFETY: the header is mapped, and to forget free blocks harms nothing.
        unsafe { *self.0 = Header { top: self.len(), sealed: self.len(), free: [0; _] } };
    }

    pub(super) fn is_sealed<T>(&self, object: *const T) -> bool {
        // SAFETY: the header is mapped while `self` lives.
        object.addr() as u32 as usize <= unsafe { (*self.0).sealed }.saturating_sub(1)
    }

    /// C's `realloc`.
    ///
    /// # Safety
    ///
    /// `old` is null and `old_len` is 0, or `old` is a live block of this heap with that length.
    pub(super) unsafe fn resize(&self, old: *mut u8, old_len: usize, len: usize) -> *mut u8 {
        if len > MAPPED_BYTES {
            return ptr::null_mut();
        }
        let ((old_class, _), (class, size)) = (size_class(old_len), size_class(len));
        if class == old_class {
            return old;
        }
        // SAFETY: all blocks lie behind the header in the mapping, have 8 bytes or more, and do not overlap.
        unsafe {
            let header = self.0;
            let new = match (*header).free[class] {
                _ if len == 0 => ptr::null_mut(),
                0 if self.len() + size > MAPPED_BYTES => return ptr::null_mut(),
                0 => {
                    (*header).top += size;
                    self.at(self.len() - size)
                }
                first => {
                    let block = self.at(first as usize);
                    (*header).free[class] = block.cast::<u32>().read_unaligned();
                    block
                }
            };
            if old_len > 0 && len > 0 {
                ptr::copy_nonoverlapping(old, new, old_len.min(len));
            }
            if old_len > 0 && !self.is_sealed(old) {
                old.cast::<u32>().write_unaligned((*header).free[old_class]);
                (*header).free[old_class] = old.addr() as u32;
            }
            new
        }
    }

    pub(super) fn image(&self) -> Image {
        // SAFETY: the bytes up to the top are mapped.
        let bytes = unsafe { std::slice::from_raw_parts(self.at(0), self.len()) };
        Image { heap: self.0, bytes: bytes.into() }
    }

    /// # Safety
    ///
    /// Lua is not running, and no reference points into the heap.
    pub(super) unsafe fn restore(&self, image: &Image) {
        assert_eq!(image.heap, self.0, "an image holds addresses of its own heap");
        // SAFETY: the image was taken from this mapping, so it fits.
        unsafe { ptr::copy_nonoverlapping(image.bytes.as_ptr(), self.at(0), image.len()) };
    }

    /// Gives the memory of a large run back to the system.
    ///
    /// # Safety
    ///
    /// The heap is restored before it is used again.
    pub(super) unsafe fn release(&self) {
        #[cfg(target_os = "linux")]
        let advice = Advice::LinuxDontNeed;
        #[cfg(not(target_os = "linux"))]
        let advice = Advice::DontNeed;
        if let Some(len) = self.len().checked_sub(KEPT_BYTES) {
            // SAFETY: the range lies in the mapping. After a failure the pages merely stay.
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
