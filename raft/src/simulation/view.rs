//! The parts of a peer's state that the simulation's checks read.

use std::time::{Duration, Instant};

use super::Peer;
use crate::configuration::Configuration;
use crate::raft::RoleName;
use crate::replicated::state_machine::StateMachine;
use crate::rules::{HealthIssue, Progress, Role};
use crate::types::{Entry, EntryId, Index, PeerId, Term};

impl<M: StateMachine> Peer<M> {
    /// This peer.
    pub fn id(&self) -> PeerId {
        self.rules.me()
    }

    /// Its `current_term`.
    pub fn current_term(&self) -> Term {
        self.rules.current_term()
    }

    /// Its role.
    pub fn role(&self) -> RoleName {
        match self.rules.role() {
            Role::Follower { .. } => RoleName::Follower,
            Role::PreCandidate { .. } => RoleName::PreCandidate,
            Role::Candidate { .. } => RoleName::Candidate,
            Role::Leader { .. } => RoleName::Leader,
        }
    }

    /// Whether it leads, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.rules.is_leader()
    }

    /// The leader, as far as this peer knows.
    pub fn leader(&self) -> Option<PeerId> {
        self.rules.leader()
    }

    /// Whether it has learned that it was removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.rules.is_removed()
    }

    /// The problem that keeps the peer from taking part, if there is one.
    pub fn health_issue(&self) -> Option<HealthIssue> {
        self.rules.health_issue()
    }

    /// The configuration in force here, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.rules.configuration()
    }

    /// The configuration at its `commit_index`.
    pub fn committed_configuration(&self) -> &Configuration {
        self.rules.committed_configuration()
    }

    /// The last entry its snapshot covers, or will when it is on disk.
    pub fn base(&self) -> EntryId {
        self.rules.log().base()
    }

    /// The last entry of its log.
    pub fn last(&self) -> EntryId {
        self.rules.log().last()
    }

    /// The entries from `from` on.
    pub fn entries_from(&self, from: Index) -> Vec<Entry> {
        self.rules.log().slice(from, usize::MAX, usize::MAX)
    }

    /// The size of its log, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.rules.log().entries_bytes()
    }

    /// Its `commit_index`.
    pub fn commit_index(&self) -> Index {
        self.rules.commit_index()
    }

    /// The index of the last entry that was applied.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.served.machine
    }

    /// The state machine, so that the checks can take its records.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.served.machine
    }

    /// When the peer campaigns, unless its election timer is reset first.
    pub fn election_deadline(&self) -> Instant {
        self.rules.election_timer().0
    }

    /// Whether the peer is still asking the voters whether its data directory was rolled back to an
    /// older copy. Its election timer restarts when that check ends.
    pub fn is_checking_rollback(&self) -> bool {
        self.rules.is_checking_rollback()
    }

    /// The peer's current random election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.rules.election_timer().1
    }

    /// Whether the peer leads and has no reason to refuse a command.
    pub fn accepts_commands(&self) -> bool {
        self.rules.refusal().is_none()
    }

    /// At a leader: the match index of `peer`, and the time of its last reply.
    pub fn progress(&self, peer: PeerId) -> Option<(Index, Instant)> {
        let Role::Leader { progress } = self.rules.role() else { return None };
        progress.get(&peer).map(|p: &Progress| (p.match_index, p.last_contact))
    }

    /// Whether the call has not ended yet.
    pub fn awaits(&self, call: u64) -> bool {
        self.calls.contains_key(&call)
    }

    /// The term in which the pending `call` was sent. Returns `None` if the call has ended, or if
    /// it requests a vote or a pre-vote.
    pub fn sent_in_term(&self, call: u64) -> Option<Term> {
        match self.calls.get(&call)? {
            (_, super::Sent::Chunk(sent)) => Some(sent.term),
            (_, super::Sent::Append(term, _) | super::Sent::TimeoutNow(term)) => Some(*term),
            (_, super::Sent::Vote(_)) => None,
        }
    }
}
