//! How the rules direct the threads: a thread's next work or deadline, and which threads to wake.

use std::time::Instant;

/// The answer to a thread that asks for work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due<T> {
    /// Do this work now.
    Now(T),
    /// Sleep until this moment, or until a step wakes the thread.
    At(Instant),
    /// Sleep until a step wakes the thread.
    WhenWoken,
}

impl<T> Due<T> {
    /// Caps the sleep at `look_again`. Work that is due now is unaffected.
    pub(crate) fn or_at(self, look_again: Option<Instant>) -> Self {
        match (self, look_again) {
            (Self::At(at), Some(look_again)) => Self::At(at.min(look_again)),
            (Self::WhenWoken, Some(look_again)) => Self::At(look_again),
            (due, _) => due,
        }
    }

    /// Applies `f` to the work, if there is any.
    pub(crate) fn map<U>(self, f: impl FnOnce(T) -> U) -> Due<U> {
        match self {
            Self::Now(work) => Due::Now(f(work)),
            Self::At(at) => Due::At(at),
            Self::WhenWoken => Due::WhenWoken,
        }
    }

    /// The moment to sleep until, if there is one.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::At(at) => Some(*at),
            Self::Now(_) | Self::WhenWoken => None,
        }
    }
}

impl<T> Due<Option<T>> {
    /// A wait with a timeout: ends with `found` if that is `Some`, and with `None` at `deadline`.
    pub(crate) fn by(deadline: Instant, now: Instant, found: Option<T>) -> Self {
        if found.is_some() || now >= deadline { Self::Now(found) } else { Self::At(deadline) }
    }
}

/// The threads to wake after a step. Each flag is named after its condition variable, and
/// `peer/mod.rs` has a table of those.
#[expect(clippy::struct_excessive_bools, reason = "independent flags, not a state")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wake {
    pub(crate) election: bool,
    pub(crate) entries_to_send: bool,
    pub(crate) log_writer: bool,
    pub(crate) committed: bool,
    pub(crate) applied: bool,
    pub(crate) leader: bool,
    pub(crate) members: bool,
    pub(crate) verifier: bool,
}
