//! The clock, sleeping, and random numbers.

use std::ops::{Add, AddAssign, RangeBounds, Sub};
use std::time::Duration;

use super::current::Current;
use super::monitor::Monitor;
use super::task::Wait;

/// The value of an `Instant` at the start of a run. It is large, so that subtracting a duration can
/// give a moment before the start.
const ORIGIN: Duration = Duration::from_secs(1 << 32);

/// A moment of the run's clock. It works like the standard library's `Instant`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(Duration);

impl Instant {
    /// The present moment.
    pub fn now() -> Self {
        Self(ORIGIN + Current::get().time())
    }

    /// The time that has passed since this moment; zero if the moment lies ahead.
    pub fn elapsed(self) -> Duration {
        Self::now() - self
    }

    /// The time from `earlier` to this moment; zero if `earlier` is later.
    pub fn duration_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The time from the run's beginning to this moment.
    pub(crate) fn since_start(self) -> Duration {
        self.0.saturating_sub(ORIGIN)
    }
}

impl std::fmt::Debug for Instant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.since_start().fmt(f)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.duration_since(earlier)
    }
}

/// The present moment.
pub fn now() -> Instant {
    Instant::now()
}

/// Lets the calling thread sleep.
#[track_caller]
pub fn sleep(duration: Duration) {
    let deadline = (now() + duration).since_start();
    Current::get().end_round();
    Monitor::new(()).wait_until(Wait::new("sleeps"), Some(deadline), |()| None::<()>);
}

/// A random number of `range`, from the run's seed: `random(300..600)`, or `random(..)` for an id.
#[track_caller]
pub fn random(range: impl RangeBounds<u64>) -> u64 {
    // Draw only a seed while the lock is held, and draw from `range` afterwards. An empty `range`
    // causes a panic, which must not happen under the lock.
    let seed = match Current::get().world {
        Some(world) => world.state.lock().scheduler.random.u64(..),
        None => fastrand::u64(..),
    };
    fastrand::Rng::with_seed(seed).u64(range)
}
