//! [`Context`]: switches between simulated threads in user space.
//!
//! Each simulated thread is created as a real thread, so that it has a stack and thread-local variables as usual. That
//! real thread then *lends* its context: it saves its registers for another thread to load, and sleeps on a small spare
//! stack. In each process, a single real thread runs all the lent contexts, one at a time. To switch, it loads the next
//! context's registers and thread pointer. The thread pointer is the register through which code finds its thread-local
//! variables. Such a switch is many times faster than one by Linux's scheduler.
//!
//! When a simulated thread has finished, its real thread takes the registers back and exits.
//!
//! A debugger therefore shows the stack of the running thread only. All other threads appear to wait in [`park`].

use std::alloc::{GlobalAlloc as _, Layout, System};
use std::arch::asm;
use std::mem::MaybeUninit;
use std::ptr::NonNull;

use libc::{pthread_barrier_t, ucontext_t};

/// The spare stack only holds a call of `pthread_barrier_wait`.
const SPARE_STACK_BYTES: usize = 32 << 10;

/// The saved registers and the bookkeeping of one simulated thread.
///
/// This is allocated by [`System`], not by the program's global allocator. The real thread frees it after the simulated
/// thread has finished, at a moment that Linux chooses. With the global allocator, a test that measures its heap would
/// therefore get a random result.
struct State {
    registers: ucontext_t,
    thread_pointer: usize,
    /// Linux's id of the real thread that owns the context.
    real_thread: libc::pid_t,
    /// Synchronises the real thread that owns this context with the real thread that runs all contexts. They meet here
    /// twice: when the owner has lent the context, and when the owner takes it back.
    barrier: pthread_barrier_t,
    spare_stack: MaybeUninit<[u8; SPARE_STACK_BYTES]>,
    /// A simulated thread that has finished, and whose last switch was to this context. The finished thread's real
    /// thread may resume only after that switch has saved the registers. So the thread that was switched to is the one
    /// that releases it.
    finished: Option<Context>,
}

/// The saved registers of a simulated thread. The pointer is valid only in that thread's process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Context(NonNull<State>);

// SAFETY: a context is used only by the one simulated thread that is running, and by the context's own real thread
// while it lends the context or takes it back. The barrier orders those accesses.
unsafe impl Send for Context {}

impl Context {
    /// The context of a thread that will be created, and will then call [`lend`](Self::lend).
    pub(super) fn new() -> Self {
        // SAFETY: the other fields are valid if they are zero. The barrier is initialised at its final address.
        unsafe {
            let state = System.alloc_zeroed(Layout::new::<State>());
            let state = NonNull::new(state).expect("there is memory for a thread").cast::<State>();
            (&raw mut (*state.as_ptr()).finished).write(None);
            libc::pthread_barrier_init(&raw mut (*state.as_ptr()).barrier, std::ptr::null(), 2);
            Self(state)
        }
    }

    /// Creates the context of the first simulated thread of a process, which must be the current thread. Its real
    /// thread never sleeps on a spare stack, but runs the contexts of all other threads.
    pub(crate) fn for_first_thread() -> Self {
        let context = Self::new();
        context.belong_to_current_thread();
        context
    }

    fn belong_to_current_thread(self) {
        // SAFETY: no other thread uses the context before it is lent. The system call has no arguments.
        unsafe {
            (*self.0.as_ptr()).thread_pointer = thread_pointer();
            (*self.0.as_ptr()).real_thread = libc::syscall(libc::SYS_gettid) as libc::pid_t;
        }
    }

    /// Names the real thread that owns this context. Tests find leaked threads by their names in `/proc`.
    pub(super) fn set_name(self, name: &[u8]) -> std::io::Result<()> {
        // SAFETY: this is the context of the current thread.
        let real_thread = unsafe { (*self.0.as_ptr()).real_thread };
        std::fs::write(format!("/proc/self/task/{real_thread}/comm"), name)
    }

