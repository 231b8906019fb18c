//! The random numbers and strings that the tests themselves use. They derive from the test's seed.

use std::ops::RangeInclusive;

use crate::raw_mutex::RawMutex;

/// The 64 characters of URL-safe base64, which the labs draw their random strings from.
const TEXT_CHARACTERS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A generator that threads may share. The numbers that each thread gets then depend on the order
/// in which the threads draw.
pub struct Random(RawMutex<fastrand::Rng>);

impl Random {
    /// The draws that belong to `seed`.
    pub fn new(seed: u64) -> Self {
        Self(RawMutex::new(fastrand::Rng::with_seed(seed)))
    }

    /// A uniform integer of the range.
    pub fn range(&self, range: RangeInclusive<u64>) -> u64 {
        self.0.lock().u64(range)
    }

    /// A uniform index below `count`.
    pub fn below(&self, count: usize) -> usize {
        assert!(count > 0, "nothing to draw from");
        self.range(0..=count as u64 - 1) as usize
    }

    /// Returns `true` with a probability of `percent` in 100.
    pub fn percent(&self, percent: u64) -> bool {
        self.range(0..=99) < percent
    }

    /// A command's value: any number from 0 up.
    pub fn number(&self) -> i64 {
        i64::try_from(self.0.lock().u64(..) >> 1).expect("63 bits")
    }

    /// A text of `len` random characters.
    pub fn text(&self, len: usize) -> String {
        (0..len).map(|_| char::from(TEXT_CHARACTERS[self.below(TEXT_CHARACTERS.len())])).collect()
    }
}
