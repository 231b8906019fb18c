//! Waits for a condition in another process by polling it until a timeout.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;

/// A time limit far longer than any step of a test takes, on any machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The timeout and the interval of a polling loop. The condition is always checked at least once.
#[derive(Clone, Copy, Debug)]
pub struct Polling {
    limit: Duration,
    interval: Duration,
}

impl Polling {
    /// Polls every 20 ms, for at most `limit`.
    pub const fn within(limit: Duration) -> Self {
        Self { limit, interval: Duration::from_millis(20) }
    }

    /// Sets the pause between two attempts.
    #[must_use]
    pub const fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Returns the first value that `look` finds, or `None` at the time limit.
    pub fn find<T>(self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + self.limit;
        loop {
            let found = look();
            if found.is_some() || Instant::now() >= deadline {
                return found;
            }
            thread::sleep(self.interval);
        }
    }

    /// Repeats `attempt` until it succeeds. At the time limit it returns the last error.
    pub fn retry<T>(self, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut last_error = None;
        let found = self.find(|| attempt().map_err(|error| last_error = Some(error)).ok());
        let outcome = found.ok_or_else(|| last_error.expect("an attempt has failed"));
        outcome.with_context(|| format!("not within {:?}", self.limit))
    }
}

/// Polls `look`, and returns the first value that it finds. After [`PATIENCE`], panics with a
/// message that includes `what`.
#[track_caller]
pub fn wait_for<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    let Some(found) = Polling::within(PATIENCE).find(look) else {
        panic!("{what}: not within {PATIENCE:?}");
    };
    found
}
