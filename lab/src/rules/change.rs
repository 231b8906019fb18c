//! One change of one peer's state, as the checks see it.

use std::sync::Arc;

use crate::raft::{Index, Inspection, Term};
use crate::record::{Failure, Role};

pub(super) struct Change<'a> {
    pub(super) peer: usize,
    pub(super) old: &'a Inspection,
    pub(super) new: &'a Arc<Inspection>,
    /// The peer crashed and started again between the two states.
    pub(super) is_restart: bool,
    /// The last states of all peers, `new` among them.
    pub(super) states: &'a [Arc<Inspection>],
    /// Whether the inspector has missed a state of any peer.
    pub(super) has_gaps: bool,
}

impl Change<'_> {
    pub(super) fn majority(&self) -> usize {
        self.states.len() / 2 + 1
    }

    /// Whether the peer led the same term before and after the change.
    pub(super) fn stays_leader(&self) -> bool {
        let both_lead = self.old.role == Role::Leader && self.new.role == Role::Leader;
        both_lead && self.old.term == self.new.term && !self.is_restart
    }

    /// The peers that hold an entry.
    pub(super) fn holders(&self, index: Index, term: Term) -> Vec<usize> {
        (0..self.states.len()).filter(|&peer| self.states[peer].holds(index, term)).collect()
    }

    /// Checks that the new state is well-formed. Otherwise a bug in the student's `inspect` would
    /// be reported as the violation of a Raft rule.
    pub(super) fn check_form(&self) -> Result<(), Failure> {
        let Self { peer, new, .. } = self;
        let what = if new.log.first() == Some(&0) {
            "an entry of term 0: leave a dummy entry out of `log`"
        } else if new.voted_for.is_some_and(|candidate| candidate >= self.states.len()) {
            "a vote for a peer that does not exist: no vote is `None`"
        } else if new.voted_for.is_some() && new.term == 0 {
            "a vote in term 0, which has no election: no vote is `None`"
        } else if (new.snapshot_index == 0) != (new.snapshot_term == 0) {
            "only one of `snapshot_index` and `snapshot_term`: set both, or neither"
        } else {
            return Ok(());
        };
        let message = format!("`inspect` of S{peer} shows {what}");
        Err(Failure { servers: vec![*peer], ..Failure::new(message) })
    }
}

/// `S0, S2`, or `no peer`.
pub(super) fn names(peers: &[usize]) -> String {
    let names: Vec<String> = peers.iter().map(|peer| format!("S{peer}")).collect();
    if names.is_empty() { "no peer".to_owned() } else { names.join(", ") }
}
