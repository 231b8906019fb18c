//! The interface for comparing the members' states, either periodically or on request.

use std::time::{Duration, Instant};

use super::{Replicated, deadline_in};
use crate::comparison::{Comparison, Consistency, RoundId, VerifyState};
use crate::error::{Stopped, leader_is};
use crate::replicated::state_machine::StateMachine;
use crate::rules::Due;
use crate::types::PeerId;

/// The default interval at which a `Node` and the key-value server compare their replicas.
#[doc(hidden)]
pub const VERIFY_INTERVAL: Duration = Duration::from_secs(300);

/// Why [`Replicated::verify`] has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The state machine has no [`view`](StateMachine::view).
    #[error("this state machine makes no digests; implement `StateMachine::view`")]
    NoView,
    /// This peer does not lead, or leads no longer.
    #[error("this peer is not the leader; {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// The comparison goes on without the caller.
    #[error("the comparison has not ended in time; it goes on")]
    TimedOut,
    /// The peer has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl<M: StateMachine> Replicated<M> {
    /// Sets the `interval` at which this peer compares all members' states while it leads. With
    /// `None`, it does so only on request. The state machine needs a [`view`](StateMachine::view).
    ///
    /// The default is five minutes for a `Node`, and `None` for a peer that is opened directly.
    pub fn verify_every(&self, interval: Option<Duration>) {
        // A peer that has stopped compares nothing.
        drop(self.raft.shared().step(|rules, _| rules.set_verify_interval(interval)));
    }

    /// Compares the states of all members now, and has each verify its files. This peer must lead.
    ///
    /// `Ok` means only that the comparison has finished. Use [`Comparison::is_sound`] to find out
    /// whether the states agree.
    pub fn verify(&self, timeout: Duration) -> Result<Comparison, VerifyError> {
        let shared = self.raft.shared();
        if !shared.look(|rules, _| rules.is_verifying()) {
            return Err(VerifyError::NoView);
        }

        let deadline = deadline_in(timeout);
        let mut own_ticket = None;
        let result = shared.take(&shared.verifier, |rules, now| {
            let result = match rules.pursue_verification(own_ticket) {
                VerifyState::Done(comparison) => Some(Ok(comparison)),
                VerifyState::NotLeader => {
                    Some(Err(VerifyError::NotLeader { leader: rules.leader() }))
                }
                VerifyState::Running { ticket, .. } => {
                    own_ticket = Some(ticket);
                    None
                }
            };
            Due::by(deadline, now, result)
        })?;
        result.unwrap_or(Err(VerifyError::TimedOut))
    }

    /// Like [`verify`](Self::verify), but returns at once. Pass `None` in the first call. While the result is
    /// `Running`, call again with the ticket from that result.
    #[doc(hidden)]
    pub fn pursue_verification(&self, ticket: Option<RoundId>) -> VerifyState {
        let state = self.raft.shared().step(|rules, _| rules.pursue_verification(ticket));
        state.unwrap_or(VerifyState::NotLeader)
    }

    /// What the comparisons so far have found.
    pub fn consistency(&self) -> Consistency {
        self.raft.shared().look(|rules, _| rules.consistency().clone())
    }

    /// Waits until this peer knows of a comparison other than `known`, and returns it. Returns `None` at
    /// the `deadline`.
    pub fn wait_for_comparison(
        &self,
        known: Option<&Comparison>,
        deadline: Instant,
    ) -> Result<Option<Comparison>, Stopped> {
        let shared = self.raft.shared();
        shared.take(&shared.verifier, |rules, now| {
            let latest = rules.consistency().latest.as_ref();
            Due::by(deadline, now, latest.filter(|latest| Some(*latest) != known).cloned())
        })
    }

    /// Whether this peer is in quarantine: its state has diverged from the majority's, and the cluster has another
    /// voter that could serve in its place.
    #[doc(hidden)]
    pub fn is_quarantined(&self) -> bool {
        self.raft.shared().look(|rules, _| rules.is_quarantined())
    }

    /// Whether `peer` would accept a leadership transfer, as far as this peer knows.
    #[doc(hidden)]
    pub fn may_succeed(&self, peer: PeerId) -> bool {
        self.raft.shared().look(|rules, now| rules.may_succeed(peer, now))
    }
}
