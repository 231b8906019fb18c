//! The model checker's access to the rules: copying a state, its fingerprint, and its timers.
//!
//! The checker's clock stands still, so no deadline passes by itself. Instead, [`Rules::expire`]
//! moves one deadline to the present, and the ordinary rules then react to it. This file contains
//! no decision of the protocol.

use std::hash::{Hash, Hasher};
use std::time::Instant;

use super::state::snapshots::Snapshots;
use super::{
    ApplyLag, DiskSpace, ElectionTimer, GroupCommit, Role, Rules, StallWatch, StorageIdentity,
    Uncommitted, Unsaved, Verification, Wake,
};
use crate::fingerprint::Hashed;
use crate::message::RequestVoteArgs;
use crate::mutation::Seq;
use crate::types::PeerId;

/// A deadline that the model checker can expire.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// The election timeout. During the rollback check, the time limit of that check. At a leader,
    /// the time after which it has heard from no follower.
    Election,
    /// A new leader's wait for the initial voters.
    Bootstrap,
    /// The time limit of a leadership transfer.
    Transfer,
    /// The time after which this follower is sent a message even if there is nothing new.
    Idle(PeerId),
    /// The time after which this follower is sent a message without entries.
    Heartbeat(PeerId),
}

impl Rules {
    /// A copy of the state in which everything that the checker abstracts from has its initial
    /// value. States that differ only in those parts have equal copies.
    pub(crate) fn abstracted(&self, now: Instant) -> Self {
        let role = match &self.role {
            Role::Leader { progress } => {
                let copies = progress.iter().map(|(id, it)| (*id, it.without_flow_control(now)));
                Role::Leader { progress: copies.collect() }
            }
            other => other.clone(),
        };

        // The new timer has not heard from a leader. So leader stickiness never makes a follower
        // refuse a vote, which would have the same effect as the loss of the request.
        let mut election_timer = ElectionTimer::start(self.me, &self.options, now);
        election_timer.round_to_send = self.election_timer.round_to_send;

        let mut applied = self.applied.clone();
        applied.paused_until = None;

        let mut transfer = self.transfer;
        if let Some(transfer) = &mut transfer {
            transfer.ask_at = transfer.ask_at.map(|_| now);
        }

        Self {
            me: self.me,
            options: self.options.clone(),
            configurations: self.configurations.clone(),
            current_term: self.current_term,
            voted_for: self.voted_for,
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            mutations: self.mutations.clone(),
            commit_index: self.commit_index,
            applied,
            kept: self.kept.clone(),
            role,
            election_timer,
            reads: self.reads.clone(),
            transfer,
            commits_held_until: self.commits_held_until,
            identity: self.abstracted_identity(now),
            must_stop: self.must_stop.clone(),

            // The implementation of `Hash` says why these parts are left out.
            apply_lag: ApplyLag::default(),
            unsaved: Unsaved::default(),
            uncommitted: Uncommitted::default(),
            group_commit: GroupCommit::new(self.options.linger, now),
            space: DiskSpace::default(),
            stall_watch: StallWatch::default(),
            verification: Verification::default(),
            wake: Wake::default(),
        }
    }

    fn abstracted_identity(&self, now: Instant) -> StorageIdentity {
        if !self.tracks_storage_ids() {
            // The rules keep their records about other peers, but base no decision on them.
            return StorageIdentity::default();
        }
        let mut identity = self.identity.clone();
        if let Some(check) = &mut identity.rollback_check {
            check.ask_at = now;
        }
        if !self.is_leader() || self.is_bootstrapped() {
            identity.bootstrap_wait_until = None;
        }
        // This flag is only reported to the operator.
        identity.needs_all_initial_voters = false;
        identity
    }

    /// See `Mutations::renumber`.
    pub(crate) fn renumber_mutations(&mut self) -> Seq {
        self.mutations.renumber()
    }

