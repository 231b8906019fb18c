//! The start and the end of threads, and the futexes on which all of Rust's locks wait.

use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{cpu_set_t, dl_phdr_info, pthread_attr_t, pthread_key_t, pthread_t, timespec};

use super::time::duration_at;
use super::{Context, replace};
use crate::kernel::MONOTONIC_START;
use crate::scheduler::Signal;
use crate::tcp::Errno;
use crate::turn::{Call, Identity};

/// The CPU count of every host, regardless of the real machine.
///
/// A cgroup's CPU quota can still lower the count that Rust's `available_parallelism` reports, and the same seed then
/// gives a different run.
const PROCESSORS: usize = 2;

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

/// What a new thread needs.
struct Start {
    identity: Identity,
    routine: Routine,
    argument: *mut c_void,
}

/// A `pthread` key whose destructor lets the next simulated thread run when a thread exits.
///
/// The C library calls that destructor after the destructors of Rust's thread-local variables. This order matters:
/// those destructors may take locks, so the thread must still be simulated while they run.
static EXIT_KEY: LazyLock<pthread_key_t> = LazyLock::new(|| {
    extern "C" fn exit(_: *mut c_void) {
        if let Some(identity) = Identity::give_up() {
            identity.exit();
        }
    }

    let mut key = 0;
    // SAFETY: the pointer is to a local variable.
    let error = unsafe { libc::pthread_key_create(&raw mut key, Some(exit)) };
    assert_eq!(error, 0, "the process has no room for a key");
    key
});

extern "C" fn start_in_turn(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has given up this box.
    let Start { identity, routine, argument } = *unsafe { Box::from_raw(start.cast()) };
    // SAFETY: the value is never read. It only must not be null.
    unsafe { libc::pthread_setspecific(*EXIT_KEY, std::ptr::dangling()) };

    identity.context.lend();
    enter(identity);
    routine(argument)
}

/// Wakes threads that wait on the futex at `address`. A thread that `parking_lot` unparks always runs next.
///
/// That rule keeps runs deterministic. `parking_lot` occasionally hands a lock directly to the thread that it unparks,
/// instead of letting threads compete for it. When it does so depends on the lock's address, which differs between
/// runs. If the unparked thread always runs next, it gets the lock in either case. A thread that `parking_lot` has
/// parked is recognised by the address of its futex, which lies among that thread's thread-local variables.
fn wake(call: &Call, address: usize, count_max: usize) -> usize {
    let mut kernel = call.kernel();
    let woken = kernel.scheduler.wake(Signal::Futex(call.identity.process, address), count_max);
    let unparked = kernel.scheduler.owner_of(call.identity.process, address);
    kernel.scheduler.next = unparked;
    drop(kernel);

    if unparked.is_some() {
        call.yield_turn();
    } else {
        call.maybe_preempt();
    }
    woken
}

/// Registers the current thread as the simulated thread `identity`. The scheduler must already have chosen that thread
/// to run.
pub(crate) fn enter(identity: Identity) {
    let mut kernel = identity.lock();
    kernel.scheduler.set_locals(identity.thread, thread_locals());
    if let Some(process) = kernel.host_process(identity.host) {
        process.enter();
    }
    drop(kernel);
    identity.assume();
}

/// The addresses of this thread's copy of the program's thread-local variables.
fn thread_locals() -> Range<usize> {
    unsafe extern "C" fn note(object: *mut dl_phdr_info, _: usize, result: *mut c_void) -> c_int {
        // SAFETY: the C library describes a loaded object with so many headers, and `result` is our variable.
        unsafe {
            let dl_phdr_info { dlpi_phdr, dlpi_phnum, dlpi_tls_data, .. } = *object;
            let headers = std::slice::from_raw_parts(dlpi_phdr, dlpi_phnum.into());
            let header = headers.iter().find(|header| header.p_type == libc::PT_TLS);
            let start = dlpi_tls_data.addr();
            result
                .cast::<Range<usize>>()
                .write(start..start + header.map_or(0, |it| it.p_memsz as usize));
        }
        // The first object is the program, so the search ends.
        1
    }

    let mut locals = 0..0;
    // SAFETY: see `note`.
    unsafe { libc::dl_iterate_phdr(Some(note), (&raw mut locals).cast()) };
    locals
}

