//! Locks, condition variables, threads and the clock of timed waits, as all crates of Oarlock use them.
//!
//! In every product these are the types of `parking_lot` and the standard library, re-exported. With the
//! feature `interleavings`, for tests, they are look-alikes under a scheduler that decides which thread runs
//! next, so that tests explore how the threads of the shipped code may interleave: see `model`.

#[cfg(feature = "interleavings")]
mod clock;
#[cfg(feature = "interleavings")]
pub mod model;
#[cfg(feature = "interleavings")]
mod primitives;
pub mod random;
#[cfg(feature = "interleavings")]
mod scheduler;
pub mod stages;

#[cfg(feature = "interleavings")]
pub use clock::now;
#[cfg(feature = "interleavings")]
pub use model::planted;
#[cfg(feature = "interleavings")]
pub use primitives::{Condvar, Mutex, MutexGuard, WaitTimeoutResult};
#[cfg(feature = "interleavings")]
pub use shuttle::thread;

#[cfg(not(feature = "interleavings"))]
pub use parking_lot::{Condvar, Mutex, MutexGuard, WaitTimeoutResult};
#[cfg(not(feature = "interleavings"))]
pub use std::thread;

/// The present, by the clock that measures the deadlines of waits.
#[cfg(not(feature = "interleavings"))]
#[inline]
pub fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// The moment that is `timeout` from now. Thirty years stand for a time-out that the clock cannot count to, such as
/// [`Duration::MAX`](std::time::Duration::MAX).
pub fn deadline_in(timeout: std::time::Duration) -> std::time::Instant {
    const LONG: std::time::Duration = std::time::Duration::from_secs(30 * 365 * 86_400);
    now() + timeout.min(LONG)
}

/// Whether the code is to make the mistake of this description: only in tests that show that it is found.
#[cfg(not(feature = "interleavings"))]
#[inline]
pub const fn planted(_mistake: &str) -> bool {
    false
}
