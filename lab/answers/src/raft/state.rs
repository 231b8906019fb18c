//! The state of Figure 2, its persistence (2C), and the rules for all servers.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use oarlock_lab::rt::{self, Instant};
use oarlock_lab::{ApplyMsg, Index, Inspection, Persister, Role, Term, decode, encode};

use super::log::Log;

/// The range of the random election time-out. A follower campaigns if it hears from no leader for
/// that long. The time-out spans several heartbeats, but is short enough for many elections within
/// the five seconds that the labs allow.
const ELECTION_TIMEOUT_MS: Range<u64> = 400..800;

pub(super) struct State {
    pub(super) me: usize,
    pub(super) persister: Persister,

    // Persistent: a change must be saved before the lock is released.
    pub(super) current_term: Term,
    pub(super) voted_for: Option<usize>,
    pub(super) log: Log,

    pub(super) commit_index: Index,
    pub(super) last_applied: Index,
    pub(super) role: Role,
    pub(super) election_deadline: Instant,
    /// A candidate's votes in the current term.
    pub(super) votes: BTreeSet<usize>,
    /// What a leader knows of each peer.
    pub(super) progress: Vec<Progress>,
}

#[derive(Clone)]
pub(super) struct Progress {
    pub(super) next_index: Index,
    pub(super) match_index: Index,
    /// Whether the leader is still waiting for the peer's reply to the last message. While it is,
    /// new entries are not sent until the reply arrives or the next heartbeat is due. That avoids
    /// sending the same entries again and again.
    pub(super) is_awaited: bool,
    pub(super) heartbeat_at: Instant,
}

impl Progress {
    pub(super) fn new(next_index: Index) -> Self {
        Self { next_index, match_index: 0, is_awaited: false, heartbeat_at: rt::now() }
    }
}

impl State {
    /// A follower with the state that was persisted before the last crash.
    pub(super) fn restore(me: usize, peers: usize, persister: Persister) -> Self {
        let saved = persister.raft_state();
        let (current_term, voted_for, log): (Term, Option<usize>, Log) =
            if saved.is_empty() { Default::default() } else { decode(&saved) };
        Self {
            me,
            persister,
            current_term,
            voted_for,
            // The service has read the snapshot by itself.
            commit_index: log.base_index,
            last_applied: log.base_index,
            log,
            role: Role::Follower,
            election_deadline: rt::now() + election_timeout(),
            votes: BTreeSet::new(),
            progress: vec![Progress::new(1); peers],
        }
    }

    pub(super) fn persist(&self) {
        self.persister.save_raft_state(self.encode());
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        encode(&(self.current_term, self.voted_for, &self.log))
    }

    /// All peers but this one.
    pub(super) fn others(&self) -> impl Iterator<Item = usize> + use<> {
        let me = self.me;
        (0..self.progress.len()).filter(move |&peer| peer != me)
    }

    pub(super) fn majority(&self) -> usize {
        self.progress.len() / 2 + 1
    }

    /// Becomes a follower if a request or a reply has a newer term (section 5.1).
    pub(super) fn observe_term(&mut self, term: Term) {
        if term > self.current_term {
            self.current_term = term;
            self.voted_for = None;
            self.role = Role::Follower;
            self.persist();
        }
    }

    /// Takes note of a request from the leader of `term`. Returns `false` if that leader is stale.
    pub(super) fn accept_leader(&mut self, term: Term) -> bool {
        self.observe_term(term);
        if term < self.current_term {
            return false;
        }
        // A candidate of the same term has lost. It keeps its vote.
        self.role = Role::Follower;
        self.reset_election_timer();
        true
    }

    /// Steps down if the reply has a newer term. Returns whether this peer still has the role and
    /// the term in which it sent the request. If not, the caller must ignore the reply.
    pub(super) fn accept_reply(
        &mut self,
        role: Role,
        request_term: Term,
        reply_term: Term,
    ) -> bool {
        self.observe_term(reply_term);
        self.role == role && self.current_term == request_term
    }

    /// Only three things reset the election timer: a request of the current leader, a vote that is
    /// granted, and the time-out itself.
    pub(super) fn reset_election_timer(&mut self) {
        self.election_deadline = rt::now() + election_timeout();
    }

    /// The next message for the apply channel. There must be one.
    pub(super) fn take_next_to_apply(&mut self) -> ApplyMsg {
        if self.last_applied < self.log.base_index {
            let index = self.log.base_index;
            let term = self.log.base_term;
            self.last_applied = index;
            return ApplyMsg::Snapshot { index, term, snapshot: self.persister.snapshot() };
        }
        self.last_applied += 1;
        let index = self.last_applied;
        let entry = self.log.from(index)[0].clone();
        ApplyMsg::Command { index, term: entry.term, command: entry.command }
    }

    pub(super) fn inspect(&self) -> Inspection {
        Inspection {
            term: self.current_term,
            voted_for: self.voted_for,
            role: self.role,
            commit_index: self.commit_index,
            snapshot_index: self.log.base_index,
            snapshot_term: self.log.base_term,
            log: self.log.from(self.log.base_index + 1).iter().map(|entry| entry.term).collect(),
        }
    }
}

/// Draws a new random time-out for each election, so that two peers do not split the votes again
/// and again (section 5.2).
fn election_timeout() -> Duration {
    Duration::from_millis(rt::random(ELECTION_TIMEOUT_MS))
}
