//! Leader election (section 5.2), with PreVote, leader stickiness and CheckQuorum.
//!
//! 1. A voter that has not heard from a leader for a random timeout (`state/election_timer.rs`)
//!    asks for *pre-votes* (dissertation 9.6). A pre-vote only asks whether the receiver would vote
//!    for it, and does not change the receiver's term or vote.
//! 2. With a majority of pre-votes, it increments its term, writes its own vote to disk, and then
//!    asks for real votes.
//! 3. With a majority of votes, it becomes the leader.
//!
//! # Safety
//!
//! A peer votes at most once per term, and the vote is on disk before the reply is sent. Any two
//! majorities share a voter, so a term has at most one leader.
//!
//! A peer votes only for a candidate whose log is at least as up to date as its own (section
//! 5.4.1). A committed entry is on a majority, so every later leader has it. The comparison is by
//! the term of the last entry first, and only then by its index. Length alone would be wrong: a
//! deposed leader can have a long log of entries that were never committed.
//!
//! # Availability
//!
//! - Without pre-votes, a partitioned peer would increment its term at every timeout, and that term
//!   would depose a healthy leader when the partition ends.
//! - A peer that has recently heard from its leader refuses both votes and pre-votes, and does not
//!   adopt the candidate's term (*leader stickiness*, dissertation 4.2.3). The exception is an
//!   election that the leader has requested in a leadership transfer.
//! - A leader that does not hear from a majority steps down (*CheckQuorum*, dissertation 6.2).
//!   Otherwise its heartbeats could keep the followers that it still reaches from electing a leader
//!   that can commit.
//! - On a slow link, heartbeats can be queued behind a large message. The transport reports when such a message is in
//!   transit. During that time, the follower postpones its election and the leader counts the follower as responsive,
//!   so that a large entry does not cause an election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_rpc_core::SILENT_AFTER;

use super::state::election_timer::IncomingTransfer;
use super::{Due, Role, Rules};
use crate::message::{RequestVoteArgs, RequestVoteReply};
use crate::mistake;
use crate::mutation::AfterDurable;
use crate::types::PeerId;

/// A large message from the leader's node postpones an election for at most this many times the
/// maximum election timeout.
const TRANSFER_TIMEOUTS_MAX: u32 = 40;

/// The vote requests of one campaign. Every other voter gets the same arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct VoteRound {
    pub(crate) args: RequestVoteArgs,
    pub(crate) voters: Vec<PeerId>,
}

