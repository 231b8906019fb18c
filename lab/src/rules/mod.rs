//! Checks the rules of the Raft paper on each state that a peer shows, and stops at the first state
//! that breaks one. Nothing here waits or locks.
//!
//! Every message takes some virtual time, so the peers are always inspected between a change at one
//! peer and its effect at another. The exception is a peer that cannot be inspected because a
//! blocked thread holds its lock. After such a *gap*, the checks that need the whole history are
//! skipped.

mod change;
mod elections;
mod logs;
pub(crate) mod messages;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use self::change::Change;
use self::elections::Elections;
use self::logs::Logs;
use crate::raft::Inspection;
use crate::record::{Failure, Role};

/// What a peer did since it was last inspected.
#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    /// It started from its persisted state.
    pub(crate) is_restart: bool,
    /// It replied to a call.
    pub(crate) has_replied: bool,
}

/// What the peers of one cluster have shown so far.
pub(crate) struct Rules {
    /// The last state of each peer, also of one that has crashed since.
    states: Vec<Arc<Inspection>>,
    has_gaps: bool,
    elections: Elections,
    logs: Logs,
}

impl Rules {
    pub(crate) fn new(peers: usize) -> Self {
        Self {
            states: vec![Arc::default(); peers],
            has_gaps: false,
            elections: Elections::new(peers),
            logs: Logs::default(),
        }
    }

    /// Notes that a peer could not be inspected.
    pub(crate) fn note_gap(&mut self) {
        self.has_gaps = true;
    }

    /// Records that `peer` has crashed. Its state may have changed between the last inspection and
    /// the crash.
    pub(crate) fn note_crash(&mut self, peer: usize) {
        let state = &self.states[peer];
        self.logs.crashed_terms.extend((state.role == Role::Leader).then_some(state.term));
    }

    pub(crate) fn state(&self, peer: usize) -> Arc<Inspection> {
        Arc::clone(&self.states[peer])
    }

    /// Records `new` as the current state of `peer`. Fails with the first rule of the Raft paper
    /// that this state, or the change to it, violates.
    pub(crate) fn observe(
        &mut self,
        peer: usize,
        new: Inspection,
        activity: Activity,
    ) -> Result<(), Failure> {
        let is_restart = activity.is_restart;
        if is_restart || new != *self.states[peer] {
            let new = Arc::new(new);
            let old = std::mem::replace(&mut self.states[peer], Arc::clone(&new));
            let states = &self.states[..];
            let has_gaps = self.has_gaps;
            let change = Change { peer, old: &old, new: &new, is_restart, states, has_gaps };
            change.check_form()?;
            self.elections.check(&change)?;
            self.logs.check(&change)?;
        }
        if activity.has_replied {
            self.elections.note_reply(peer, &self.states[peer]);
        }
        Ok(())
    }
}
