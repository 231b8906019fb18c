//! Elections (2A; sections 5.2 and 5.4.1).

use oarlock_lab::{Role, rt, trace};

use super::messages::{RequestVote, RequestVoteReply};
use super::state::{Progress, State};

impl State {
    /// Begins an election if the time-out has passed, and returns the request for the other peers.
    pub(super) fn tick(&mut self) -> Option<RequestVote> {
        if rt::now() < self.election_deadline {
            return None;
        }
        self.reset_election_timer();
        if self.role == Role::Leader {
            return None;
        }

        self.current_term += 1;
        self.voted_for = Some(self.me);
        self.persist();
        self.role = Role::Candidate;
        self.votes = [self.me].into();
        trace!("VOTE", "S{} T{} campaigns", self.me, self.current_term);
        Some(RequestVote {
            term: self.current_term,
            candidate: self.me,
            last_log_index: self.log.last_index(),
            last_log_term: self.log.last_term(),
        })
    }

    pub(super) fn request_vote(&mut self, args: RequestVote) -> RequestVoteReply {
        self.observe_term(args.term);
        let is_free = self.voted_for.is_none_or(|candidate| candidate == args.candidate);
        // The log whose last entry has the higher term is more up to date. The lengths matter only
        // if the last terms are equal.
        let theirs = (args.last_log_term, args.last_log_index);
        let is_up_to_date = theirs >= (self.log.last_term(), self.log.last_index());

        let granted = args.term == self.current_term && is_free && is_up_to_date;
        if granted {
            self.voted_for = Some(args.candidate);
            self.persist();
            self.reset_election_timer();
        }
        let answer = if granted { "grants" } else { "refuses" };
        trace!("VOTE", "S{} T{} {answer} S{}", self.me, self.current_term, args.candidate);
        RequestVoteReply { term: self.current_term, granted }
    }

    pub(super) fn on_vote_reply(
        &mut self,
        peer: usize,
        args: &RequestVote,
        reply: &RequestVoteReply,
    ) {
        if !self.accept_reply(Role::Candidate, args.term, reply.term) || !reply.granted {
            return;
        }
        self.votes.insert(peer);
        if self.votes.len() >= self.majority() {
            trace!("LEAD", "S{} T{} elected", self.me, self.current_term);
            self.role = Role::Leader;
            self.progress.fill(Progress::new(self.log.last_index() + 1));
        }
    }
}
