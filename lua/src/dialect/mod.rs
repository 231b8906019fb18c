//! Dialects: which release's results, prices and limits a script gets.
//!
//! `rules.rs` has the present values, and each released dialect has a file with its own.

mod one;
mod rules;
mod three;
mod two;

pub(crate) use self::rules::{Memory, Numbers, Rules, Start};

/// Which behaviour a script gets. A log that is replayed must run each script in the dialect in
/// which it first ran, so a dialect never changes once it is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Dialect {
    /// The scripts of version 0.1.0.
    One,
    /// The scripts of version 0.2.0, which follow Redis 7.2.
    Two,
    /// The scripts of version 0.3.0, in which no result comes from the C library.
    Three,
    /// The scripts of version 0.4.0, which also have Valkey's names.
    Four,
}

impl Dialect {
    /// The price in steps of compiling `source`, whether compiling succeeds or not.
    pub fn compile_steps(self, source: &[u8]) -> u64 {
        /// The price of restoring the libraries and of saving the image.
        const BASE_STEPS: u64 = 2000;

        BASE_STEPS + (self.rules().prices.compile)(source) as u64
    }

    pub(crate) fn rules(self) -> &'static Rules {
        match self {
            Self::One => &one::RULES,
            Self::Two => &two::RULES,
            Self::Three => &three::RULES,
            Self::Four => &rules::RULES,
        }
    }
}