pub(super) unsafe fn futex(
    call: &Call,
    word: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Result<c_long, Errno> {
    let address = word.addr();
    let operation = operation & !libc::FUTEX_PRIVATE_FLAG;
    if operation == libc::FUTEX_WAKE {
        let woken = wake(call, address, value as usize);
        return Ok(woken.cast_signed() as c_long);
    }

    // SAFETY: both ways to wait take an aligned word, and a time or null.
    let (word, timeout) = unsafe { (AtomicU32::from_ptr(word.cast_mut()), duration_at(timeout)) };
    let deadline = match operation {
        libc::FUTEX_WAIT => call.deadline_in(timeout),
        libc::FUTEX_WAIT_BITSET => timeout.map(|at| at.saturating_sub(MONOTONIC_START)),
        _ => panic!("futex operation {operation} is not simulated"),
    };
    if word.load(Ordering::Relaxed) != value {
        return Err(libc::EAGAIN);
    }
    if call.wait(Signal::Futex(call.identity.process, address), deadline) {
        Ok(0)
    } else {
        Err(libc::ETIMEDOUT)
    }
}

replace! {
    fn pthread_create(
        pthread: *mut pthread_t,
        attributes: *const pthread_attr_t,
        routine: Routine,
        argument: *mut c_void
    ) -> c_int,
    |call, _| {
        let context = Context::new();
        let thread = call.kernel().scheduler.add_thread(call.host, call.identity.process, context);
        let identity = Identity { thread, context, ..call.identity };
        let start = Box::into_raw(Box::new(Start { identity, routine, argument }));

        // SAFETY: see the parent module. Inside a simulated system call, this name refers to the C library's own
        // function.
        let error = unsafe { pthread_create(pthread, attributes, start_in_turn, start.cast()) };
        assert_eq!(error, 0, "the machine has no room for a thread");
        context.wait_until_lent();

        let mut kernel = call.kernel();
        // SAFETY: the real function has written it.
        kernel.pthreads.insert((call.identity.process, unsafe { *pthread }), thread);
        kernel.scheduler.make_runnable(thread);
        Ok(0)
    }

    fn pthread_join(pthread: pthread_t, result: *mut *mut c_void) -> c_int,
    |call, real| {
        let thread = call.kernel().pthreads.remove(&(call.identity.process, pthread));
        if let Some(thread) = thread.filter(|&thread| call.kernel().scheduler.lives(thread)) {
            call.wait(Signal::Exit(thread), None);
        }
        Ok(real())
    }

    fn pthread_setname_np(pthread: pthread_t, name: *const c_char) -> c_int,
    |call, real| {
        // SAFETY: see the parent module.
        let (own, name) = unsafe { (libc::pthread_self(), CStr::from_ptr(name)) };
        if pthread != own {
            return Ok(real());
        }
        // Do not call the C library's function. It would rename the one real thread that executes all simulated threads
        // (see `context.rs`).
        let named = call.identity.context.set_name(name.to_bytes());
        Ok(named.map_or_else(|error| error.raw_os_error().unwrap_or(libc::EIO), |()| 0))
    }

    fn sched_yield() -> c_int,
    |call, _| {
        call.yield_turn();
        Ok(0)
    }

    fn sched_getaffinity(process: libc::pid_t, size: usize, set: *mut cpu_set_t) -> c_int,
    |_, _| {
        // SAFETY: see the parent module.
        unsafe {
            set.cast::<u8>().write_bytes(0, size);
            (0..PROCESSORS).for_each(|processor| libc::CPU_SET(processor, &mut *set));
        }
        Ok(0)
    }
}
