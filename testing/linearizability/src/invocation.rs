//! The operations of one key as the search sees them: calls, the classes of writes, and their times.

use std::time::Duration;

use crate::history::History;
use crate::prefixes::State;

/// A call that is to be placed. Of one that never returned, a get is none, as it changes nothing.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    /// Its number in the history.
    pub(crate) index: usize,
    pub(crate) called: Duration,
    pub(crate) returned: Option<Duration>,
}

/// What a call does to the state.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// Leaves it as it is, and must find it like this. `slot` is its place among all gets, by rank.
    Get {
        state: State,
        slot: usize,
    },
    Write {
        class: usize,
    },
}

/// The writes that do the same.
pub(crate) struct Class<'a> {
    pub(crate) is_put: bool,
    pub(crate) text: &'a [u8],
    pub(crate) count: usize,
    /// Whether a found value can be read with this write in it. If not, no get finds anything
    /// between this write and the next put.
    pub(crate) visible: bool,
    /// The one state in which the one append of this class must have happened, if a found value
    /// cannot be read otherwise.
    pub(crate) only_in: Option<State>,
}

/// A moment at which a call was made or returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Call(usize),
    Return(usize),
}

/// The moments of a call, as places in the order of all events, from 1 on.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) call_at: usize,
    /// [`NEVER`](Self::NEVER) if it did not return.
    pub(crate) return_at: usize,
}

impl Span {
    pub(crate) const NEVER: usize = usize::MAX;
}

impl Class<'_> {
    /// Whether such a write changes nothing, in any state.
    pub(crate) fn is_void(&self) -> bool {
        !self.is_put && self.text.is_empty()
    }
}

/// The operations of a key, as calls to be placed.
pub(crate) fn calls(history: &History, key: usize) -> Vec<Call> {
    let call = |&index: &usize| {
        let entry = history.entry(index);
        Call { index, called: entry.called, returned: entry.returned }
    };
    history.entries_of(key).iter().map(call).collect()
}
