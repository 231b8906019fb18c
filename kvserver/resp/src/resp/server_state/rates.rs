//! The rates that `INFO` calls instantaneous.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A rate is the mean since the newest sample that is this old.
const WINDOW: Duration = Duration::from_millis(1500);
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The recent values of one counter, the oldest first.
#[derive(Debug, Default)]
pub(in crate::resp) struct Rate(VecDeque<(Instant, u64)>);

impl Rate {
    /// Records the counter's `value`, and returns its recent growth per second.
    pub(super) fn sample(&mut self, value: u64, now: Instant) -> u64 {
        if self.0.back().is_none_or(|(at, _)| *at + SAMPLE_INTERVAL_MIN <= now) {
            self.0.push_back((now, value));
        }
        while self.0.get(1).is_some_and(|(at, _)| *at + WINDOW <= now) {
            self.0.pop_front();
        }

        let (since, earlier) = self.0[0];
        let millis = (now - since).max(SAMPLE_INTERVAL_MIN).as_millis() as u64;
        value.saturating_sub(earlier) * 1000 / millis
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_forgets_an_earlier_load_and_a_reset() {
        let start = Instant::now();
        let mut rate = Rate::default();
        let samples = [(0, 0), (1, 600), (2, 600), (3, 600), (4, 0)];
        let rates =
            samples.map(|(second, value)| rate.sample(value, start + Duration::from_secs(second)));
        assert_eq!(rates, [0, 600, 300, 0, 0]);
    }
}
