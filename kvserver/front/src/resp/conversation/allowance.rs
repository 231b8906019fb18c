//! Counts the writes that a connection may make without waiting for eviction.

use std::time::{Duration, Instant};

/// What a connection may write in each period while eviction is behind.
const ALLOWANCE_BYTES: usize = 16 << 10;
const ALLOWANCE_PERIOD: Duration = Duration::from_secs(1);

/// A write counts at least this much, since eviction takes its time for each key.
const WRITE_BYTES_MIN: usize = 256;

/// What a connection may still write in its present period.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    period_end: Option<Instant>,
    left_bytes: usize,
    /// The bytes of the next command, which may be checked several times before it is accepted.
    reserved_bytes: usize,
}

impl Allowance {
    /// Reserves `bytes` for the next command, or returns when to ask again. A command that exceeds the allowance of
    /// one period saves up those of the periods in which it asks.
    pub(super) fn reserve(&mut self, bytes: usize, now: Instant) -> Result<(), Instant> {
        let bytes = bytes.max(WRITE_BYTES_MIN);
        self.period_end.take_if(|end| *end <= now);
        let end = *self.period_end.get_or_insert_with(|| {
            self.left_bytes = self.left_bytes.min(bytes) + ALLOWANCE_BYTES;
            now + ALLOWANCE_PERIOD
        });

        self.reserved_bytes = 0;
        if bytes > self.left_bytes {
            return Err(end);
        }
        self.reserved_bytes = bytes;
        Ok(())
    }

    /// Spends what was reserved for the command that is now accepted.
    pub(super) fn spend(&mut self) {
        self.left_bytes -= std::mem::take(&mut self.reserved_bytes);
    }
}
