//! Counts the writes that a connection may make without waiting for eviction.

use std::time::{Duration, Instant};

/// What a connection may write in each period while eviction is behind.
const ALLOWANCE_BYTES: usize = 16 << 10;
const ALLOWANCE_PERIOD: Duration = Duration::from_secs(1);

/// A write counts at least this much, since eviction takes its time for each key.
const WRITE_BYTES_MIN: usize = 256;

/// The end of a connection's period, and what it has written in that period.
#[derive(Debug, Default)]
pub(super) struct Allowance(Option<(Instant, usize)>);

impl Allowance {
    /// Takes `bytes`, or returns when to ask again.
    pub(super) fn take(&mut self, bytes: usize, now: Instant) -> Result<(), Instant> {
        self.0.take_if(|(end, _)| *end <= now);
        let (end, taken) = self.0.get_or_insert((now + ALLOWANCE_PERIOD, 0));
        let total = *taken + bytes.max(WRITE_BYTES_MIN);
        if total > ALLOWANCE_BYTES {
            return Err(*end);
        }
        *taken = total;
        Ok(())
    }
}
