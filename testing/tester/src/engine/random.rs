//! Probabilities and durations drawn from the project's generator.

use std::ops::Range;
use std::time::Duration;

use oarlock_sync::random::SplitMix64;

pub const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The draws that simulations need beyond those of [`SplitMix64`]. Each uses one random number.
pub trait Draw {
    /// True `permille` times in a thousand.
    fn permille(&mut self, permille: u64) -> bool;

    /// A whole number of microseconds from `range`, or its start if the range is empty.
    fn duration(&mut self, range: Range<Duration>) -> Duration;

    /// An index into a collection of `len` items, which must not be empty.
    fn index(&mut self, len: usize) -> usize;
}

impl Draw for SplitMix64 {
    fn permille(&mut self, permille: u64) -> bool {
        self.chance(permille, 1000)
    }

    fn duration(&mut self, range: Range<Duration>) -> Duration {
        let width = range.end.saturating_sub(range.start).as_micros() as u64;
        range.start + micros(self.below(width.max(1)))
    }

    fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}
