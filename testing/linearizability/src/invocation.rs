//! The operations of one key, in the form that the search uses. Writes of the same kind and with the same text are
//! interchangeable, and form one *class*.

use std::time::Duration;

use crate::history::History;
use crate::prefixes::State;

/// An operation that the search must place in the linear order. Gets that never returned are left out, because they
/// neither change nor constrain the key's value.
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
    /// A get, which can take effect only when the key's value is `state`. `slot` is the index of this get when all gets
    /// are sorted lexicographically by the values that they returned.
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
    /// Whether a write of this class can be part of a value that some get returned. If not, the write is *invisible*,
    /// and no get can take effect between it and the next put.
    pub(crate) visible: bool,
    /// The value that the key must have had just before this append took effect. It is set only if the class consists
    /// of a single append, and the result of some get leaves no other possibility.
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
