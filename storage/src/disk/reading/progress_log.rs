//! Logs the progress of slow work, at most once a second.

use std::fmt;
use std::time::{Duration, Instant};

/// The shortest time between two lines.
const INTERVAL: Duration = Duration::from_secs(1);

/// Limits the rate of progress lines.
pub(crate) struct ProgressLog {
    last: Instant,
}

impl ProgressLog {
    /// Starts the clock. The first line is logged after [`INTERVAL`].
    pub(crate) fn begin() -> Self {
        Self { last: Instant::now() }
    }

    /// Logs `what`, unless a line was logged within the last second. Returns whether it logged.
    pub(crate) fn log_if_due(&mut self, what: fmt::Arguments<'_>) -> bool {
        let is_due = self.last.elapsed() >= INTERVAL;
        if is_due {
            log::info!("{what}");
            self.last = Instant::now();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_logged_at_most_once_per_second() {
        let mut progress = ProgressLog::begin();
        assert!(!progress.log_if_due(format_args!("too early")));
        let long_ago = Instant::now().checked_sub(INTERVAL);
        progress.last = long_ago.expect("the machine has run for a second");
        assert!(progress.log_if_due(format_args!("half is done")));
        assert!(!progress.log_if_due(format_args!("and again")));
    }
}
