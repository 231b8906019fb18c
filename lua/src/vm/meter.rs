//! Counts the steps of a run, and remembers which limit the run has exceeded.

use std::cell::Cell;
use std::fmt;

/// The most steps of one run. A step is one simple instruction, or other work of about 20 ns.
pub const STEPS_MAX: u64 = 30_000_000;

/// The most memory of one run, in bytes.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The longest script, in bytes.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;

/// So many bytes are copied or compared in one step.
pub(crate) const COPIED_PER_STEP: usize = 64;

/// So many bytes are looked at one by one in one step.
pub(crate) const SCANNED_PER_STEP: usize = 4;

/// The limit that ended a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exceeded {
    /// The steps that it was given.
    Steps,
    /// [`MEMORY_BYTES_MAX`].
    Memory,
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Steps => write!(f, "the script exceeded its limit of steps"),
            Self::Memory => write!(f, "the script exceeded {MEMORY_BYTES_MAX} bytes of memory"),
        }
    }
}

impl std::error::Error for Exceeded {}

#[derive(Default)]
pub(crate) struct Meter {
    left: Cell<u64>,
    /// Once set, it stays set until the next run.
    exceeded: Cell<Option<Exceeded>>,
}

impl Meter {
    pub(super) fn reset(&self, steps: u64) {
        self.left.set(steps);
        self.exceeded.set(None);
    }

    pub(crate) fn left(&self) -> u64 {
        self.left.get()
    }

    /// Fails if the run has exceeded a limit, now or earlier.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Exceeded> {
        let left = self.left.get().checked_sub(steps as u64);
        self.left.set(left.unwrap_or(0));
        self.require(left.is_some(), Exceeded::Steps)
    }

    /// Ends the run if `bytes` alone are more than its memory.
    #[inline]
    pub(crate) fn fit(&self, bytes: usize) -> Result<(), Exceeded> {
        self.require(bytes <= MEMORY_BYTES_MAX, Exceeded::Memory)
    }

    #[inline]
    fn require(&self, is_within: bool, limit: Exceeded) -> Result<(), Exceeded> {
        if !is_within && self.exceeded.get().is_none() {
            self.exceeded.set(Some(limit));
        }
        self.exceeded.get().map_or(Ok(()), Err)
    }
}

/// What it costs to compile `source`, at most. Lua's compiler walks a list of jumps each time it adds a jump to that list, and
/// compares each name with all local variables.
pub(crate) fn compile_steps(source: &[u8]) -> usize {
    let (mut names, mut jumps, mut locals) = (0, 0, memchr::memchr_iter(b',', source).count());
    for word in source.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_') {
        match word {
            b"" => {}
            b"or" | b"and" | b"else" | b"elseif" | b"break" => jumps += 1,
            b"local" | b"function" | b"for" => locals += 2,
            _ => names += 1,
        }
    }
    2 * source.len() + jumps * jumps / 8 + names * locals / 32
}
