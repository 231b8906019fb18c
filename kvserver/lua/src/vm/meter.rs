//! Counts the steps of a run, and remembers which limit the run has exceeded.
//!
//! An exceeded limit is sticky: every later charge fails too. Code that cannot return an error,
//! such as the allocator, may therefore ignore the result of a charge.

use std::cell::Cell;
use std::fmt;

/// The most steps that one run may take. A step is one simple instruction, or other work of about
/// 20 ns.
pub const STEPS_MAX: u64 = 30_000_000;

/// The most memory that the live values of one run may take, in bytes, unless its host allows more.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The longest script, in bytes.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;

/// From this length on, Lua's hash of a string skips bytes.
pub(crate) const LONG_STRING_BYTES: usize = 32;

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
    steps_max: Cell<u64>,
    steps_left: Cell<u64>,
    /// What the host has allowed beyond [`MEMORY_BYTES_MAX`].
    extra_bytes: Cell<usize>,
    /// The first limit that the run exceeded. It stays set until the next run.
    exceeded: Cell<Option<Exceeded>>,
}

impl Meter {
    /// Begins a run that may take `steps`.
    pub(super) fn reset(&self, steps: u64) {
        self.steps_max.set(steps);
        self.steps_left.set(steps);
        self.extra_bytes.set(0);
        self.exceeded.set(None);
    }

    /// Lets the run take `steps` and `memory_bytes` in all, where that is more than before.
    pub(super) fn raise(&self, steps: u64, memory_bytes: usize) {
        let further_steps = steps.saturating_sub(self.steps_max.get());
        self.steps_max.update(|it| it + further_steps);
        self.steps_left.update(|it| it + further_steps);
        self.extra_bytes.update(|it| it.max(memory_bytes.saturating_sub(MEMORY_BYTES_MAX)));
    }

    /// The most memory for live values.
    #[inline]
    pub(super) fn memory_bytes_max(&self) -> usize {
        MEMORY_BYTES_MAX + self.extra_bytes.get()
    }

    pub(crate) fn steps_left(&self) -> u64 {
        self.steps_left.get()
    }

    pub(crate) fn steps_taken(&self) -> u64 {
        self.steps_max.get() - self.steps_left.get()
    }

    /// Charges `steps`. Fails if the run has exceeded any limit, now or earlier.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Exceeded> {
        let left = self.steps_left.get().checked_sub(steps as u64);
        self.steps_left.set(left.unwrap_or(0));
        self.require(left.is_some(), Exceeded::Steps)
    }

    /// Fails, and records that the run has exceeded its memory limit, if `bytes` alone is above that limit. The amounts
    /// of separate calls are not added up.
    #[inline]
    pub(crate) fn check_memory(&self, bytes: usize) -> Result<(), Exceeded> {
        self.require(bytes <= self.memory_bytes_max(), Exceeded::Memory)
    }

    /// If `is_within` is false, records that the run has exceeded `limit`, unless an exceeded limit is already
    /// recorded. Fails with the recorded limit if there is one, even from an earlier call.
    #[inline]
    pub(super) fn require(&self, is_within: bool, limit: Exceeded) -> Result<(), Exceeded> {
        if !is_within && self.exceeded.get().is_none() {
            self.exceeded.set(Some(limit));
        }
        self.exceeded.get().map_or(Ok(()), Err)
    }
}
