//! The result of a check.

use std::fmt;

use crate::history::Operation;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every key has a linearization.
    Linearizable,
    /// These keys have no linearization. Other keys may be undecided.
    Illegal(Vec<Violation>),
    /// Time ran out with these keys undecided, and none was found to be illegal.
    Unknown(Vec<Undecided>),
}

/// A key whose operations have no linearization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: String,
    /// How many operations it has.
    pub operations: usize,
    /// A linearization of the history's beginning, as indexes into the history. It holds all
    /// operations that returned before [`offending`](Self::offending), and some that were in
    /// progress then.
    pub order: Vec<usize>,
    /// The index of the operation to blame. The history is linearizable until this operation returns, and not
    /// afterwards. If the search for that operation ran out of time, this may be the index of a later one. The history
    /// up to the return of that later operation is still not linearizable.
    pub offending: usize,
    /// The operation at the index [`offending`](Self::offending).
    pub operation: Operation,
}

/// A key that was not checked to the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecided {
    /// The key.
    pub key: String,
    /// How many operations it has.
    pub operations: usize,
    /// The length of the longest partial linearization that was found.
    pub placed: usize,
}

impl Violation {
    /// Describes the violation, without naming the key.
    pub(crate) fn reason(&self) -> String {
        let Self { operations, order, operation, .. } = self;
        let placed = order.len();
        format!(
            "{placed} of {operations} operations can be linearized, but not once this returns: {operation}"
        )
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {:?}: {}", self.key, self.reason())
    }
}

impl fmt::Display for Undecided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({} of {})", self.key, self.placed, self.operations)
    }
}
