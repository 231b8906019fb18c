//! The memory that all processes of a simulation share. It holds the simulated kernel's state, and the id of the one
//! process that may currently run (that has the *turn*).
//!
//! The memory is mapped at the same address in each process, so pointers into it are valid everywhere, and the kernel's
//! state can consist of ordinary Rust values. While a thread holds the kernel's lock, [`SharingAllocator`] serves all
//! of that thread's allocations from the shared memory.
//!
//! The kernel's state must not point into an executable's code or static data, whose addresses differ between
//! processes. That rules out a `&'static str`, a trait object, and a hash map that has not allocated yet.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::{Cell, UnsafeCell};
use std::ffi::{c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, Ordering};

use libc::{pid_t, timespec};

use crate::kernel::Kernel;

/// The address at which every process maps the shared memory. It is far from the addresses that Linux chooses for
/// mappings, and it fits into the smallest address space that aarch64 can be configured with.
const ADDRESS: usize = 0x20_0000_0000;

/// Only the pages that are used take memory.
const BYTES: usize = 4 << 30;

/// The descriptor under which a child inherits the memory. It is below the usual limit of 1,024 open files.
const DESCRIPTOR: c_int = 1000;

/// The alignment of each block, and the size of the smallest.
const ALIGNMENT: usize = 16;

/// The start of the memory. All zeros are a valid value.
#[repr(align(16))]
struct Header {
    /// The real id of the process that has the turn.
    turn: AtomicI32,
    kernel: AtomicPtr<Mutex<Kernel>>,
    /// Only the thread that has the turn uses it.
    heap: UnsafeCell<Heap>,
}

/// Each block's size is a power of two.
struct Heap {
    used_bytes: usize,
    /// The allocator's free lists, one for each block size. Each free block holds the address of the next block in its
    /// list.
    freed: [*mut u8; usize::BITS as usize],
}

static IS_MAPPED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_SHARING: Cell<bool> = const { Cell::new(false) };
}

/// While this value lives, the current thread allocates from the shared memory, if its program has a
/// [`SharingAllocator`].
pub(crate) struct Sharing(());

impl Sharing {
    pub(crate) fn begin() -> Self {
        IS_SHARING.set(true);
        Self(())
    }
}

impl Drop for Sharing {
    fn drop(&mut self) {
        IS_SHARING.set(false);
    }
}

/// An allocator that puts the simulated kernel's state into shared memory, and passes all other allocations to the
/// system's allocator. A program must use it as its `#[global_allocator]` in order to start simulated child processes.
pub struct SharingAllocator;

// SAFETY: a shared block is aligned, at least as large as asked for, and on a free list only after it was freed. All
// other blocks are the system's.
unsafe impl GlobalAlloc for SharingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: a thread that has locked the kernel has the turn.
        unsafe { if IS_SHARING.get() { allocate(layout) } else { System.alloc(layout) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if !is_shared(block) {
            // SAFETY: the block is the system's.
            return unsafe { System.dealloc(block, layout) };
        }
        // SAFETY: only simulated threads get shared blocks, and they run only when they have the turn.
        unsafe {
            let freed = &mut (*header().heap.get()).freed[size_class(layout)];
            block.cast::<*mut u8>().write_unaligned(*freed);
            *freed = block;
        }
    }
}

fn is_shared(block: *mut u8) -> bool {
    IS_MAPPED.load(Ordering::Relaxed) && (ADDRESS..ADDRESS + BYTES).contains(&block.addr())
}

fn size_class(layout: Layout) -> usize {
    layout.size().max(ALIGNMENT).next_power_of_two().trailing_zeros() as usize
}

/// # Safety
/// The current thread must have the turn.
unsafe fn allocate(layout: Layout) -> *mut u8 {
    if !IS_MAPPED.load(Ordering::Relaxed) && !create() {
        return null_mut();
    }
    // SAFETY: see above.
    let heap = unsafe { &mut *header().heap.get() };
    let class = size_class(layout);

    let freed = heap.freed[class];
    if !freed.is_null() && layout.align() <= ALIGNMENT {
        // SAFETY: `dealloc` has written the address of the next block there.
        heap.freed[class] = unsafe { freed.cast::<*mut u8>().read_unaligned() };
        return freed;
    }

    let start = heap.used_bytes.max(size_of::<Header>()).next_multiple_of(layout.align());
    if start + (1 << class) > BYTES {
        return null_mut();
    }
    heap.used_bytes = start + (1 << class);
    std::ptr::with_exposed_provenance_mut(ADDRESS + start)
}

