//! The allocator for Lua's heap. Each block begins with a *boundary tag*, which holds its own size and the size of the
//! block below it. Free blocks are kept in segregated free lists, one for each range of sizes.
//!
//! An allocation takes a free block that is large enough, and splits off the excess. If there is no such block, it
//! extends the heap at its upper end, the *top*. A freed block is merged with its free neighbours. If it is the last
//! block, the top is lowered instead. So no two free blocks are adjacent, and the last block is always in use. Each
//! operation takes constant time.

use std::{iter, ptr};

use super::mapping::{Bounds, Mapping};
use super::sanitizer;

/// The bytes of a [`Block`] that precede its content. All sizes are multiples of this, too.
const TAG_BYTES: usize = 8;

/// Below this size, each block size has its own free list. Above it, the sizes between two powers of two are divided
/// among four lists.
const SMALL_BYTES: usize = 256;
const LISTS: usize = u128::BITS as usize;

/// A free list covers a range of sizes, so it may contain blocks that are too small for a request. An allocation
/// examines at most this many blocks in the list for its size. If none fits, it uses a list of larger blocks.
const CANDIDATES_MAX: usize = 4;

/// The bit of [`Block::size`] that marks a free block.
const FREE: u32 = 1;

/// The allocator's state.
#[repr(C)]
pub(super) struct Header {
    bounds: Bounds,
    usage: Usage,
    /// The size of the last block of the heap. It is 0 if that block is *sealed*: it belongs to Lua's read-only
    /// libraries, and is never freed or merged.
    last_size: u32,
    /// Has a bit for each list that is not empty.
    filled_lists: u128,
    /// The offset of the first block of each list, or 0.
    lists: [u32; LISTS],
}

/// The blocks that are in use.
#[repr(C)]
#[derive(Clone, Copy)]
pub(in crate::vm) struct Usage {
    pub(in crate::vm) blocks: usize,
    pub(in crate::vm) bytes: usize,
}

/// The start of a block. The content of a block in use begins at `next`.
#[repr(C)]
struct Block {
    size: u32,
    /// The size of the block directly below this one. It is 0 if there is no such block, or if that block is sealed and
    /// so can never be merged.
    size_below: u32,
    /// The offsets of the neighbours in the list of a free block, or 0.
    next: u32,
    previous: u32,
}

/// The size of a block for `len` bytes of content.
fn block_size(len: usize) -> usize {
    TAG_BYTES + len.next_multiple_of(TAG_BYTES)
}

/// The list for free blocks of `size` bytes.
fn list_of(size: usize) -> usize {
    if size < SMALL_BYTES {
        return size / TAG_BYTES;
    }
    let doublings = (size / SMALL_BYTES).ilog2() as usize;
    let quarter = (size >> (size.ilog2() - 2)) % 4;
    SMALL_BYTES / TAG_BYTES + 4 * doublings + quarter
}

/// The allocator for a mapping that begins with a [`Header`]. Its methods identify a block by its offset in the
/// mapping. The private methods do not validate offsets, so callers must pass only offsets at which a block begins.
#[derive(Clone, Copy)]
pub(in crate::vm) struct Blocks<'a>(pub(super) &'a Mapping);

