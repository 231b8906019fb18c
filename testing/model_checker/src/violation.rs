//! The invariants by name, and the report that one of them is violated.

use std::fmt;

/// A property that must hold in every reachable state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    // The five properties of Figure 3.
    ElectionSafety,
    LeaderAppendOnly,
    LogMatching,
    LeaderCompleteness,
    StateMachineSafety,

    // The guarantees to clients.
    CommittedIsDurable,
    NoStaleRead,
    OneCluster,

    // The facts on which the proofs of the above rely. A bug usually violates one of these several
    // steps or a whole term earlier, so they let small bounds find more.
    TermAndVoteAreDurable,
    DiskCatchesUp,
    MatchIndexIsTrue,
    ConfigurationFollowsLog,
    /// No assertion in the rules or the persister fails, and no peer stops at a contradiction.
    Assertions,
}

/// A violated invariant, and a description of the violation.
#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    pub(crate) description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invariant {:?}: {}", self.invariant, self.description)
    }
}

/// The result of a check. The violation is boxed, because the search returns this type very often.
pub(crate) type Checked<T = ()> = Result<T, Box<Violation>>;

/// Returns a violation of the invariant unless the condition holds.
macro_rules! ensure {
    ($invariant:ident, $condition:expr, $($description:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(Box::new($crate::violation::Violation {
                invariant: $crate::violation::Invariant::$invariant,
                description: format!($($description)+),
            }));
        }
    };
}

pub(crate) use ensure;
