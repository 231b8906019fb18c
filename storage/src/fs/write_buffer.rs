//! The buffer in which log batches are encoded. It is backed by a huge page if the system provides
//! one.
//!
//! For direct I/O, the kernel passes the device one address for each physically contiguous range of
//! memory. A huge page is a single such range, whereas normal pages are scattered. Using one saves
//! a fifth of the time of a 64 KiB write and its sync, and a third for writes of 256 KiB or more.
//!
//! Successive writes use successive regions of the buffer instead of reusing its start. Memory that
//! a device has just read for one write can be slow to overwrite for the next, because of caches on
//! the host machine.

use std::io;

use memmap2::MmapMut;

/// The size and alignment of a huge page.
const HUGE_BYTES: usize = 2 << 20;
/// A buffer that has grown beyond this size for one batch is freed at the next smaller batch.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The size and alignment of a normal page.
pub(crate) const PAGE_BYTES: usize = 4 << 10;

/// The memory that one thread writes from.
#[derive(Default)]
pub(crate) struct WriteBuffer {
    /// One huge page longer than `size`, so that the used part can be aligned to a huge page.
    memory: Option<MmapMut>,
    begin: usize,
    size: usize,
    /// The offset of the next write, relative to `begin`.
    next: usize,
}

impl WriteBuffer {
    /// Returns `len` page-aligned bytes for the next write. They may hold data of earlier writes.
    pub(crate) fn next_region(&mut self, len: usize) -> io::Result<&mut [u8]> {
        let size = len.next_multiple_of(HUGE_BYTES).max(HUGE_BYTES);
        if self.size < size || self.size > KEPT_BYTES_MAX.max(size) {
            let memory = MmapMut::map_anon(size + HUGE_BYTES)?;
            #[cfg(target_os = "linux")]
            if let Err(error) = memory.advise(memmap2::Advice::HugePage) {
                log::debug!("cannot use a huge page for the log's write buffer: {error}");
            }
            let begin = memory.as_ptr().align_offset(HUGE_BYTES);
            *self = Self { memory: Some(memory), begin, size, next: 0 };
        }

        let at = if self.next + len <= self.size { self.next } else { 0 };
        self.next = (at + len).next_multiple_of(PAGE_BYTES);
        let memory = self.memory.as_mut().expect("memory was mapped above");
        Ok(&mut memory[self.begin + at..][..len])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_uses_the_pages_after_the_last() {
        let mut buffer = WriteBuffer::default();
        let begin = buffer.next_region(512).unwrap().as_ptr().addr();
        assert!(begin.is_multiple_of(HUGE_BYTES));
        for (len, at) in [(4608, 4 << 10), (1 << 20, 12 << 10), (1 << 20, 0), (1 << 20, 1 << 20)] {
            let room = buffer.next_region(len).unwrap();
            assert_eq!((room.as_ptr().addr() - begin, room.len()), (at, len));
        }
    }

    #[test]
    fn memory_for_a_long_batch_is_freed_afterwards() {
        let mut buffer = WriteBuffer::default();
        for (len, size) in [(1, 2), (3 << 20, 4), (1, 4), (5 << 20, 6), (6 << 20, 6), (1, 2)] {
            assert_eq!(buffer.next_region(len).unwrap().len(), len);
            assert_eq!(buffer.size >> 20, size, "after {len} bytes");
        }
    }
}
