//! The locks, condition variables, threads and clock that all crates of Oarlock use.
//!
//! In a normal build these are re-exports from `parking_lot` and the standard library. The test feature `interleavings`
//! replaces them with equivalents that run under a test scheduler, which decides which thread runs next. Tests can then
//! explore the thread interleavings of the production code (see `model`).
//!
//! Items hidden from this documentation are for Oarlock's other crates, and are not a public API.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

#[cfg(feature = "interleavings")]
mod clock;
#[cfg(feature = "text")]
#[doc(hidden)]
pub mod display;
#[doc(hidden)]
pub mod large_work;
#[doc(hidden)]
pub mod log_scope;
#[cfg(feature = "interleavings")]
pub mod model;
#[cfg(feature = "interleavings")]
mod primitives;
#[doc(hidden)]
pub mod random;
#[cfg(feature = "interleavings")]
mod scheduler;
#[doc(hidden)]
pub mod simulated_process;
#[doc(hidden)]
pub mod stages;
#[cfg(feature = "text")]
#[doc(hidden)]
pub mod text_file;
#[doc(hidden)]
pub mod threads;

#[cfg(feature = "interleavings")]
pub use clock::now;
#[cfg(feature = "interleavings")]
#[doc(hidden)]
pub use model::planted;
#[cfg(feature = "interleavings")]
pub use primitives::{Condvar, Mutex, MutexGuard, WaitTimeoutResult};
#[cfg(feature = "interleavings")]
pub use shuttle::thread;

#[cfg(not(feature = "interleavings"))]
pub use parking_lot::{Condvar, Mutex, MutexGuard, WaitTimeoutResult};
#[cfg(not(feature = "interleavings"))]
pub use std::thread;

/// The current time, on the clock that deadlines of waits refer to.
#[cfg(not(feature = "interleavings"))]
#[inline]
pub fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// The moment `timeout` from now. The time-out is capped at thirty years, so that
/// [`Duration::MAX`](std::time::Duration::MAX) does not overflow.
#[doc(hidden)]
pub fn deadline_in(timeout: std::time::Duration) -> std::time::Instant {
    const LONG: std::time::Duration = std::time::Duration::from_hours(30 * 365 * 24);
    now() + timeout.min(LONG)
}

/// Whether a test has activated the deliberate bug (mutant) with this description. Such tests show that they would
/// detect the bug. They need the feature `interleavings`, so in this build the result is always false.
#[cfg(not(feature = "interleavings"))]
#[inline]
#[doc(hidden)]
pub const fn planted(_mistake: &str) -> bool {
    false
}