impl Blocks<'_> {
    /// The allocator's state. To avoid aliasing, a caller must drop the returned reference before it calls this method
    /// again.
    #[expect(clippy::mut_from_ref, reason = "the state lies in the mapping")]
    fn header(&self) -> &mut Header {
        // SAFETY: the header is mapped, and only this thread uses it.
        unsafe { &mut *self.0.at(0) }
    }

    /// The tag of the block at the offset `at`. To avoid aliasing, a caller must drop the returned reference before it
    /// asks for the same block again.
    #[expect(clippy::mut_from_ref, reason = "the state lies in the mapping")]
    fn block(&self, at: usize) -> &mut Block {
        sanitizer::allow(self.0.at(at), size_of::<Block>());
        // SAFETY: a block is mapped and aligned, and has at least the size of this struct.
        unsafe { &mut *self.0.at(at) }
    }

    fn top(self) -> usize {
        self.header().bounds.top
    }

    fn size(self, at: usize) -> usize {
        (self.block(at).size & !FREE) as usize
    }

    fn is_free(self, at: usize) -> bool {
        self.block(at).size & FREE != 0
    }

    pub(in crate::vm) fn usage(self) -> Usage {
        self.header().usage
    }

    /// Whether a block of `len` bytes can be had without raising the top above `top_max`.
    pub(in crate::vm) fn has_room(self, len: usize, top_max: usize) -> bool {
        let size = block_size(len);
        self.top() + size <= top_max || self.find_free(size).is_some()
    }

    /// Abandons all free blocks, and prevents later blocks from being merged with the existing
    /// ones.
    pub(super) fn forget_free(self) {
        let header = self.header();
        header.last_size = 0;
        header.filled_lists = 0;
        header.lists = [0; _];
    }

    /// Implements [`Heap::resize`](super::Heap::resize), and has the same safety requirements.
    #[inline]
    pub(super) unsafe fn resize(self, old: *mut u8, old_len: usize, len: usize) -> *mut u8 {
        let old_block = (old.addr() as u32 as usize).checked_sub(TAG_BYTES);
        let old_block = old_block.filter(|at| *at >= self.header().bounds.sealed);

        let mut new = ptr::null_mut();
        if len > 0 {
            if old_block.is_some_and(|at| self.resize_in_place(at, block_size(len))) {
                return old;
            }
            let Some(at) = self.allocate(block_size(len)) else { return ptr::null_mut() };
            new = self.0.at(at + TAG_BYTES);
            if old_len > 0 {
                sanitizer::allow(new, len);
                // SAFETY: both blocks are in use, and have room for these bytes.
                unsafe { ptr::copy_nonoverlapping(old, new, old_len.min(len)) };
            }
        }

        if let Some(at) = old_block {
            self.header().usage.blocks -= 1;
            self.free(at);
        }
        new
    }

    fn allocate(self, size: usize) -> Option<usize> {
        let at = if let Some(at) = self.find_free(size) {
            self.take_free(at);
            self.trim(at, size);
            at
        } else {
            let at = self.top();
            self.raise_top(size)?;
            self.block(at).size_below = self.header().last_size;
            self.set_size(at, size);
            at
        };
        self.header().usage.blocks += 1;
        Some(at)
    }

    /// Tries to resize the allocated block at `at` to `size` without moving it. Returns whether it did. Growing needs
    /// free space directly above the block.
    fn resize_in_place(self, at: usize, size: usize) -> bool {
        let old_size = self.size(at);
        let end = at + old_size;
        if size > old_size {
            let missing = size - old_size;
            if end == self.top() {
                // Prefer moving into a free block to growing the heap.
                if self.find_free(size).is_some() || self.raise_top(missing).is_none() {
                    return false;
                }
                self.set_size(at, size);
            } else if self.is_free(end) && self.size(end) >= missing {
                self.take_free(end);
                self.set_size(at, old_size + self.size(end));
            } else {
                return false;
            }
        }
        self.trim(at, size);
        true
    }

    /// Adds `bytes` at the top, and counts them as used.
    fn raise_top(self, bytes: usize) -> Option<()> {
        let top = Some(self.top() + bytes).filter(|top| *top <= self.0.len_max.get())?;
        self.0.cover(top);
        self.header().bounds.top = top;
        self.header().usage.bytes += bytes;
        Some(())
    }

    /// Shrinks a block in use to `size`, if the excess is large enough to become a free block.
    fn trim(self, at: usize, size: usize) {
        let rest = self.size(at) - size;
        if rest >= size_of::<Block>() {
            self.set_size(at, size);
            self.set_size(at + size, rest);
            self.free(at + size);
        }
    }

    /// Writes the size of a block in use into its own tag and into that of the block above.
    fn set_size(self, at: usize, size: usize) {
        self.block(at).size = size as u32;
        if at + size == self.top() {
            self.header().last_size = size as u32;
        } else {
            self.block(at + size).size_below = size as u32;
        }
    }

    fn free(self, mut at: usize) {
        let mut end = at + self.size(at);
        self.header().usage.bytes -= end - at;

        let below = at - self.block(at).size_below as usize;
        if below < at && self.is_free(below) {
            self.unlink(below);
            at = below;
        }

        if end == self.top() {
            self.header().last_size = self.block(at).size_below;
            self.header().bounds.top = at;
            return;
        }
        if self.is_free(end) {
            self.unlink(end);
            end += self.size(end);
        }
        self.set_size(at, end - at);
        self.link(at);
    }

    /// A free block of at least `size` bytes, and not much more if there is such a block.
    fn find_free(self, size: usize) -> Option<usize> {
        let list = list_of(size);
        let offset = |at: u32| (at != 0).then_some(at as usize);
        let first = offset(self.header().lists[list]);
        let candidates = iter::successors(first, |at| offset(self.block(*at).next));

        candidates.take(CANDIDATES_MAX).find(|at| self.size(*at) >= size).or_else(|| {
            let higher_lists = self.header().filled_lists >> (list + 1);
            let next_list = list + 1 + higher_lists.trailing_zeros() as usize;
            self.header().lists.get(next_list).map(|at| *at as usize)
        })
    }

    /// Turns a free block into one in use.
    fn take_free(self, at: usize) {
        self.unlink(at);
        self.block(at).size &= !FREE;
        self.header().usage.bytes += self.size(at);
    }

    /// Marks a block as free, and puts it at the head of its list.
    fn link(self, at: usize) {
        let list = list_of(self.size(at));
        let next = self.header().lists[list];
        self.header().lists[list] = at as u32;
        self.header().filled_lists |= 1 << list;
        if next != 0 {
            self.block(next as usize).previous = at as u32;
        }

        let block = self.block(at);
        block.size |= FREE;
        block.next = next;
        block.previous = 0;
    }

    /// Takes a free block out of its list.
    fn unlink(self, at: usize) {
        let Block { next, previous, .. } = *self.block(at);
        if next != 0 {
            self.block(next as usize).previous = previous;
        }
        if previous != 0 {
            self.block(previous as usize).next = next;
            return;
        }

        let list = list_of(self.size(at));
        self.header().lists[list] = next;
        if next == 0 {
            self.header().filled_lists &= !(1 << list);
        }
    }
}
