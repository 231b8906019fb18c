//! Elections (section 5.2), the election restriction (5.4.1), PreVote (dissertation 9.6), leader
//! stickiness (dissertation 4.2.3), and a leader that steps down when it cannot hear a majority
//! (dissertation 6.2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Due, Role, Rules};
use crate::message::{RequestVoteArgs, RequestVoteReply};
use crate::mistake;
use crate::mutation::AfterDurable;
use crate::types::PeerId;

/// One candidacy's requests: the same arguments for every other voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VoteRound {
    pub(crate) args: RequestVoteArgs,
    pub(crate) voters: Vec<PeerId>,
}

impl Rules {
    /// The election thread's work: a round of requests, once our own vote in it is durable.
    pub(crate) fn election_due(&mut self, now: Instant) -> Due<AfterDurable<VoteRound>> {
        if self.election_timer.round_to_send {
            self.election_timer.round_to_send = false;
            return Due::Now(self.vote_round());
        }
        if let Some(due) = self.rollback_check_due(now) {
            return due.map(|()| self.vote_round());
        }
        if self.is_leader() {
            // Though it may have left the configuration: until that is committed, it leads.
            if now >= self.election_timer.deadline {
                self.check_quorum(now);
            }
            self.expire_leadership_transfer(now);
            return Due::At(self.election_timer.deadline).or_at(self.transfer_until());
        }
        let may_campaign = self.may_campaign();
        if !may_campaign && !self.only_polls() {
            // A change of the configuration wakes it.
            return Due::WhenWoken;
        }
        if now < self.election_timer.deadline {
            return Due::At(self.election_timer.deadline);
        }
        if may_campaign {
            self.become_pre_candidate(now);
        } else {
            self.draw_election_timeout(now);
        }
        Due::Now(self.vote_round())
    }

    /// Whether this peer asks for pre-votes, of which it makes nothing, only to hear of its cluster: as a voter without a
    /// seat, or as a learner. That may have been removed while it was cut off. Then no member speaks to it any more, and it
    /// has no elections in which it would be told.
    fn only_polls(&self) -> bool {
        let configuration = self.configuration();
        configuration.is_learner(self.me)
            || (configuration.is_voter(self.me) && !self.storage_allows_campaign())
    }

