//! Decides how long a tool retries a request, and how long it waits between attempts.
//!
//! `oarlock member`, `group`, `import` and `backup` all use it.

use std::thread;
use std::time::{Duration, Instant};

const DEFAULT_PAUSE: Duration = Duration::from_millis(100);

/// A longer time from the command line could overflow an `Instant`.
const TIME_MAX: Duration = Duration::from_hours(30 * 365 * 24);

/// The time limit for a series of attempts. The limit expires when `time_max` has passed since the last attempt that
/// made progress.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    time_max: Duration,
    pause: Duration,
    progress_at: Instant,
}

impl Retry {
    /// Starts the time limit now.
    pub fn new(time_max: Duration) -> Self {
        Self { time_max: time_max.min(TIME_MAX), pause: DEFAULT_PAUSE, progress_at: Instant::now() }
    }

    /// Sets the pause between two attempts.
    #[must_use]
    pub fn with_pause(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Records progress at `now`, which restarts the time limit.
    pub fn note_progress(&mut self, now: Instant) {
        self.progress_at = now;
    }

    /// When the time limit expires, unless an attempt makes progress before then.
    pub fn end(&self) -> Instant {
        self.progress_at + self.time_max
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.end()
    }

    /// Pauses before the next attempt.
    #[expect(clippy::disallowed_methods, reason = "a tool has no event to wait for")]
    pub fn pause(&self) {
        thread::sleep(self.pause);
    }

    /// Like [`pause`](Self::pause), but returns `false` at once if the time is over.
    #[must_use]
    pub fn wait_for_next(&self) -> bool {
        let goes_on = !self.is_over(Instant::now());
        if goes_on {
            self.pause();
        }
        goes_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn progress_restarts_the_timeout() {
        let mut retry = Retry::new(2 * MINUTE);
        let began = Instant::now();
        assert!(!retry.is_over(began + MINUTE) && retry.is_over(began + 2 * MINUTE));

        retry.note_progress(began + MINUTE);
        assert!(!retry.is_over(began + 2 * MINUTE) && retry.is_over(began + 3 * MINUTE));
    }

    #[test]
    fn another_attempt_is_made_only_before_the_timeout() {
        assert!(!Retry::new(Duration::ZERO).with_pause(Duration::MAX).wait_for_next());
        assert!(Retry::new(Duration::MAX).with_pause(Duration::ZERO).wait_for_next());
    }
}
