//! The random number generator for everything that must be reproducible from a seed.

/// The `SplitMix64` generator (Steele, Lea and Flood, 2014): a counter and a mixing function.
///
/// A seed gives the same sequence in every build and on every machine. It is not fit for secrets.
///
/// ```
/// use oarlock_sync::random::SplitMix64;
///
/// let mut first = SplitMix64::new(7);
/// let mut second = SplitMix64::new(7);
/// assert_eq!(first.below(100), second.below(100));
/// ```
#[derive(Clone, Debug)]
pub struct SplitMix64 {
    counter: u64,
}

impl SplitMix64 {
    /// What each draw adds to the counter: 2^64 divided by the golden ratio.
    pub const INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

    /// The sequence that belongs to `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { counter: seed }
    }

    /// The next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.counter = self.counter.wrapping_add(Self::INCREMENT);
        mix(self.counter)
    }

    /// A number in `0..limit`. The limit must be at least 1; the bias is below `limit / 2^64`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.next_u64() % limit
    }

    /// True `favourable` times in `of`, on average.
    pub fn chance(&mut self, favourable: u64, of: u64) -> bool {
        self.below(of) < favourable
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

/// The generator's mixing function: every bit of the result depends on every bit of `number`.
pub const fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_the_published_one() {
        let mut random = SplitMix64::new(1_234_567);
        assert_eq!(random.next_u64(), 6_457_827_717_110_365_317);
        assert_eq!(random.next_u64(), 3_203_168_211_198_807_973);
    }

    #[test]
    fn below_reaches_each_number_about_equally_often() {
        let mut random = SplitMix64::new(1);
        let mut seen = [0_u32; 7];
        for _ in 0..7000 {
            seen[random.below(7) as usize] += 1;
        }
        assert!(seen.iter().all(|count| (850..1150).contains(count)), "{seen:?}");
    }
}
