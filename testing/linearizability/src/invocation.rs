//! The operations of one key as the search sees them: their times, and classes of equal writes.

use std::time::Duration;

use crate::history::History;
use crate::prefixes::State;

/// An operation that the search must place. Gets that never returned are left out, because they
/// neither change nor constrain the state.
#[derive(Clone, Copy)]
pub(crate) struct Invocation {
    /// The operation's index in the history.
    pub(crate) index: usize,
    pub(crate) called: Duration,
    pub(crate) returned: Option<Duration>,
}

/// The effect of an operation on the state.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// Requires the state to be `state`. `slot` is the get's position when all gets are sorted by
    /// the rank of their values.
    Get {
        state: State,
        slot: usize,
    },
    Write {
        class: usize,
    },
}

/// All writes of the same kind and with the same text.
pub(crate) struct WriteClass<'a> {
    pub(crate) is_put: bool,
    pub(crate) text: &'a [u8],
    pub(crate) count: usize,
    /// Whether such a write can be part of a value that a get returned. If not, no get can take
    /// effect between this write and the next put.
    pub(crate) visible: bool,
    /// For a class with a single append: the state in which that append must have taken effect, if
    /// a returned value allows no other.
    pub(crate) only_in: Option<State>,
}

/// A moment at which a call was made or returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Call(usize),
    Return(usize),
}

/// The positions of an operation's call and return in the order of all events, counted from 1.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) call_at: usize,
    /// [`NEVER`](Self::NEVER) if it did not return.
    pub(crate) return_at: usize,
}

impl Span {
    pub(crate) const NEVER: usize = usize::MAX;
}

impl WriteClass<'_> {
    /// Whether such a write changes nothing, in any state.
    pub(crate) fn is_no_op(&self) -> bool {
        !self.is_put && self.text.is_empty()
    }
}

/// The operations of the key with the number `key`.
pub(crate) fn calls(history: &History, key: usize) -> Vec<Invocation> {
    let call = |&index: &usize| {
        let entry = history.entry(index);
        Invocation { index, called: entry.called, returned: entry.returned }
    };
    history.entries_of(key).iter().map(call).collect()
}
