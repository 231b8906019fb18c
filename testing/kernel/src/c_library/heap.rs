//! [`CountingAllocator`]: counts the bytes that each host has allocated.
//!
//! An allocation or deallocation is attributed to the host of the thread that makes it. That is accurate enough,
//! because hosts exchange data only through the kernel, whose own buffers are not counted. Mapped memory is not counted
//! either.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicIsize, Ordering::Relaxed};

use crate::host::Host;
use crate::turn::Identity;

/// Only one simulated thread runs at a time, so a plain load and store suffice to change a count.
struct Count {
    bytes: AtomicIsize,
    peak_bytes: AtomicIsize,
}

static COUNTS: [Count; u8::MAX as usize + 1] =
    [const { Count { bytes: AtomicIsize::new(0), peak_bytes: AtomicIsize::new(0) } }; _];

fn count_of(host: Host) -> &'static Count {
    &COUNTS[usize::from(host.number())]
}

pub(crate) fn peak_heap_bytes(host: Host) -> u64 {
    count_of(host).peak_bytes.load(Relaxed).unsigned_abs() as u64
}

pub(crate) fn reset_heap_count(host: Host) {
    count_of(host).bytes.store(0, Relaxed);
    count_of(host).peak_bytes.store(0, Relaxed);
}

#[inline]
fn count_change(old_bytes: usize, new_bytes: usize) {
    let Some(identity) = Identity::current() else { return };
    let count = count_of(identity.host);
    let change = new_bytes.wrapping_sub(old_bytes).cast_signed();
    let bytes = count.bytes.load(Relaxed).wrapping_add(change);
    count.bytes.store(bytes, Relaxed);
    if bytes > count.peak_bytes.load(Relaxed) {
        count.peak_bytes.store(bytes, Relaxed);
    }
}

/// The system's allocator, with a count for each host. A program that makes it its `#[global_allocator]` can use
/// [`Host::peak_heap_bytes`].
pub struct CountingAllocator;

// SAFETY: each method passes its arguments and its contract on to the system's allocator. Counting does not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_change(0, layout.size());
        // SAFETY: see above.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_change(0, layout.size());
        // SAFETY: see above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count_change(layout.size(), new_size);
        // SAFETY: see above.
        unsafe { System.realloc(block, layout, new_size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count_change(layout.size(), 0);
        // SAFETY: see above.
        unsafe { System.dealloc(block, layout) }
    }
}
