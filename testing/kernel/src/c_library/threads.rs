//! The start and the end of threads, and the futexes on which all of Rust's locks wait.

use std::ffi::{c_int, c_long, c_void};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};

use libc::{cpu_set_t, pthread_attr_t, pthread_key_t, pthread_t, timespec};

use super::replace;
use super::time::duration_at;
use crate::kernel::MONOTONIC_START;
use crate::scheduler::{Gate, Signal};
use crate::tcp::Errno;
use crate::turn::{Call, Identity};

/// How many processors every host has, whatever the real machine has.
const PROCESSORS: usize = 2;

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

/// What a new thread needs.
struct Start {
    identity: Identity,
    gate: Arc<Gate>,
    routine: Routine,
    argument: *mut c_void,
}

/// Its destructor passes the turn on. The C library calls it after the destructors of Rust's thread-local
/// variables, which may still take locks.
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
    let Start { identity, gate, routine, argument } = *unsafe { Box::from_raw(start.cast()) };
    // SAFETY: the value is never read. It only must not be null.
    unsafe { libc::pthread_setspecific(*EXIT_KEY, std::ptr::dangling()) };

    gate.pass();
    identity.assume();
    routine(argument)
}

/// Keeps this thread, and those that it starts, on one real processor. Only one of them runs anyway, and
/// waking a thread on another processor takes several times as long.
pub(crate) fn stay_on_this_processor() {
    // SAFETY: a set of zeros is valid, and the size is that of the set. If a call fails, runs are only slower.
    unsafe {
        let Ok(processor) = usize::try_from(libc::sched_getcpu()) else { return };
        let mut set: cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(processor, &mut set);
        libc::sched_setaffinity(0, size_of::<cpu_set_t>(), &raw const set);
    }
}

pub(super) unsafe fn futex(
    call: &Call,
    word: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Result<c_long, Errno> {
    let signal = Signal::Futex(word as usize);
    let operation = operation & !libc::FUTEX_PRIVATE_FLAG;
    if operation == libc::FUTEX_WAKE {
        let woken = call.kernel().scheduler.wake(signal, value as usize);
        call.maybe_preempt();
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
    if call.wait(signal, deadline) { Ok(0) } else { Err(libc::ETIMEDOUT) }
}

replace! {
    fn pthread_create(
        pthread: *mut pthread_t,
        attributes: *const pthread_attr_t,
        routine: Routine,
        argument: *mut c_void
    ) -> c_int,
    |call, _| {
        let mut kernel = call.kernel();
        let thread = kernel.scheduler.add_thread(call.host);
        let gate = Arc::clone(&kernel.scheduler.thread(thread).gate);
        let identity = Identity { thread, ..call.identity };
        let start = Box::into_raw(Box::new(Start { identity, gate, routine, argument }));

        // SAFETY: see the parent module. Within a call this is the real function.
        let error = unsafe { pthread_create(pthread, attributes, start_in_turn, start.cast()) };
        assert_eq!(error, 0, "the machine has no room for a thread");
        // SAFETY: the real function has written it.
        kernel.pthreads.insert(unsafe { *pthread }, thread);
        kernel.scheduler.make_runnable(thread);
        Ok(0)
    }

    fn pthread_join(pthread: pthread_t, result: *mut *mut c_void) -> c_int,
    |call, real| {
        let thread = call.kernel().pthreads.remove(&pthread);
        if let Some(thread) = thread.filter(|&thread| call.kernel().scheduler.lives(thread)) {
            call.wait(Signal::Exit(thread), None);
        }
        Ok(real())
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