fn create() -> bool {
    // SAFETY: the name ends with a zero. `F_DUPFD` replaces no open descriptor, and its copy is inherited.
    let is_created = unsafe {
        let memory = libc::memfd_create(c"oarlock-kernel".as_ptr(), libc::MFD_CLOEXEC);
        libc::ftruncate(memory, BYTES.cast_signed() as libc::off_t) == 0
            && libc::fcntl(memory, libc::F_DUPFD, DESCRIPTOR) == DESCRIPTOR
    };
    let is_mapped = is_created && map();
    if !is_mapped {
        // An allocator must not allocate or panic.
        const ADVICE: &str = "the simulated kernel cannot create its shared memory; it needs `ulimit -n` above 1000, and \
                              `ulimit -v` and `ulimit -f` above 4 GiB\n";
        // SAFETY: the text has that many bytes.
        unsafe { libc::write(libc::STDERR_FILENO, ADVICE.as_ptr().cast(), ADVICE.len()) };
    }
    is_mapped
}

fn map() -> bool {
    let address = std::ptr::with_exposed_provenance_mut::<c_void>(ADDRESS);
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_FIXED_NOREPLACE;
    // SAFETY: the flags forbid the replacement of another mapping.
    let is_mapped = unsafe { libc::mmap(address, BYTES, access, flags, DESCRIPTOR, 0) } == address;
    if is_mapped {
        // SAFETY: the advice changes no contents. Without it, a core dump would allocate and write every page.
        unsafe { libc::madvise(address, BYTES, libc::MADV_DONTDUMP) };
    }
    IS_MAPPED.store(is_mapped, Ordering::Relaxed);
    is_mapped
}

fn header() -> &'static Header {
    assert!(
        IS_MAPPED.load(Ordering::Relaxed),
        "to start simulated processes, make `SharingAllocator` the program's global allocator"
    );
    // SAFETY: the memory is mapped there, and is never unmapped.
    unsafe { &*std::ptr::with_exposed_provenance(ADDRESS) }
}

/// Stores the address of `kernel` in the shared memory, where a child process will look for it. Also records that the
/// current process has the turn.
pub(super) fn publish(kernel: &'static Mutex<Kernel>) {
    header().kernel.store(std::ptr::from_ref(kernel).cast_mut(), Ordering::Release);
    header().turn.store(real_pid(), Ordering::Release);
}

/// Maps the memory that this process has inherited, and returns the kernel in it.
pub(super) fn inherited_kernel() -> &'static Mutex<Kernel> {
    assert!(
        map(),
        "cannot map the simulated kernel of the parent: {}",
        std::io::Error::last_os_error()
    );
    // SAFETY: the parent has published a kernel, which is never freed.
    unsafe { &*header().kernel.load(Ordering::Acquire) }
}

/// The process id that Linux has assigned to this process. On a simulated thread, `getpid` returns a simulated id
/// instead.
pub(crate) fn real_pid() -> pid_t {
    // SAFETY: the call has no arguments.
    unsafe { libc::syscall(libc::SYS_getpid) as pid_t }
}

/// Gives the turn to the process with this real id. From then on, the caller must not touch the kernel.
pub(crate) fn pass_turn(real_pid: pid_t) {
    header().turn.store(real_pid, Ordering::Release);
    futex_on_turn(libc::FUTEX_WAKE_BITSET, c_int::MAX, real_pid);
}

/// Blocks the real thread until the process with this real id has the turn.
pub(crate) fn wait_for_turn(real_pid: pid_t) {
    loop {
        let holder = header().turn.load(Ordering::Acquire);
        if holder == real_pid {
            return;
        }
        futex_on_turn(libc::FUTEX_WAIT_BITSET, holder, real_pid);
    }
}

/// Waits on or wakes the futex that says which process has the turn. Each process uses one of the 32 bits of the futex
/// bitset, chosen by its id. Passing the turn therefore rarely wakes any process other than the intended one.
fn futex_on_turn(operation: c_int, value: c_int, real_pid: pid_t) {
    let bit = 1_u32 << (real_pid.cast_unsigned() % u32::BITS);
    let word = header().turn.as_ptr();
    // SAFETY: the word stays mapped, and these operations take no other pointer.
    unsafe { libc::syscall(libc::SYS_futex, word, operation, value, null::<timespec>(), 0, bit) };
}