    /// Whether this peer votes, or did until a change that is not known to be committed. In the
    /// latter case the others may need it: its log may be the only one that is up-to-date enough
    /// for a majority, and then it must lead until the change is committed (dissertation 4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        self.configurations.is_voter_since(self.commit_index, self.me)
            && self.storage_allows_campaign()
    }

    /// Our own vote of this round is on disk, so it counts.
    pub(crate) fn on_own_vote(&mut self, args: &RequestVoteArgs, now: Instant) {
        self.count_vote(self.me, args, now);
    }

    /// A voter answered.
    pub(crate) fn on_vote_reply(
        &mut self,
        peer: PeerId,
        args: &RequestVoteArgs,
        reply: &RequestVoteReply,
        now: Instant,
    ) {
        self.record_acknowledgement(peer, reply.term, 0, reply.vote_granted && !args.pre_vote);
        if reply.candidate_retired {
            self.learn_of_removal();
        } else if reply.term > self.current_term && !(args.pre_vote && mistake!(PreVoteHidesTerm)) {
            self.advance_to_term(reply.term, now);
        } else if reply.vote_granted {
            self.count_vote(peer, args, now);
        }
    }

    /// A candidate asks for this peer's vote, or whether it would have it.
    pub(crate) fn handle_request_vote(
        &mut self,
        args: &RequestVoteArgs,
        now: Instant,
    ) -> AfterDurable<RequestVoteReply> {
        // A peer that hears from a leader ignores candidates altogether, their term included:
        // one that was cut off, or left the cluster, must not depose a leader that works. Unless
        // that leader wishes it.
        let listens = args.is_transfer || !self.has_live_leader(now);
        let granted = listens && self.storage_allows_vote(args) && self.grants_vote(args, now);
        let answer = if granted { "grants" } else { "refuses" };
        let kind = if args.pre_vote { " (pre-vote)" } else { "" };
        let RequestVoteArgs { candidate_id, term, last_log, .. } = args;
        let ours = self.log.last();
        crate::trace!(
            self,
            "VOTE",
            "{answer} S{candidate_id} T{term}{kind} their last={last_log} ours={ours}"
        );
        // It may have left without hearing of it: no member speaks to it any more.
        let candidate_retired = self.is_retired_for_good(args.candidate_id);
        let reply =
            RequestVoteReply { term: self.current_term, vote_granted: granted, candidate_retired };
        self.mutations.after_hard_state(reply)
    }

    fn grants_vote(&mut self, args: &RequestVoteArgs, now: Instant) -> bool {
        // The candidate's log must be at least as up-to-date as ours (section 5.4.1): `EntryId`
        // compares by term, then by index.
        let up_to_date = if mistake!(ComparesLogsByLength) {
            args.last_log.index >= self.log.last().index
        } else {
            args.last_log >= self.log.last() || self.is_log_void() || mistake!(VotesForAnyLog)
        };
        if args.pre_vote {
            return args.term > self.current_term && up_to_date;
        }
        if args.term < self.current_term {
            return false;
        }
        if args.term > self.current_term {
            self.advance_to_term(args.term, now);
        }
        let free =
            self.voted_for.is_none_or(|peer| peer == args.candidate_id) || mistake!(VotesTwice);
        if !free || !up_to_date {
            if mistake!(RefusedVoteResetsTimer) && !self.is_leader() {
                self.postpone_election(now);
            }
            return false;
        }
        if self.voted_for.is_none() {
            self.set_term_and_vote(args.term, Some(args.candidate_id));
        }
        self.postpone_election(now);
        true
    }

    /// Whether a leader of the current term showed itself within the shortest election time-out.
    fn has_live_leader(&self, now: Instant) -> bool {
        self.is_leader() || self.election_timer.hears_leader(&self.options, now)
    }

    /// The connection by which `peer` spoke to this one has ended.
    pub(crate) fn on_hang_up(&mut self, peer: PeerId, now: Instant) {
        if self.raw_leader() != Some(peer) || self.is_leader() {
            return;
        }
        crate::trace!(self, "VOTE", "S{peer}, which leads, has hung up");
        self.wake.election |= self.election_timer.on_hang_up(self.options.heartbeat_interval, now);
    }

    /// Draws a new random time-out, as every change of role or leader does, and starts it.
    pub(super) fn draw_election_timeout(&mut self, now: Instant) {
        self.election_timer.draw(&self.options, self.space.has_room(), now);
        // The new deadline may be before the one the election thread sleeps towards.
        self.wake.election = true;
    }

    /// Starts the same time-out again.
    pub(super) fn postpone_election(&mut self, now: Instant) {
        debug_assert!(!self.is_leader(), "a leader has no election to postpone");
        self.election_timer.postpone(&self.options, self.space.has_room(), now);
    }

    pub(crate) fn election_timeout_max(&self) -> Duration {
        *self.options.election_timeout.end()
    }

    pub(super) fn election_timeout_min(&self) -> Duration {
        *self.options.election_timeout.start()
    }

    fn become_pre_candidate(&mut self, now: Instant) {
        self.note_missing_initial_voters();
        self.become_follower(None, now);
        self.role = Role::PreCandidate { votes: BTreeSet::new() };
        self.draw_election_timeout(now);
        crate::trace!(self, "VOTE", "asks for pre-votes last={}", self.log.last());
    }

    pub(super) fn become_candidate(&mut self, is_transfer: bool, now: Instant) {
        self.set_term_and_vote(self.current_term + 1, Some(self.me));
        self.role = Role::Candidate { votes: BTreeSet::new(), is_transfer };
        self.election_timer.starts_until = None;
        self.draw_election_timeout(now);
        self.election_timer.round_to_send = true;
        self.wake.election = true;
        crate::trace!(self, "VOTE", "campaigns last={}", self.log.last());
    }

    fn become_leader(&mut self, now: Instant) {
        let campaigns = matches!(self.role, Role::Candidate { .. });
        assert!(campaigns && self.voted_for == Some(self.me), "only a candidate is elected");
        self.role = Role::Leader { progress: BTreeMap::new() };
        self.refresh_followers(now);
        self.applied.count_from(self.applied.index.max(self.log.base().index), &self.log);
        self.wake.members = true;
        self.election_timer.deadline = now + self.election_timeout_max();
        self.wake.leader = true;
        self.wake.election = true;
        self.wake.entries_to_send = true;
        let (last, commit) = (self.log.last(), self.commit_index);
        crate::trace!(self, "LEAD", "elected last={last} commit={commit}");
        if self.options.no_op_on_election {
            self.append_first_entry(now);
        }
    }

    fn vote_round(&self) -> AfterDurable<VoteRound> {
        let only_polls = self.only_polls() || self.is_checking_rollback();
        let pre_vote = matches!(self.role, Role::PreCandidate { .. }) || only_polls;
        let term = self.current_term + u64::from(pre_vote);
        let last_log = self.log.last();
        let is_transfer = matches!(self.role, Role::Candidate { is_transfer: true, .. });
        let candidate_id = self.me;
        let args = RequestVoteArgs { pre_vote, is_transfer, term, candidate_id, last_log };
        let members = self.configuration().members().into_iter();
        let voters = members.filter(|&p| p != self.me && self.configuration().is_voter(p));
        self.mutations.after_hard_state(VoteRound { args, voters: voters.collect() })
    }

    /// Counts a vote if it is for the candidacy that is still under way.
    fn count_vote(&mut self, from: PeerId, args: &RequestVoteArgs, now: Instant) {
        if args.term != self.current_term + u64::from(args.pre_vote)
            || !self.counts_in_majority(from)
        {
            return;
        }
        let votes = match &mut self.role {
            Role::PreCandidate { votes } if args.pre_vote => votes,
            Role::Candidate { votes, .. } if !args.pre_vote => votes,
            _ => return,
        };
        votes.insert(from);
        let votes = votes.clone();
        if !self.is_elected_by(&votes) {
            return;
        }
        if args.pre_vote {
            self.become_candidate(false, now);
        } else {
            self.become_leader(now);
        }
    }

    /// A leader that has not heard from a majority for the longest election time-out has no followers:
    /// by then any follower that does not hear it campaigns. Nor had it better lead if its own disk
    /// is what it does not hear from.
    fn check_quorum(&mut self, now: Instant) {
        let since = now.checked_sub(self.election_timeout_max());
        let Role::Leader { progress } = &mut self.role else { return };
        // A follower that is gone counts as one without room until it says otherwise.
        for follower in progress.values_mut().filter(|p| Some(p.last_contact) < since) {
            follower.room = Some(false);
        }
        let Role::Leader { progress } = &self.role else { return };
        let heard = |peer: PeerId| {
            let is_heard = |p: &super::Progress| Some(p.last_contact) >= since;
            self.counts_in_majority(peer)
                && (peer == self.me || progress.get(&peer).is_some_and(is_heard))
        };
        if self.is_own_disk_stalled(now) {
            crate::trace!(self, "LEAD", "its disk stalls, and it gives way");
            self.become_follower(None, now);
        } else if self.configuration().has_majority(heard) || mistake!(NeverStepsDown) {
            // Looked at again well within the next time-out.
            self.election_timer.deadline = now + self.election_timeout_min() / 2;
        } else {
            self.become_follower(None, now);
        }
    }
}

#[cfg(test)]
mod tests;
