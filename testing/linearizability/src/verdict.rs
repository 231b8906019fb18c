//! The result of a check.

use std::fmt;

use crate::history::Operation;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order for all operations of all keys.
    Linearizable,
    /// There is none for these keys. Others may be undecided.
    Illegal(Vec<Violation>),
    /// Time ran out with these keys undecided, and none was found to be illegal.
    Unknown(Vec<Undecided>),
}

/// A key whose operations have no order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key.
    pub key: String,
    /// How many operations it has.
    pub operations: usize,
    /// An order of operations from the beginning, by number in the history: of all that returned
    /// before [`offending`](Self::offending), and of some that were under way then.
    pub order: Vec<usize>,
    /// The number in the history of the operation that has no place: until it returns there is an
    /// order, and when it has there is none, whatever comes later. If time ran out while it was
    /// looked for, one that returned later and is no better.
    pub offending: usize,
    /// The same operation.
    pub operation: Operation,
}

/// A key that was not checked to the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecided {
    /// The key.
    pub key: String,
    /// How many operations it has.
    pub operations: usize,
    /// The most of these that were found to have an order.
    pub placed: usize,
}

impl Violation {
    /// What is wrong, without the key.
    pub(crate) fn reason(&self) -> String {
        let Self { operations, order, operation, .. } = self;
        let placed = order.len();
        format!(
            "{placed} of {operations} operations have an order; none is left when this returns: {operation}"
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
