//! Notifications when this peer gains or loses leadership.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use super::Replicated;
use crate::error::{ReadError, Stopped};
use crate::peer::Shared;
use crate::replicated::state_machine::StateMachine;
use crate::rules::Due;
use crate::types::Term;

/// Why [`Replicated::wait_until_established`] has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EstablishError {
    /// This peer does not lead in the given term. It may lead in another one.
    #[error("this peer does not lead in term {term}; its current term is {current_term}")]
    NotLeaderInTerm {
        /// The term that the caller has passed.
        term: Term,
        /// This peer's current term.
        current_term: Term,
    },
    /// The deadline has passed. This peer may still lead, and the call can be repeated.
    #[error("the leader has not caught up with its predecessors' commands in time")]
    TimedOut,
    /// The peer stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl<M: StateMachine> Replicated<M> {
    /// Reports when this peer gains or loses leadership, for work that only the leader should do:
    ///
    /// ```no_run
    /// # fn example<M: oarlock_raft::StateMachine>(node: &oarlock_raft::Replicated<M>) {
    /// # let deadline = std::time::Instant::now;
    /// for leads in node.leadership() {
    ///     match leads {
    ///         Some(term) => match node.wait_until_established(term, deadline()) {
    ///             Ok(()) => println!("leads in term {term}, with a current state"),
    ///             Err(error) => println!("cannot begin the leader's work: {error}"),
    ///         },
    ///         None => println!("leads no longer"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// A new leader may not have applied all of its predecessors' commands yet, so call
    /// [`wait_until_established`](Self::wait_until_established) before you act on its state.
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

    /// Waits until this peer, as the leader of `term`, has applied every command that an earlier
    /// leader committed. `term` comes from [`leadership`](Self::leadership).
    ///
    /// Fails if this peer does not lead in `term`, or loses the leadership during the wait.
    pub fn wait_until_established(
        &self,
        term: Term,
        deadline: Instant,
    ) -> Result<(), EstablishError> {
        let not_leader = || EstablishError::NotLeaderInTerm { term, current_term: self.leader().0 };
        // A linearizable read waits for the first entry of the leader's term, which follows all
        // entries of its predecessors.
        let check_term = || match self.raft.stopped() {
            Some(stopped) => Err(EstablishError::Stopped(stopped)),
            None if self.raft.get_state() == (term, true) => Ok(()),
            None => Err(not_leader()),
        };
        check_term()?;
        self.read_until(|_| (), deadline).map_err(|error| match error {
            ReadError::NotLeader { .. } => not_leader(),
            ReadError::TimedOut => EstablishError::TimedOut,
            ReadError::Stopped(stopped) => EstablishError::Stopped(stopped),
        })?;
        check_term()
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
