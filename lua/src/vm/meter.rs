//! Counts the steps of a run, and remembers which limit the run has exceeded.

use std::cell::Cell;
use std::fmt;

/// The most steps that one run may take. A step is one simple instruction, or other work of about
/// 20 ns.
pub const STEPS_MAX: u64 = 30_000_000;

/// The most memory that one run may use, in bytes.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The longest script, in bytes.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;

/// One step pays for this many bytes of `memcpy` or `memcmp`.
pub(crate) const BYTES_COPIED_PER_STEP: usize = 64;

/// One step pays for this many bytes of a loop that examines each byte.
pub(crate) const BYTES_SCANNED_PER_STEP: usize = 4;

/// The limit that ended a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exceeded {
    /// The script used up the steps of its [`ScriptInput`](crate::ScriptInput).
    Steps,
    /// The script needed more than [`MEMORY_BYTES_MAX`].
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

/// The budget of the current run.
#[derive(Default)]
pub(crate) struct Meter {
    steps_left: Cell<u64>,
    /// The first limit that the run exceeded. It stays set until the next run.
    exceeded: Cell<Option<Exceeded>>,
}

impl Meter {
    /// Begins a run that may take `steps`.
    pub(super) fn reset(&self, steps: u64) {
        self.steps_left.set(steps);
        self.exceeded.set(None);
    }

    pub(crate) fn steps_left(&self) -> u64 {
        self.steps_left.get()
    }

    /// Charges `steps`. Fails if the run has exceeded any limit, now or earlier.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Exceeded> {
        let left = self.steps_left.get().checked_sub(steps as u64);
        self.steps_left.set(left.unwrap_or(0));
        self.require(left.is_some(), Exceeded::Steps)
    }

    /// Ends the run if `bytes` exceeds the memory limit. Separate calls are not added up.
    #[inline]
    pub(crate) fn check_memory(&self, bytes: usize) -> Result<(), Exceeded> {
        self.require(bytes <= MEMORY_BYTES_MAX, Exceeded::Memory)
    }

    /// Records `limit` as exceeded unless the run `is_within` it. Fails with the first limit
    /// recorded.
    #[inline]
    fn require(&self, is_within: bool, limit: Exceeded) -> Result<(), Exceeded> {
        if !is_within && self.exceeded.get().is_none() {
            self.exceeded.set(Some(limit));
        }
        self.exceeded.get().map_or(Ok(()), Err)
    }
}

/// An upper estimate of the price of compiling `source`.
///
/// Lua's compiler is quadratic in two places. It walks a list of jumps each time it adds a jump to
/// that list, and it compares each name with all local variables.
pub(crate) fn compile_steps(source: &[u8]) -> usize {
    const STEPS_PER_BYTE: usize = 2;
    const JUMPS_WALKED_PER_STEP: usize = 8;
    const NAMES_COMPARED_PER_STEP: usize = 32;

    let mut names = 0;
    let mut jumps = 0;
    // Each comma may declare another local variable or parameter.
    let mut locals = memchr::memchr_iter(b',', source).count();
    for token in source.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_') {
        match token {
            b"" => {}
            b"or" | b"and" | b"else" | b"elseif" | b"break" => jumps += 1,
            b"local" | b"function" | b"for" => locals += 2,
            _ => names += 1,
        }
    }

    STEPS_PER_BYTE * source.len()
        + jumps * jumps / JUMPS_WALKED_PER_STEP
        + names * locals / NAMES_COMPARED_PER_STEP
}
