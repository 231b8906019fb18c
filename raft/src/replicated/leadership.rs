//! Notifications when this peer gains or loses leadership.

use std::fmt;
use std::sync::Arc;

use super::Replicated;
use crate::peer::Shared;
use crate::replicated::state_machine::StateMachine;
use crate::rules::Due;
use crate::types::Term;

impl<M: StateMachine> Replicated<M> {
    /// Reports when this peer gains or loses leadership, for work that only the leader should do:
    ///
    /// ```no_run
    /// # fn example<M: oarlock_raft::StateMachine>(node: &oarlock_raft::Replicated<M>) {
    /// for leads in node.leadership() {
    ///     match leads {
    ///         Some(term) => println!("leads in term {term}"),
    ///         None => println!("leads no longer"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// The iterator blocks until the next change, and ends when the peer stops. It does not keep
    /// the peer running.
    ///
    /// This peer may learn late that it has lost the leadership, so another member may already lead
    /// when `None` arrives. Leader-only work that runs outside the state machine can therefore
    /// briefly run on two peers at once.
    pub fn leadership(&self) -> Leadership {
        Leadership { shared: Arc::clone(self.raft.shared()), leads_in: None }
    }
}

/// Yields the term when a peer gains leadership, and `None` when it loses it: see
/// [`Replicated::leadership`].
pub struct Leadership {
    shared: Arc<Shared>,
    /// The item that was yielded last.
    leads_in: Option<Term>,
}

impl Iterator for Leadership {
    type Item = Option<Term>;

    fn next(&mut self) -> Option<Option<Term>> {
        let leads_in = self.leads_in;
        let changed = self.shared.take(&self.shared.leader, |rules, _| {
            let leads_now = rules.is_known_leader().then(|| rules.current_term());
            if leads_now == leads_in { Due::WhenWoken } else { Due::Now(leads_now) }
        });
        // If a leader stops, yield a last `None` before the iterator ends.
        self.leads_in = changed.ok().or(leads_in.map(|_| None))?;
        Some(self.leads_in)
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership").field("leads_in", &self.leads_in).finish_non_exhaustive()
    }
}