    /// Sets `Options::append_entries_max`, and returns the previous value.
    pub(crate) fn replace_append_entries_max(&mut self, count: usize) -> usize {
        std::mem::replace(&mut self.options.append_entries_max, count)
    }

    /// Moves the deadline of `timer` to `now`, if that timer is running.
    pub(crate) fn expire(&mut self, timer: Timer, now: Instant) {
        let heartbeat_interval = self.options.heartbeat_interval;
        let silence = self.election_timeout_max() * 2;
        match timer {
            Timer::Election => {
                if let Some(check) = &mut self.identity.rollback_check {
                    check.until = now;
                }
                if let Role::Leader { progress } = &mut self.role {
                    for follower in progress.values_mut() {
                        follower.last_contact -= silence;
                    }
                }
                self.election_timer.deadline = now;
            }
            Timer::Bootstrap => self.identity.bootstrap_wait_until = None,
            Timer::Transfer => {
                if let Some(transfer) = &mut self.transfer {
                    transfer.until = now;
                }
            }
            Timer::Idle(peer) => self.progress_of(peer).expire_idle_time(heartbeat_interval),
            Timer::Heartbeat(peer) => self.progress_of(peer).expire_heartbeat(heartbeat_interval),
        }
    }

    /// Whether this peer is still in the round of votes, pre-votes or polls that has these
    /// arguments.
    pub(crate) fn is_in_round(&self, args: &RequestVoteArgs) -> bool {
        let is_asking = match self.role {
            Role::Follower { .. } => {
                args.pre_vote && (self.is_checking_rollback() || !self.may_campaign())
            }
            Role::PreCandidate { .. } => args.pre_vote,
            Role::Candidate { .. } => true,
            Role::Leader { .. } => false,
        };
        is_asking && args.term == self.current_term + u64::from(args.pre_vote)
    }
}

impl Hash for Rules {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            me,
            configurations,
            current_term,
            voted_for,
            log,
            snapshots,
            mutations,
            commit_index,
            applied,
            kept,
            role,
            election_timer,
            reads,
            transfer,
            commits_held_until,
            identity,
            must_stop,
            // Constant within a scenario.
            options: _,
            // The model does not switch these features on.
            apply_lag: _,
            uncommitted: _,
            verification: _,
            // In the model, memory and disk space are unlimited.
            unsaved: _,
            space: _,
            // Only delays writes and messages, which the checker delays in its own ways.
            group_commit: _,
            // Only reported to the operator.
            stall_watch: _,
            // The model has no sleeping threads. It asks for work after every step.
            wake: _,
        } = self;
        (me, configurations, current_term, voted_for, log, snapshots, mutations).hash(state);
        (commit_index, applied, kept, role, election_timer, reads, transfer).hash(state);
        (commits_held_until, identity, must_stop).hash(state);
    }
}

impl Hash for ElectionTimer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            round_to_send,
            // These fields only decide when the timer expires, and in the model it can expire at
            // any moment.
            random: _,
            timeout: _,
            deadline: _,
            start_up_until: _,
            transfer: _,
            // See `Rules::abstracted`.
            heard_from_leader: _,
        } = self;
        round_to_send.hash(state);
    }
}

impl Hash for Snapshots {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { current, incoming, own } = self;
        (current.as_ref().map(Hashed), incoming, own).hash(state);
    }
}

impl Hash for StorageIdentity {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            storage_id,
            peer_storage_ids,
            last_acknowledged,
            met_early,
            needs_all_initial_voters,
            rollback_check,
            bootstrap_wait_until,
            bootstrapped_by,
            foreign_peer,
            // The model has no connections, so these stay empty.
            listening: _,
            refusals: _,
        } = self;
        (storage_id, peer_storage_ids, last_acknowledged, met_early).hash(state);
        (needs_all_initial_voters, rollback_check, bootstrap_wait_until).hash(state);
        (bootstrapped_by, foreign_peer).hash(state);
    }
}
