//! Simulated time for interleaving tests. It stands still while any thread can run, and then jumps to the next
//! deadline.
//!
//! In some test runs, the scheduler also lets the time jump while other threads can still run. That simulates threads
//! which are slow to be scheduled.
//!
//! A dedicated thread, the *clock*, advances the time. `scheduler.rs` normally runs that thread only when no other can
//! run. The clock parks while no thread waits for a deadline. So if a thread is never woken, all threads are blocked
//! and the test fails with a deadlock.

use std::cell::{Cell, RefCell};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use shuttle::sync::Condvar;
use shuttle::thread::{self, JoinHandle, Thread};

/// One waiting thread. It has its own condition variable, so that the clock can wake it alone.
#[derive(Default)]
pub(crate) struct Waiter {
    pub(crate) wake: Condvar,
    /// Whether a notification ended the wait, and not the deadline.
    pub(crate) notified: AtomicBool,
}

/// The simulated time of one *execution*: one run of a test with one particular interleaving of its threads. The test
/// scheduler runs all those threads on one OS thread, so they share this value through a thread-local variable.
#[derive(Default)]
struct Time {
    elapsed: Cell<Duration>,
    waiters: RefCell<Vec<(Instant, Arc<Waiter>)>>,
    is_over: Cell<bool>,
    clock: RefCell<Option<Thread>>,
}

thread_local! {
    static TIME: Time = Time::default();
}

/// When every execution begins.
fn origin() -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    *ORIGIN.get_or_init(Instant::now)
}

/// The present, in simulated time.
pub fn now() -> Instant {
    origin() + elapsed()
}

/// How much simulated time has passed in this execution.
pub(crate) fn elapsed() -> Duration {
    TIME.with(|time| time.elapsed.get())
}

/// Begins an execution.
pub(crate) fn start() -> JoinHandle<()> {
    TIME.with(|time| {
        time.elapsed.set(Duration::ZERO);
        // Any remaining waiters belong to an earlier execution that failed. Leak them, because their condition
        // variables must not be dropped outside that execution.
        time.waiters.take().into_iter().for_each(std::mem::forget);
        time.is_over.set(false);
    });
    let clock = thread::Builder::new().name("clock".to_owned()).spawn(run);
    let clock = clock.expect("threads of an execution cost nothing");
    TIME.with(|time| time.clock.replace(Some(clock.thread().clone())));
    clock
}

/// Ends an execution.
pub(crate) fn end(clock: JoinHandle<()>) {
    TIME.with(|time| time.is_over.set(true));
    clock.thread().unpark();
    clock.join().expect("the clock does not panic");
}

/// A deadline at least this far away is treated as infinite, so only a notification ends the wait.
const NEVER: Duration = Duration::from_secs(3600);

/// Registers a thread that is about to wait until `deadline`.
pub(crate) fn sleeps(deadline: Instant, waiter: &Arc<Waiter>) {
    if deadline - now() >= NEVER {
        return;
    }
    let clock = TIME.with(|time| {
        time.waiters.borrow_mut().push((deadline, Arc::clone(waiter)));
        time.clock.borrow().clone()
    });
    clock.expect("timed waits happen in an exploration").unpark();
}

/// Deregisters a thread that has woken.
pub(crate) fn woke(waiter: &Arc<Waiter>) {
    TIME.with(|time| {
        time.waiters.borrow_mut().retain(|(_, other)| !Arc::ptr_eq(other, waiter));
    });
}

fn run() {
    crate::scheduler::this_is_the_clock();
    // Yield, so that the scheduler can hold the clock back from now on.
    thread::yield_now();
    while !TIME.with(|time| time.is_over.get()) {
        match next_deadline() {
            Some(deadline) => {
                advance_to(deadline);
                thread::yield_now();
            }
            None => thread::park(),
        }
    }
}

fn next_deadline() -> Option<Instant> {
    TIME.with(|time| time.waiters.borrow().iter().map(|(deadline, _)| *deadline).min())
}

/// The limit on the simulated time of one execution. No test needs this much, so reaching it means that a thread is
/// stuck.
const OVER_BY: Duration = Duration::from_secs(120);

/// Advances the time to `deadline`, and wakes the threads whose deadlines have passed. A thread that has registered its
/// deadline but is not waiting yet misses this wake-up. It stays registered, so the next call wakes it.
fn advance_to(deadline: Instant) {
    let is_stuck = deadline - origin() > OVER_BY;
    assert!(!is_stuck, "a thread waits for ever, while others wait for one deadline after another");
    let due = TIME.with(|time| {
        time.elapsed.set(time.elapsed.get().max(deadline - origin()));
        let waiters = time.waiters.borrow();
        let due = waiters.iter().filter(|(until, _)| *until <= now());
        due.map(|(_, waiter)| Arc::clone(waiter)).collect::<Vec<_>>()
    });
    for waiter in due {
        waiter.wake.notify_all();
    }
}
