//! The public side of a membership change: start it, and wait until it is done.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oarlock_rpc_core::End;

use crate::change::{Change, ChangeError, ChangeState};
use crate::cluster::Peers;
use crate::configuration::Configuration;
use crate::raft::Raft;
use crate::types::PeerId;

impl Raft {
    /// Changes the members, and returns the new configuration once it is committed. From then on it
    /// is safe to stop the removed peers.
    ///
    /// New members first receive the log as learners. When they have caught up, they become voters
    /// and the removed members leave, in one step. A leader that removes itself stops afterwards.
    ///
    /// Only the leader can change the members, and only one change at a time. The same change may
    /// be submitted again, even to another leader, and then resumes. After `timeout` the call gives
    /// up; if its learners were still catching up, it removes them again.
    pub fn change_membership(
        &self,
        change: &Change,
        timeout: Duration,
    ) -> Result<Configuration, ChangeError> {
        match self.pursue_change_for(change, timeout)? {
            ChangeState::Done(configuration) => Ok(configuration),
            state => {
                let undone = self.drop_learners(change, &state);
                Err(ChangeError::TimedOut { undone, state: Box::new(state) })
            }
        }
    }

    /// Drives a change for at most `timeout`, and returns its state. Unlike
    /// [`change_membership`](Self::change_membership), it leaves learners in place that are still
    /// catching up.
    pub fn pursue_change_for(
        &self,
        change: &Change,
        timeout: Duration,
    ) -> Result<ChangeState, ChangeError> {
        let deadline = oarlock_sync::deadline_in(timeout);
        let mut reached = None;

        // `Unreachable` is returned only after a few election timeouts, because a busy member may
        // reply again by then.
        let mut unreachable_until = None;
        let outcome = self.shared().wait_for_members(deadline, |rules, now| {
            match rules.advance_membership_change(change, now) {
                Ok(ChangeState::Done(configuration)) => Some(Ok(ChangeState::Done(configuration))),
                Ok(state) => {
                    reached = Some(state);
                    None
                }
                Err(error) => {
                    let grace_period = 4 * rules.election_timeout_max();
                    let until = *unreachable_until.get_or_insert(now + grace_period);
                    let is_silence = matches!(error, ChangeError::Unreachable { .. });
                    (!is_silence || now >= until.min(deadline)).then_some(Err(error))
                }
            }
        });
        let outcome = outcome.or_else(|stopped| {
            // A peer that this change removes stops as soon as that is committed.
            let left = self.shared().look(|rules, _| rules.configuration_after_own_removal(change));
            left.map(|configuration| Some(Ok(ChangeState::Done(configuration)))).ok_or(stopped)
        })?;
        outcome.unwrap_or_else(|| Ok(reached.expect("the step ran at least once")))
    }

    /// Takes the next step of a change, and returns at once: for callers that cannot wait. See
    /// [`change_membership`](Self::change_membership).
    pub fn pursue_change(&self, change: &Change) -> Result<ChangeState, ChangeError> {
        self.shared().step(|rules, now| rules.advance_membership_change(change, now))?
    }

    /// Adds a member that receives the log and never votes, and returns the new configuration once it is committed.
    /// The learner need not run yet. Only the leader can add it, and the call may be repeated.
    ///
    /// A [`Change`] that [adds](Change::adding) the learner makes it a voter, and one that [removes](Change::removing)
    /// it ends its membership. Other changes leave it alone.
    pub fn add_learner(
        &self,
        learner: PeerId,
        address: &str,
        timeout: Duration,
    ) -> Result<Configuration, ChangeError> {
        let deadline = oarlock_sync::deadline_in(timeout);
        let outcome = self.shared().wait_for_members(deadline, |rules, now| {
            match rules.advance_new_learner(learner, address, now) {
                Ok(ChangeState::Done(configuration)) => Some(Ok(configuration)),
                Ok(_) => None,
                Err(error) => Some(Err(error)),
            }
        })?;
        outcome.unwrap_or_else(|| {
            let state = Box::new(ChangeState::Committing(self.configuration()));
            Err(ChangeError::TimedOut { state, undone: false })
        })
    }

    /// Removes a learner permanently: its id is never used again. In contrast, a learner that is removed by a
    /// [`Change`] may be added again under the same id, so that a failed attempt to add it can be retried.
    ///
    /// Returns at once. The result is true if the removal has begun. It is false if this peer does not lead, if another
    /// change is in progress, or if `learner` is not a learner.
    pub fn retire_learner(&self, learner: PeerId) -> bool {
        self.shared().step(|rules, now| rules.retire_learner(learner, now)).unwrap_or(false)
    }

    /// The configuration in force at this peer, which may not be committed yet.
    pub fn configuration(&self) -> Configuration {
        self.shared().look(|rules, _| rules.configuration().clone())
    }

    /// The connection to `member`, while it is a member.
    pub fn end_to(&self, member: PeerId) -> Option<Arc<dyn End>> {
        self.ends().remove(&member)
    }

    /// The connections to all other members.
    pub fn ends(&self) -> Peers {
        self.shared().ends()
    }

    /// The members at whose addresses a node of another cluster has replied. A member leaves this
    /// set when it accepts a connection again.
    #[doc(hidden)]
    pub fn foreign_members(&self) -> BTreeSet<PeerId> {
        self.shared().look(|rules, _| rules.foreign_members())
    }

    /// Removes the learners of a change that timed out while they were catching up. Returns whether
    /// their removal has begun.
    fn drop_learners(&self, change: &Change, state: &ChangeState) -> bool {
        let ChangeState::CatchingUp(_) = state else { return false };
        let dropped = self.shared().step(|rules, now| {
            // Voters stay: they were members before, or have caught up after all.
            let learners = change.add.keys().copied();
            let remove: BTreeSet<PeerId> =
                learners.filter(|&peer| rules.configuration().is_learner(peer)).collect();
            let change = Change { remove, ..Change::default() };
            !change.remove.is_empty() && rules.advance_membership_change(&change, now).is_ok()
        });
        dropped.unwrap_or(false)
    }
}
