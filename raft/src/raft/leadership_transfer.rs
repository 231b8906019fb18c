//! The public side of a leadership transfer: start it, and wait until another peer leads.

use std::time::{Duration, Instant};

use crate::error::{Stopped, leader_is};
use crate::peer::Shared;
use crate::raft::Raft;
use crate::rules::{Due, Rules};
use crate::types::{PeerId, Term};

/// The maximum number of times that one transfer asks the successor to campaign. Each election that
/// the successor loses leaves the cluster without a leader for an election timeout.
const ELECTIONS_MAX: u32 = 4;

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeadershipTransferError {
    /// This peer does not lead.
    #[error("this peer does not lead; {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// No other voter has both replied recently and room on its disk.
    #[error("no other voter that may lead has answered lately and has room on its disk")]
    NoSuccessor,
    /// The successor did not take over in time; this peer still leads.
    #[error("{successor} did not take over in time; this peer leads on")]
    TimedOut {
        /// The voter that should have taken over.
        successor: PeerId,
    },
    /// The peer has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Raft {
    /// Makes this peer transfer its leadership if it is far behind in applying the log while
    /// another voter has caught up.
    ///
    /// [`transfer_leadership`](Self::transfer_leadership) then also chooses the voter that has
    /// applied the most.
    ///
    /// The threshold is about half a second. If the leader's state machine blocks for longer than
    /// that, for example to take a snapshot, the peer can lose the leadership.
    pub fn watch_apply_lag(&self) {
        // A stopped peer leads no more.
        _ = self.shared().step(|rules, _| rules.watch_apply_lag());
    }

    /// Whether `voter` keeps up with applying the log, judging by the applied index that it has
    /// recently reported to this leader.
    ///
    /// The call also asks the voters for their applied indexes again. If there is no recent reply
    /// from `voter`, it waits briefly for one. If the request to `voter` fails, the voter counts as
    /// keeping up.
    #[doc(hidden)]
    pub fn keeps_up(&self, voter: PeerId) -> bool {
        let shared = self.shared();
        shared.take(&shared.members, |rules, now| rules.keeps_up(voter, now)).unwrap_or(false)
    }

    /// Transfers leadership to the voter with the most up-to-date log, and returns the new leader
    /// (dissertation 3.10).
    ///
    /// Call this before stopping a leader: clients then wait for one round of votes instead of an
    /// election timeout. Commands that arrive during the transfer are refused with `NotLeader`,
    /// and should be retried. If the transfer does not finish within `timeout`, this peer goes on
    /// leading.
    pub fn transfer_leadership(
        &self,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_and_wait(None, timeout)
    }

    /// Like [`transfer_leadership`](Self::transfer_leadership), but to the voter `successor`, as
    /// soon as that voter replies and has room on its disk.
    ///
    /// Returns the new leader, which can be another member if that one won the election.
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
        let (mut term, successor) = self.begin_transfer(chosen, deadline)?;
        let mut elections = 1;
        let leader = shared.take(&shared.leader, |rules, now| {
            if !rules.is_leader() {
                return Due::by(deadline, now, rules.leader());
            }
            // The successor has lost its election, for example because of a slow sync, and this
            // peer has won the next one.
            if rules.current_term() > term && now < deadline && elections < ELECTIONS_MAX {
                if let Due::At(later) = rules.repeat_leadership_transfer(successor, deadline, now) {
                    return Due::At(later);
                }
                term = rules.current_term();
                elections += 1;
            }
            // The rules end a transfer that is declined, or has timed out.
            if rules.transfers_leadership() { Due::by(deadline, now, None) } else { Due::Now(None) }
        })?;
        shared.step(Rules::expire_leadership_transfer)?;
        leader.ok_or(LeadershipTransferError::TimedOut { successor })
    }

    /// Returns the term in which the transfer has begun, and the successor.
    fn begin_transfer(
        &self,
        chosen: Option<PeerId>,
        deadline: Instant,
    ) -> Result<(Term, PeerId), LeadershipTransferError> {
        let shared = self.shared();
        let began_at = Shared::now();
        // Before it chooses a successor, the leader asks the voters for their applied indexes. It
        // waits for their replies for at most half of the timeout, to leave time for the election.
        let halfway = began_at + deadline.saturating_duration_since(began_at) / 2;

        shared.take(&shared.members, |rules, now| {
            if !rules.is_leader() {
                return Due::Now(Err(LeadershipTransferError::NotLeader {
                    leader: rules.leader(),
                }));
            }
            if chosen.is_none()
                && now < halfway
                && let Some(poll_until) = rules.poll_voters(now)
            {
                return Due::At(poll_until.min(halfway));
            }

            let may_become_ready =
                now < deadline && chosen.is_some_and(|it| rules.configuration().is_voter(it));
            match rules.begin_leadership_transfer(chosen, deadline, now) {
                Some(successor) => Due::Now(Ok((rules.current_term(), successor))),
                None if may_become_ready => {
                    Due::At(deadline.min(now + rules.election_timeout_max()))
                }
                None => Due::Now(Err(LeadershipTransferError::NoSuccessor)),
            }
        })?
    }
}
