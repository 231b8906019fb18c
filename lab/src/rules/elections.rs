//! The rules of terms, votes and elections.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::change::{Change, names};
use crate::raft::{Index, Inspection, Term};
use crate::record::{Failure, Role};

const PERSISTENT: &str = "Figure 2, persistent state";

pub(super) struct Elections {
    peers: Vec<Peer>,
    leaders: BTreeMap<Term, usize>,
}

#[derive(Clone, Default)]
struct Peer {
    votes: BTreeMap<Term, usize>,
    /// For each term in which the peer was a candidate: the term and the index of its last log
    /// entry at that time.
    campaigns: BTreeMap<Term, (Term, Index)>,
    /// The peer's term and vote at the time of its last reply. Other peers may rely on these, so
    /// they must survive a crash.
    promised: (Term, Option<usize>),
}

impl Elections {
    pub(super) fn new(peers: usize) -> Self {
        Self { peers: vec![Peer::default(); peers], leaders: BTreeMap::new() }
    }

    pub(super) fn note_reply(&mut self, peer: usize, state: &Inspection) {
        let vote = self.peers[peer].votes.get(&state.term).copied();
        self.peers[peer].promised = (state.term, vote);
    }

    pub(super) fn check(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        if change.is_restart {
            self.check_restart(change)?;
        } else if new.term < old.term {
            let what = format!("S{peer} goes back from term {} to term {}", old.term, new.term);
            return Err(Failure::rule_violation("section 5.1", what, &[peer]));
        }
        if new.role != Role::Follower || new.voted_for == Some(peer) {
            self.peers[peer].campaigns.entry(new.term).or_insert_with(|| new.last_entry());
        }
        self.check_vote(change)?;
        if new.role == Role::Leader && !change.stays_leader() {
            self.check_new_leader(change)?;
        }
        Ok(())
    }

    fn check_restart(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let record = &mut self.peers[peer];
        let (term, vote) = record.promised;
        let lost = match (new.term.cmp(&term), vote) {
            _ if change.has_gaps => None,
            (Ordering::Less, _) => {
                Some(format!("in term {}, but it has replied in term {term}", new.term))
            }
            (Ordering::Equal, Some(vote)) if new.voted_for.is_none() => {
                Some(format!("without its vote for S{vote} in term {term}, so it could vote again"))
            }
            _ => None,
        };
        if let Some(lost) = lost {
            return Err(Failure::rule_violation(
                PERSISTENT,
                format!("S{peer} restarts {lost}"),
                &[peer],
            ));
        }

        // Forget the votes that the restart has lost. The peer never revealed them in a reply, so
        // it may vote again in those terms.
        record
            .votes
            .retain(|&term, _| term < new.term || (term == new.term && new.voted_for.is_some()));
        Ok(())
    }

    fn check_vote(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let term = new.term;
        // Some implementations store the leader of the current term in `voted_for`. That is
        // harmless, and does not count as a vote.
        let names_leader =
            new.voted_for.is_some() && new.voted_for.as_ref() == self.leaders.get(&term);
        match (self.peers[peer].votes.get(&term).copied(), new.voted_for) {
            (Some(first), None) => {
                let what = format!(
                    "S{peer} forgets its vote for S{first} while it is still in term {term}"
                );
                Err(Failure::rule_violation("section 5.2", what, &[peer, first]))
            }
            (Some(first), Some(second)) if first != second && !names_leader && !change.has_gaps => {
                let what = format!(
                    "S{peer} votes for S{second} in term {term}, after its vote for S{first}"
                );
                Err(Failure::rule_violation("section 5.2", what, &[peer, second, first]))
            }
            (None, Some(candidate)) => {
                self.peers[peer].votes.insert(term, candidate);
                if names_leader || change.has_gaps {
                    Ok(())
                } else {
                    self.check_candidate(change, candidate)
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that the peer may give its vote to `candidate`.
    fn check_candidate(&self, change: &Change<'_>, candidate: usize) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let term = new.term;
        let Some(&theirs) = self.peers[candidate].campaigns.get(&term) else {
            if change.old.voted_for != Some(candidate) || change.old.term == term {
                return Ok(());
            }
            let what = format!(
                "S{peer} takes its vote for S{candidate} along into term {term}, but a new term \
                 must reset the vote"
            );
            return Err(Failure::rule_violation("Figure 2, `votedFor`", what, &[peer, candidate]));
        };
        let ours = new.last_entry();
        if theirs.max(change.states[candidate].last_entry()) >= ours {
            return Ok(());
        }
        let what = format!(
            "S{peer} votes for S{candidate} in term {term}, though its own log is more up to date: \
             it ends with {}@{}, and that of S{candidate} with {}@{}",
            ours.1, ours.0, theirs.1, theirs.0
        );
        Err(Failure::rule_violation("section 5.4.1", what, &[peer, candidate]).at_index(ours.1))
    }

    fn check_new_leader(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let term = new.term;
        let first = *self.leaders.entry(term).or_insert(peer);
        if first != peer {
            let what =
                format!("two leaders of one term: S{peer} leads term {term}, and so did S{first}");
            return Err(Failure::rule_violation("Figure 3, Election Safety", what, &[peer, first]));
        }

        let has_voted =
            |&voter: &usize| voter == peer || self.peers[voter].votes.get(&term) == Some(&peer);
        let voters: Vec<usize> = (0..self.peers.len()).filter(has_voted).collect();
        if voters.len() >= change.majority() || change.has_gaps {
            return Ok(());
        }
        let what = format!(
            "S{peer} leads term {term} without a majority: in that term it has the votes of {} only",
            names(&voters)
        );
        Err(Failure::rule_violation("section 5.2", what, &[peer]))
    }
}
