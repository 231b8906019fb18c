//! The bugs that the simulation finds and that are not fixed yet.
//!
//! A run that fails only because of such a bug is an expected failure: it is reported, but does not fail a campaign or
//! a test. An entry in the list also hides any other bug that violates the same invariant with the same features. So
//! make each entry as specific as possible.

use super::features::{Feature, Features};
use crate::engine::invariant::Invariant;

/// A bug in the product that is not fixed yet.
#[derive(Debug, PartialEq, Eq)]
pub struct KnownBug {
    /// What goes wrong.
    pub summary: &'static str,
    /// The invariants that it breaks.
    pub invariants: &'static [Invariant],
    /// Text that appears in each of its violation messages, such as the name of a host.
    pub words: &'static str,
    /// A run can hit the bug if it has at least one feature from each of these lists.
    pub needs: &'static [&'static [Feature]],
    /// The seed and the features of a small run that hits the bug. Once the bug is fixed, they
    /// become its regression test.
    pub example: (u64, &'static str),
}

impl KnownBug {
    /// All known bugs.
    pub const ALL: &[Self] = &[];

    /// The known bug that explains the violation with this `message`, in a run with `features`.
    pub(crate) fn explaining(message: &str, features: Features) -> Option<&'static Self> {
        let number = Invariant::number_in(message)?;
        Self::ALL.iter().find(|bug| {
            bug.invariants.iter().any(|invariant| invariant.number() == number)
                && message.contains(bug.words)
                && bug.needs.iter().all(|choices| features.has_any(choices))
        })
    }
}
