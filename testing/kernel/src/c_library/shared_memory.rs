//! The memory that all processes of a run share. It holds the kernel's state, and says which process has the turn.
//!
//! The memory is mapped at the same address in each process, so the kernel's state consists of ordinary Rust values.
//! [`SharingAllocator`] places them there: a thread allocates from this memory while it has locked the kernel. Those
//! values must not point into a program's own image, as a `&'static str`, a trait object or an empty hash map does.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::{Cell, UnsafeCell};
use std::ffi::{c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, Ordering};

use libc::{pid_t, timespec};

use crate::kernel::Kernel;

/// Far from the addresses that Linux chooses, and within the smallest address space of aarch64.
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
    /// For each size, a list of freed blocks. Each holds the address of the next.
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

/// The system's allocator, except for the kernel's state. A program needs it as its `#[global_allocator]` to start
/// simulated child processes.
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

/// Lets the next child find `kernel`. The current process has the turn.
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

/// The id of this process. Simulated threads get another one from `getpid`.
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

/// Each process waits on one of the 32 bits of a futex bitset, so that passing the turn rarely wakes a second process.
fn futex_on_turn(operation: c_int, value: c_int, real_pid: pid_t) {
    let bit = 1_u32 << (real_pid.cast_unsigned() % u32::BITS);
    let word = header().turn.as_ptr();
    // SAFETY: the word stays mapped, and these operations take no other pointer.
    unsafe { libc::syscall(libc::SYS_futex, word, operation, value, null::<timespec>(), 0, bit) };
}
