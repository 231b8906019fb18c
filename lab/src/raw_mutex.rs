//! A lock that the scheduler does not see, for the state of the runtime and of the harness.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The standard library's mutex, without poisoning. A thread must not call a blocking function of
/// `rt` while it holds this lock. In virtual time only one thread runs at a time, so the next
/// thread that wants the lock would block without yielding, and the run would hang.
#[derive(Default)]
pub(crate) struct RawMutex<T>(Mutex<T>);

impl<T> RawMutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
