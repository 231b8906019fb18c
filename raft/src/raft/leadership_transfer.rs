//! Passing leadership on, from the outside: ask, and wait until another leads.

use std::time::Duration;

use crate::error::{Stopped, leader_is};
use crate::raft::Raft;
use crate::rules::{Due, Rules};
use crate::types::PeerId;

/// Leadership was not passed on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeadershipTransferError {
    /// This peer does not lead, so there is nothing to pass on.
    #[error("this peer does not lead; {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// No other voter was heard lately and has room on its disk.
    #[error("no other voter that may lead has answered lately and has room on its disk")]
    NoSuccessor,
    /// The successor did not take over in time; this peer leads on.
    #[error("{successor} did not take over in time; this peer leads on")]
    TimedOut {
        /// The voter that was to lead.
        successor: PeerId,
    },
    /// The peer does not run any more.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Raft {
    /// Passes leadership to the voter whose log is most up-to-date, as a leader should
    /// before it is stopped (dissertation 3.10): clients then wait for one round of votes instead
    /// of an election time-out. Returns the new leader.
    ///
    /// Commands that come meanwhile are refused with `NotLeader`, and fare better if they are tried
    /// again. If it does not come about within `timeout`, this peer leads on.
    pub fn transfer_leadership(
        &self,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_and_wait(None, timeout)
    }

    /// [`transfer_leadership`](Self::transfer_leadership), to the voter `successor`, once that answers and has room on its disk. Returns who
    /// leads then, which is another member if that was elected meanwhile.
    pub fn transfer_leadership_to(
        &self,
        successor: PeerId,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        if self.shared().look(|rules, _| rules.is_leader() && rules.me() == successor) {
            return Ok(successor);
        }
        self.transfer_and_wait(Some(successor), timeout)
    }

    fn transfer_and_wait(
        &self,
        chosen: Option<PeerId>,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        let shared = self.shared();
        let deadline = oarlock_sync::deadline_in(timeout);
        let begun = shared.wait_for_members(deadline, |rules, now| {
            if !rules.is_leader() {
                return Some(Err(LeadershipTransferError::NotLeader { leader: rules.leader() }));
            }
            let waits = chosen.is_some_and(|chosen| rules.configuration().is_voter(chosen));
            match rules.begin_leadership_transfer(chosen, deadline, now) {
                Some(successor) => Some(Ok(successor)),
                None if waits => None,
                None => Some(Err(LeadershipTransferError::NoSuccessor)),
            }
        })?;
        let successor = begun.unwrap_or(Err(LeadershipTransferError::NoSuccessor))?;
        let leader = shared.take(&shared.leader, |rules, now| match rules.leader() {
            // Patience ended a moment before the deadline of ours.
            Some(_) if rules.is_leader() && !rules.transfers_leadership() => Due::Now(None),
            leader => Due::by(deadline, now, leader.filter(|_| !rules.is_leader())),
        })?;
        shared.step(Rules::expire_leadership_transfer)?;
        leader.ok_or(LeadershipTransferError::TimedOut { successor })
    }
}
