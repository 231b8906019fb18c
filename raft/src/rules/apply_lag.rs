//! Moves the leadership away from a peer that is far behind in applying the log, if another voter
//! has caught up.
//!
//! Elections compare logs, not applied state. A peer can therefore win with a backlog that takes
//! many seconds to apply, and it cannot reply to any client until it has done so. These rules are
//! off unless the service calls `Raft::watch_apply_lag`.
//!
//! The leader asks the voters for their applied indexes in a *lag poll*. It does so before a
//! leadership transfer, and while its own applier is behind, which it checks every 100 ms.
//! Otherwise the feature sends no messages. The replies are used in two ways:
//! - A transfer that does not name a successor goes to the voter that has applied the most.
//! - If another voter has caught up and the leader does not do so soon, the leader transfers its
//!   leadership. That takes about half a second at the earliest.
//!
//! A voter that does not reply to lag polls counts as neither far behind nor ahead.

use std::time::Instant;

use super::state::apply_lag::{Answer, Sample};
use super::{Due, Rules};
use crate::types::{Index, PeerId, Term};

/// What the leader remembers about a lag poll, its request for the voters' applied indexes, in order to interpret the
/// replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentLagPoll {
    term: Term,
    /// A voter that has not applied this index is far behind.
    expected_index: Index,
}

impl Rules {
    /// Turns on the monitoring of apply lag for the terms in which this peer leads.
    pub(crate) fn watch_apply_lag(&mut self) {
        self.apply_lag.is_on = true;
    }

    /// Samples this leader's applied index, if a sample is due. If the leader is behind, it asks the voters for their
    /// applied indexes. If it has failed to catch up with one of them in time, it transfers its leadership.
    ///
    /// Returns the time of the next sample, or `None` if the leader is idle. The election thread
    /// then calls again when it next checks the quorum.
    pub(super) fn sample_applier(&mut self, now: Instant) -> Option<Instant> {
        if !self.apply_lag.is_on || !self.is_leader() {
            return None;
        }

        if self.apply_lag.own.next_sample_at().is_none_or(|at| now >= at) {
            let commit_index = self.commit_index;
            let applied_index = self.applied.index;
            self.apply_lag.own.record(Sample { at: now, commit_index, applied_index });

            // Lag that is caused by serving a long read does not count, because the read would delay any other leader
            // just as long.
            if self.applied.is_serving_reads {
                self.apply_lag.own.reset();
            }
            self.transfer_if_far_behind(now);
            if self.apply_lag.own.is_behind() {
                self.poll_voters(now);
            }
        }

        let is_idle = self.apply_lag.own.applied_earlier == self.log.last().index;
        self.apply_lag.own.next_sample_at().filter(|_| !is_idle)
    }

    fn transfer_if_far_behind(&mut self, now: Instant) {
        let Some(target) = self.apply_lag.own.missed_target(now) else { return };
        self.apply_lag.own.reset();

        // The voter that was ahead may have failed since.
        let successor = self.best_successor(now).filter(|voter| {
            self.apply_lag.lag_poll.applied_index_of(*voter, now).is_some_and(|it| it >= target)
        });
        if let Some(voter) = successor {
            let behind = target - self.applied.index;
            log::info!(target: "LEAD", "transferring the leadership to node {voter}, which has applied {behind} more entries");
            self.begin_leadership_transfer(successor, now + self.election_timeout_max(), now);
        }
    }

    /// Begins a lag poll of the voters' applied indexes, unless the last lag poll is recent. Returns the time until
    /// which a leadership transfer should wait for the replies, or `None` if it need not wait.
    pub(crate) fn poll_voters(&mut self, now: Instant) -> Option<Instant> {
        if !self.apply_lag.is_on || self.transfers_leadership() {
            return None;
        }
        let voters = self.possible_successors(now).map(|(voter, _)| voter).collect();
        self.wake.election |= self.apply_lag.lag_poll.begin(voters, now);
        self.apply_lag.lag_poll.awaited_until(now)
    }

    /// The voters that the election thread is to ask for their applied indexes.
    pub(crate) fn lag_poll_due(&mut self) -> Due<(SentLagPoll, Vec<PeerId>)> {
        let voters = self.apply_lag.lag_poll.take_unsent();
        if voters.is_empty() || !self.is_leader() {
            return Due::WhenWoken;
        }
        let expected_index = self.apply_lag.own.applied_earlier;
        Due::Now((SentLagPoll { term: self.current_term, expected_index }, voters))
    }

    /// Handles the reply of `voter` to a lag poll; `None` means that the call failed.
    pub(crate) fn on_applied_reply(
        &mut self,
        voter: PeerId,
        sent: SentLagPoll,
        reply: Option<Index>,
        now: Instant,
    ) {
        if sent.term != self.current_term || !self.is_leader() {
            return;
        }

        let is_far_behind = reply.is_some_and(|applied_index| applied_index < sent.expected_index);
        self.apply_lag
            .lag_poll
            .record(voter, Answer { at: now, applied_index: reply, is_far_behind });

        // Wake the threads that may be waiting for this reply to choose a successor: a caller of `transfer_leadership`,
        // and the election thread of a quarantined leader.
        self.wake.members = true;
        self.wake.election = true;
        self.set_catch_up_target(now);
    }

    /// If the best successor is ahead of this leader, sets a deadline by which the leader must
    /// reach that voter's applied index.
    fn set_catch_up_target(&mut self, now: Instant) {
        let successor = self.best_successor(now);
        let answered = successor.and_then(|it| self.apply_lag.lag_poll.applied_index_of(it, now));
        if let Some(index) = answered.filter(|index| *index > self.applied.index) {
            self.apply_lag.own.set_target(index, now);
        }
    }

    /// Whether `voter` keeps up with applying the log, according to a recent lag poll. Also begins a
    /// new lag poll if one is due.
    ///
    /// A failed call counts as keeping up, because one lost message is no evidence of lag.
    pub(crate) fn keeps_up(&mut self, voter: PeerId, now: Instant) -> Due<bool> {
        let awaited_until = self.poll_voters(now);
        match self.apply_lag.lag_poll.answer_of(voter, now) {
            Some(answer) => Due::Now(!answer.is_far_behind),
            None => awaited_until.map_or(Due::Now(!self.apply_lag.is_on), Due::At),
        }
    }

    /// The eligible voter that has applied the most entries. Ties go to the longest matching log.
    ///
    /// Only entries on the voter's disk count, because a transfer has to wait until the successor
    /// has the whole log on disk.
    pub(super) fn best_successor(&self, now: Instant) -> Option<PeerId> {
        let best = self.possible_successors(now).max_by_key(|(voter, progress)| {
            let answered = self.apply_lag.lag_poll.applied_index_of(*voter, now);
            let applied_index = answered.unwrap_or(self.apply_lag.own.applied_earlier);
            (applied_index.min(progress.match_index), progress.match_index, answered.is_some())
        });
        best.map(|(voter, _)| voter)
    }
}

#[cfg(test)]
mod tests;
