//! A mutex and a condition variable with the interface of `parking_lot`, for tests that explore
//! thread interleavings (see `model`).
//!
//! A timed wait ends by a notification, or when the simulated clock passes its deadline. As in
//! `parking_lot`, there are no spurious wake-ups, so a lost wake-up is never hidden by accident.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, TryLockError};
use std::time::{Duration, Instant};

use crate::clock::{self, Waiter};

/// Like `parking_lot::Mutex`.
#[derive(Default)]
pub struct Mutex<T>(shuttle::sync::Mutex<T>);

/// Like `parking_lot::MutexGuard`.
pub struct MutexGuard<'a, T>(Option<shuttle::sync::MutexGuard<'a, T>>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    #[track_caller]
    pub const fn new(value: T) -> Self {
        Self(shuttle::sync::Mutex::new(value))
    }

    /// Locks the mutex.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard(Some(self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Locks the mutex, unless another thread holds it.
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.0.try_lock() {
            Ok(guard) => Some(MutexGuard(Some(guard))),
            Err(TryLockError::Poisoned(poisoned)) => Some(MutexGuard(Some(poisoned.into_inner()))),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

const HELD: &str = "a guard is without its lock only inside a wait";

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect(HELD)
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect(HELD)
    }
}

/// Like `parking_lot::Condvar`.
#[derive(Default)]
pub struct Condvar {
    /// The waiting threads. A standard mutex is enough, because it is never held across a switch of
    /// threads.
    waiters: std::sync::Mutex<Vec<Arc<Waiter>>>,
}

/// Like `parking_lot::WaitTimeoutResult`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    /// Whether the deadline came before any notification.
    pub fn timed_out(self) -> bool {
        self.0
    }
}

impl Condvar {
    /// A condition variable without waiters.
    pub const fn new() -> Self {
        Self { waiters: std::sync::Mutex::new(Vec::new()) }
    }

    /// Wakes all threads that wait.
    pub fn notify_all(&self) {
        // Let the scheduler switch threads here, because the outcome depends on which threads have
        // started to wait before the notification.
        shuttle::thread::sleep(Duration::ZERO);
        // Copy the list of waiters instead of draining it. A thread may be on the list but not
        // asleep yet, because it still holds the mutex. It may miss this notification, but must
        // stay on the list to get the next one.
        let waiting = self.waiters().clone();
        for waiter in waiting {
            waiter.notified.store(true, Ordering::Relaxed);
            waiter.wake.notify_all();
        }
    }

    /// Releases the lock, sleeps until notified, and reacquires the lock.
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        self.sleep(guard, None);
    }

    /// [`wait`](Self::wait), at the latest until `deadline`.
    pub fn wait_until<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        deadline: Instant,
    ) -> WaitTimeoutResult {
        if deadline <= clock::now() {
            return WaitTimeoutResult(true);
        }
        WaitTimeoutResult(!self.sleep(guard, Some(deadline)))
    }

    /// Waits, and returns whether a notification ended the wait rather than the deadline.
    fn sleep<T>(&self, guard: &mut MutexGuard<'_, T>, deadline: Option<Instant>) -> bool {
        // Let the scheduler switch threads after the caller has checked its condition and before it
        // waits. A notification that is sent without holding the mutex can then be missed, as with
        // real threads.
        shuttle::thread::sleep(Duration::ZERO);
        let waiter = Arc::new(Waiter::default());
        self.waiters().push(Arc::clone(&waiter));
        if let Some(deadline) = deadline {
            clock::sleeps(deadline, &waiter);
        }

        let held = guard.0.take().expect(HELD);
        guard.0 = Some(waiter.wake.wait(held).unwrap_or_else(PoisonError::into_inner));
        self.waiters().retain(|other| !Arc::ptr_eq(other, &waiter));
        if deadline.is_some() {
            clock::woke(&waiter);
        }
        waiter.notified.load(Ordering::Relaxed)
    }

    fn waiters(&self) -> std::sync::MutexGuard<'_, Vec<Arc<Waiter>>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