impl Rules {
    /// The election thread's next work: a round of vote requests, to be sent once this peer's own
    /// vote is on disk.
    pub(crate) fn election_due(&mut self, now: Instant) -> Due<AfterDurable<VoteRound>> {
        if self.election_timer.round_to_send {
            self.election_timer.round_to_send = false;
            return Due::Now(self.vote_round());
        }

        if let Some(due) = self.rollback_check_due(now) {
            return due.map(|()| self.vote_round());
        }

        if self.is_leader() {
            // A leader that has removed itself still leads until that change is committed.
            if now >= self.election_timer.deadline {
                self.check_quorum(now);
            }
            self.expire_leadership_transfer(now);
            let next_sample_at = self.sample_applier(now);
            let poll_until = self.transfer_if_quarantined(now);
            self.expire_commit_hold(now);
            let due = Due::At(self.election_timer.deadline).or_at(self.transfer_until());
            return due.or_at(self.commits_held_until).or_at(next_sample_at).or_at(poll_until);
        }

        let may_campaign = self.may_campaign();
        if !may_campaign && !self.only_polls() {
            // A change of the configuration wakes the thread.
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

    /// Whether this peer sends pre-vote requests only to learn about its cluster, and never campaigns. That applies to
    /// learners. It also applies to voters that may not campaign, for example because they have lost their data
    /// directory or are in quarantine.
    ///
    /// Such a peer may have been removed while it was partitioned. No member would contact it
    /// again, so without these requests it would never find out.
    fn only_polls(&self) -> bool {
        let configuration = self.configuration();
        configuration.is_learner(self.me)
            || (configuration.is_voter(self.me)
                && (!self.storage_allows_campaign() || self.quarantine_forbids_campaign()))
    }

    /// Whether this peer may campaign. It must be a voter, or a former voter whose removal is not known to be
    /// committed. In addition, neither its storage id (`storage_identity.rs`) nor a quarantine (`quarantine.rs`) may
    /// forbid the campaign.
    ///
    /// A voter that is being removed may have the only log that is recent enough to win an
    /// election. It must then lead until the change is committed (dissertation 4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        self.configurations.is_voter_since(self.commit_index, self.me)
            && self.storage_allows_campaign()
            && !self.quarantine_forbids_campaign()
    }

    /// Counts this peer's own vote, now that it is on disk.
    pub(crate) fn on_own_vote(&mut self, args: &RequestVoteArgs, now: Instant) {
        self.count_vote(self.me, args, now);
    }

    /// Handles a voter's reply to `RequestVote`.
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

    /// Handles a request for a vote or a pre-vote.
    pub(crate) fn handle_request_vote(
        &mut self,
        args: &RequestVoteArgs,
        now: Instant,
    ) -> AfterDurable<RequestVoteReply> {
        // A peer that hears from a leader ignores candidates and their terms, so that a peer that
        // was cut off or removed cannot depose a working leader. The exception is a leadership
        // transfer, which that leader asked for.
        let listens = args.is_transfer || !self.has_live_leader(now);
        let granted = listens && self.storage_allows_vote(args) && self.grants_vote(args, now);
        if listens {
            self.note_candidate(args, now);
        }

        let answer = if granted { "grants" } else { "refuses" };
        let kind = if args.pre_vote { " (pre-vote)" } else { "" };
        let RequestVoteArgs { candidate_id, term, last_log, .. } = args;
        let ours = self.log.last();
        crate::trace!(
            self,
            "VOTE",
            "{answer} S{candidate_id} T{term}{kind} their last={last_log} ours={ours}"
        );

        // A removed candidate may not know of its removal, because no member contacts it any more.
        let candidate_retired = self.is_removal_committed(args.candidate_id);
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

        let is_vote_free =
            self.voted_for.is_none_or(|peer| peer == args.candidate_id) || mistake!(VotesTwice);
        if !is_vote_free || !up_to_date {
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

    /// Whether this peer leads, or has heard from the leader within the shortest election timeout.
    pub(crate) fn has_live_leader(&self, now: Instant) -> bool {
        self.is_leader() || self.election_timer.hears_leader(&self.options, now)
    }

    /// Handles the closing of the connection from `peer`. If `peer` is the leader, its process has
    /// probably exited, so this peer shortens its election timeout.
    pub(crate) fn on_hang_up(&mut self, peer: PeerId, now: Instant) {
        if self.raw_leader().map(PeerId::node) != Some(peer.node()) || self.is_leader() {
            return;
        }
        crate::trace!(self, "VOTE", "S{peer}, which leads, has hung up");
        self.wake.election |= self.election_timer.on_hang_up(self.options.heartbeat_interval, now);
    }

    /// Records that a large message is arriving from the node of `peer`. If `peer` is the leader,
    /// its heartbeats are queued behind that message, so this peer postpones its election.
    ///
    /// The message may belong to another Raft group on that node, so it does not prove that `peer` still leads. It
    /// therefore does not keep this peer from voting for other candidates.
    ///
    /// The postponement is also limited. `sent_at` is the time, on the sender's clock, at which the arriving bytes were
    /// queued. Once `sent_at` has advanced by a whole election timeout, the election is no longer postponed, because a
    /// live leader would have queued a heartbeat during that time. In case `sent_at` never advances,
    /// `TRANSFER_TIMEOUTS_MAX` sets a fixed limit as well.
    pub(crate) fn on_transfer_from(&mut self, peer: PeerId, sent_at: Duration, now: Instant) {
        let is_from_leader = self.raw_leader().map(PeerId::node) == Some(peer.node());
        let limit = self.election_timeout_max() * TRANSFER_TIMEOUTS_MAX;
        let is_recent = self.election_timer.heard_from_leader.is_some_and(|at| now < at + limit);
        if !is_from_leader || !is_recent || self.is_leader() {
            return;
        }

        // `sent_at` has a resolution of `SILENT_AFTER`, so the difference between two values may be too large by that
        // much. Allow for this error.
        let first_sent_at = self.election_timer.transfer.map_or(sent_at, |it| it.first_sent_at);
        if sent_at < first_sent_at + self.election_timeout_max() + SILENT_AFTER {
            self.election_timer.transfer =
                Some(IncomingTransfer { first_sent_at, progress_at: now });
            self.postpone_election(now);
        }
    }

    /// Whether a large message is arriving from the leader's node. That is assumed if such a message has postponed this
    /// peer's election within the shortest election timeout, and the leader has not been heard from since.
    pub(crate) fn is_receiving_from_leader(&self, now: Instant) -> bool {
        let timeout = *self.options.election_timeout.start();
        self.election_timer.transfer.is_some_and(|it| now < it.progress_at + timeout)
    }

    /// Records that the node of `peer` is receiving a large message from this node.
    pub(crate) fn on_transfer_to(&mut self, peer: PeerId, now: Instant) {
        if let Role::Leader { progress } = &mut self.role
            && let Some(follower) = progress.get_mut(&peer)
        {
            follower.on_transfer(now);
        }
    }

    /// Draws and starts a new random election timeout. Every change of role or leader does so.
    pub(super) fn draw_election_timeout(&mut self, now: Instant) {
        self.election_timer.draw(&self.options, self.space.has_room(), now);
        // The new deadline may be earlier than the one that the election thread is waiting for.
        self.wake.election = true;
    }

    /// Restarts the current election timeout.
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
        self.election_timer.start_up_until = None;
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
        self.apply_lag.begin_term();
        self.wake.members = true;
        self.election_timer.deadline = now + self.election_timeout_max();
        self.wake.leader = true;
        self.wake.election = true;
        self.wake.entries_to_send = true;
        let last = self.log.last();
        let commit = self.commit_index;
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

    /// Counts a vote if it belongs to the current candidacy, and moves on when there is a majority.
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

    /// Makes this leader step down if it has not heard from a majority for the longest election timeout. After that
    /// time, every follower that cannot hear the leader has started to campaign. The leader also steps down if its own
    /// disk has stalled.
    fn check_quorum(&mut self, now: Instant) {
        let silence_limit = now.checked_sub(self.election_timeout_max());
        let Role::Leader { progress } = &mut self.role else { return };

        // Assume that the disk of a follower which has stopped replying is full, until the follower reports otherwise.
        // It then does not count among the voters that can store new entries.
        for follower in progress.values_mut().filter(|p| Some(p.last_contact) < silence_limit) {
            follower.room = Some(false);
        }

        let Role::Leader { progress } = &self.role else { return };
        let heard = |peer: PeerId| {
            let is_heard = |p: &super::Progress| Some(p.last_contact) >= silence_limit;
            self.counts_in_majority(peer)
                && (peer == self.me || progress.get(&peer).is_some_and(is_heard))
        };

        if self.is_own_disk_stalled(now) {
            crate::trace!(self, "LEAD", "steps down: its disk has stalled");
            self.become_follower(None, now);
        } else if self.configuration().has_majority(heard) || mistake!(NeverStepsDown) {
            // Check again well within the next timeout.
            self.election_timer.deadline = now + self.election_timeout_min() / 2;
        } else {
            self.become_follower(None, now);
        }
    }
}

#[cfg(test)]
mod tests;
