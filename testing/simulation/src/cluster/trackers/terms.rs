//! The leaders, votes and election timeouts of a whole run: invariants 1, 8, 26 and 39.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use oarlock_raft::{Configuration, PeerId, Term};

use super::majority::has_majority;
use crate::engine::invariant::{Checks, Invariant};

/// It is practically impossible for this many consecutive election timeouts to be equal by chance.
const TIMEOUTS_COMPARED: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct TermTracker {
    leaders: BTreeMap<Term, PeerId>,
    /// The candidate that each voter chose in each term.
    votes: BTreeMap<(PeerId, Term), PeerId>,
    /// The votes that a node has forgotten because it lost its data directory, as (voter, term, candidate).
    forgotten_votes: BTreeSet<(PeerId, Term, PeerId)>,
    /// The election timeouts with which the latest processes started.
    recent_timeouts: VecDeque<Duration>,
}

impl TermTracker {
    /// Checks a peer that has just won an election in `configuration`.
    pub(crate) fn check_new_leader(
        &mut self,
        leader: PeerId,
        term: Term,
        configuration: &Configuration,
        checks: &mut Checks,
    ) {
        let first_leader = *self.leaders.entry(term).or_insert(leader);
        checks.require(Invariant::ElectionSafety, first_leader == leader, || {
            format!("S{first_leader} and S{leader} both lead T{term}")
        });

        // Votes are recorded when they are sent. A node that is the only voter sends no message, so its vote for itself
        // is missing from the record.
        let voted_for_leader = |voter| {
            voter == leader
                || self.votes.get(&(voter, term)) == Some(&leader)
                || self.forgotten_votes.contains(&(voter, term, leader))
        };
        let is_elected = has_majority(configuration, voted_for_leader);
        checks.require(Invariant::ElectedByMajority, is_elected, || {
            format!("S{leader} leads T{term} without the votes of a majority of {configuration}")
        });
    }

    /// Checks a vote that `voter` has put into a message.
    pub(crate) fn check_vote(
        &mut self,
        voter: PeerId,
        term: Term,
        candidate: PeerId,
        checks: &mut Checks,
    ) {
        let first_choice = *self.votes.entry((voter, term)).or_insert(candidate);
        checks.require(Invariant::OneVoteATerm, first_choice == candidate, || {
            format!("S{voter} votes for S{first_choice} and for S{candidate} in T{term}")
        });
    }

    /// Records that `voter` has lost its data. It may now vote a second time in a term without violating an invariant.
    /// Its earlier votes still count towards the majorities of the leaders that it elected.
    pub(crate) fn forget_votes_of(&mut self, voter: PeerId) {
        self.votes.retain(|&(peer, term), &mut candidate| {
            if peer == voter {
                self.forgotten_votes.insert((peer, term, candidate));
            }
            peer != voter
        });
    }

    pub(crate) fn record_election_timeout(&mut self, timeout: Duration) {
        self.recent_timeouts.push_back(timeout);
        if self.recent_timeouts.len() > TIMEOUTS_COMPARED {
            self.recent_timeouts.pop_front();
        }
    }

    pub(crate) fn check_timeouts_differ(&self, checks: &mut Checks) {
        if self.recent_timeouts.len() < TIMEOUTS_COMPARED {
            return;
        }
        let first = self.recent_timeouts[0];
        let differ = self.recent_timeouts.iter().any(|&timeout| timeout != first);
        checks.require(Invariant::TimeoutsDiffer, differ, || {
            format!("{TIMEOUTS_COMPARED} election time-outs in a row are {first:?}")
        });
    }
}
