//! Dialects: the versions of script behaviour. A dialect determines a script's results, its cost in
//! steps, and its limits.
//!
//! `rules.rs` has the values of the newest dialect. Each older dialect has a file with its own.

mod one;
mod rules;
mod three;
mod two;

pub(crate) use self::rules::{Memory, Numbers, Rules, RunStart};

/// A version of script behaviour.
///
/// When a node replays its Raft log, each script must behave exactly as it did originally, so it runs in its original
/// dialect. For that reason, a released dialect never changes.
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
    /// The cost in steps of compiling `source`, whether or not it compiles.
    pub fn compile_steps(self, source: &[u8]) -> u64 {
        /// The fixed cost of a compilation: restoring the heap that contains only Lua's libraries, and afterwards
        /// copying the heap with the compiled script.
        const BASE_STEPS: u64 = 2000;

        BASE_STEPS + (self.rules().costs.compile)(source) as u64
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
