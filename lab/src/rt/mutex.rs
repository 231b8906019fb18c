//! The mutex and the condition variable.

use std::collections::VecDeque;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::time::Duration;

use super::current::Current;
use super::monitor::Monitor;
use super::task::{Holder, Line, Wait, short};
use super::time::{Instant, now};
use super::world::IS_INSPECTING;
use crate::raw_mutex::RawMutex;

/// A thread that waits this long for a lock fails the test. No single RPC takes that long.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);

/// A lock around a value. It is never poisoned, because a panic ends the test.
pub struct Mutex<T> {
    holder: Monitor<Option<Holder>>,
    /// Only the thread recorded in `holder` locks this, so locking it never blocks.
    value: RawMutex<T>,
}

/// The held lock of a [`Mutex`]. Dropping it releases the lock.
#[must_use = "the lock is released at once if its guard is not kept"]
pub struct MutexGuard<'a, T> {
    // Dropped first, before the next holder is woken.
    value: std::sync::MutexGuard<'a, T>,
    release: Release<'a, T>,
}

struct Release<'a, T> {
    mutex: &'a Mutex<T>,
    current: Current,
}

impl<T> Mutex<T> {
    /// A lock that no thread holds.
    pub fn new(value: T) -> Self {
        Self { holder: Monitor::new(None), value: RawMutex::new(value) }
    }

    /// Waits for the lock, and takes it.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let at = Location::caller();
        let current = self.holder.step(at);
        current.preempt();

        let take = |holder: &mut Option<Holder>| {
            if holder.is_some() {
                return Err(Wait { what: "waits for a lock", at, holder: *holder });
            }
            *holder = Some(Holder { task: current.task.id, at });
            Ok(())
        };
        if let Err(Wait { holder: Some(holder), .. }) = self.holder.peek(take) {
            if holder.task == current.task.id && !IS_INSPECTING.get() {
                fail_as_deadlocked(&current, at, holder, "which it holds itself");
            }
            let deadline = || Some(current.time() + LOCK_WAIT_MAX);
            while self.holder.wait_as(&current, deadline(), take).is_none() {
                let holder = self.holder.peek(|holder| *holder).unwrap_or(holder);
                let why = format!("and has not got it in {LOCK_WAIT_MAX:?}");
                fail_as_deadlocked(&current, at, holder, &why);
            }
        }
        current.task.state.lock().locks_held += 1;
        MutexGuard { value: self.value.lock(), release: Release { mutex: self, current } }
    }
}

fn fail_as_deadlocked(current: &Current, at: Line, holder: Holder, why: &str) {
    let task = &current.task;
    let at = short(at);
    let taken_at = short(holder.at);
    current.fail(format!("a deadlock: at {at} {task} wants the lock taken at {taken_at}, {why}"));
    current.unwind_if_stopped();
}

impl<T: Default> Default for Mutex<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mutex")
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: fmt::Debug> fmt::Debug for MutexGuard<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl<T> Drop for Release<'_, T> {
    fn drop(&mut self) {
        self.current.task.state.lock().locks_held -= 1;
        self.mutex.holder.change(|holder| *holder = None);
    }
}

/// A condition variable. Another thread may take the lock first when a wait ends, so always wait in
/// a loop: `while !state.is_ready { state = changed.wait(state); }`.
pub struct Condvar {
    /// The ids of the threads that wait and have not been notified, oldest first.
    waiting: Monitor<VecDeque<u64>>,
}

impl Condvar {
    /// A condition variable that no thread waits for.
    pub fn new() -> Self {
        Self { waiting: Monitor::new(VecDeque::new()) }
    }

    /// Releases the lock, waits for a notification, and takes the lock again.
    #[track_caller]
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        self.wait_for(guard, None)
    }

    /// Like [`wait`](Self::wait), but also returns at `deadline`.
    #[track_caller]
    pub fn wait_until<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        deadline: Instant,
    ) -> MutexGuard<'a, T> {
        self.wait_for(guard, Some(deadline.since_start()))
    }

    /// Like [`wait`](Self::wait), but also returns after `timeout`.
    #[track_caller]
    pub fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> MutexGuard<'a, T> {
        self.wait_until(guard, now() + timeout)
    }

    #[track_caller]
    fn wait_for<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        deadline: Option<Duration>,
    ) -> MutexGuard<'a, T> {
        let mutex = guard.release.mutex;
        let me = guard.release.current.task.id;
        self.waiting.peek(|waiting| waiting.push_back(me));
        drop(guard);

        Current::get().end_round();
        let wait = Wait::new("waits for a condition variable");
        let is_notified = |waiting: &mut VecDeque<u64>| (!waiting.contains(&me)).then_some(());
        if self.waiting.wait_until(wait, deadline, is_notified).is_none() {
            self.waiting.peek(|waiting| waiting.retain(|&id| id != me));
        }
        mutex.lock()
    }

    /// Ends the wait of the thread that has waited longest.
    pub fn notify_one(&self) {
        self.waiting.change(VecDeque::pop_front);
    }

    /// Ends the waits of all threads.
    pub fn notify_all(&self) {
        self.waiting.change(VecDeque::clear);
    }
}

impl Default for Condvar {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Condvar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Condvar")
    }
}