    /// Saves the current real thread's registers in this context, and puts the real thread to sleep. Returns when the
    /// scheduler first runs the simulated thread, which from then on executes on the real thread that runs all
    /// contexts.
    pub(super) fn lend(self) {
        self.belong_to_current_thread();

        let state = self.0.as_ptr();
        // SAFETY: the creating thread waits in `wait_until_lent`, so only this thread uses the state. On 64-bit
        // machines, glibc's `makecontext` passes a pointer as an argument. When `park` returns, `uc_link` resumes the
        // registers that the thread saved at its last switch.
        unsafe {
            let mut parked: ucontext_t = std::mem::zeroed();
            libc::getcontext(&raw mut parked);
            parked.uc_stack.ss_sp = (*state).spare_stack.as_mut_ptr().cast();
            parked.uc_stack.ss_size = SPARE_STACK_BYTES;
            parked.uc_link = &raw mut (*state).registers;
            let park = std::mem::transmute::<extern "C" fn(*mut State), extern "C" fn()>(park);
            libc::makecontext(&raw mut parked, park, 1, state);
            libc::swapcontext(&raw mut (*state).registers, &raw const parked);
        }
        self.release_finished();
    }

    /// Waits until the new thread has called [`lend`](Self::lend).
    pub(super) fn wait_until_lent(self) {
        meet(self.0.as_ptr());
    }

    /// Suspends the current thread, whose context this is, and runs `next`. Returns at the thread's next turn.
    pub(crate) fn switch_to(self, next: Self) {
        if next == self {
            return;
        }
        // SAFETY: `next` belongs to this process and is suspended. No thread-local variable is used between the two calls.
        unsafe {
            set_thread_pointer((*next.0.as_ptr()).thread_pointer);
            libc::swapcontext(
                &raw mut (*self.0.as_ptr()).registers,
                &raw const (*next.0.as_ptr()).registers,
            );
        }
        self.release_finished();
    }

    /// Switches to `next` for the last time. This returns on the context's own real thread, which must then exit.
    pub(crate) fn finish(self, next: Self) {
        // SAFETY: `next` is suspended, and this thread has the turn.
        unsafe { (*next.0.as_ptr()).finished = Some(self) };
        self.switch_to(next);

        // SAFETY: the first call waits until the other thread has left the barrier. No other use of the context remains.
        unsafe {
            libc::pthread_barrier_destroy(&raw mut (*self.0.as_ptr()).barrier);
            System.dealloc(self.0.as_ptr().cast(), Layout::new::<State>());
        }
    }

    fn release_finished(self) {
        // SAFETY: this is the context of the current thread.
        if let Some(finished) = unsafe { (*self.0.as_ptr()).finished.take() } {
            meet(finished.0.as_ptr());
        }
    }
}

/// What a real thread does while its context is lent. It must not use a thread-local variable, not even `errno`,
/// because the simulated thread owns them. glibc's barrier uses none.
extern "C" fn park(state: *mut State) {
    meet(state);
    meet(state);
}

fn meet(state: *mut State) {
    // SAFETY: the barrier lives until both threads have left it for the second time.
    unsafe { libc::pthread_barrier_wait(&raw mut (*state).barrier) };
}

fn thread_pointer() -> usize {
    let pointer;
    // SAFETY: in the x86-64 ABI, the first word of a thread's control block holds the block's address.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        asm!("mov {}, fs:0", out(reg) pointer, options(nostack, readonly));
    }
    // SAFETY: the instruction only reads a register.
    #[cfg(target_arch = "aarch64")]
    unsafe {
        asm!("mrs {}, tpidr_el0", out(reg) pointer, options(nostack, nomem));
    }
    pointer
}

/// # Safety
/// The caller must switch to the context that owns `pointer` before it uses a thread-local variable.
unsafe fn set_thread_pointer(pointer: usize) {
    // SAFETY: see above.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        // From <asm/prctl.h>.
        const ARCH_SET_FS: usize = 0x1002;
        libc::syscall(libc::SYS_arch_prctl, ARCH_SET_FS, pointer);
    }
    // SAFETY: see above.
    #[cfg(target_arch = "aarch64")]
    unsafe {
        asm!("msr tpidr_el0, {}", in(reg) pointer, options(nostack));
    }
}
