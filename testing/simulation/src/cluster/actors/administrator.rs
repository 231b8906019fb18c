//! The simulated administrator, which makes membership changes as `oarlock member` does.
//!
//! It sends a change to a random node, and retries until the change is completed or refused. During
//! the fault phase it gives up after a few seconds, and then usually removes the new members that
//! were still catching up.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use oarlock_raft::{Change, ChangeError, ChangeState, Configuration, PeerId};

use crate::cluster::event::{ChangeAnswer, Event};
use crate::cluster::faults::disk::CrashKind;
use crate::cluster::state::administrator::PendingChange;
use crate::cluster::state::node::Node;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, micros, millis, secs};

/// The most nodes that a run ever has, removed ones included.
const NODES_MAX: u64 = 24;
const VOTERS_MAX: usize = 5;
/// How long a new node takes to start.
const JOIN_DELAY: Range<Duration> = Duration::ZERO..millis(300);
/// The pause before the administrator repeats a request.
const POLL_INTERVAL: Range<Duration> = millis(20)..millis(400);
/// How long the administrator waits at one node for the change to complete.
const WAIT_MAX: Duration = secs(2);
/// The same limit after the faults have ended. It is longer than any change may take.
const HEALED_WAIT_MAX: Duration = secs(10);
/// While there are faults, the administrator abandons a change after this time.
const GIVE_UP_AFTER: Duration = secs(4);
/// An *early change* is a membership change that reaches a leader right after its election. The delay is at most one of
/// these values, chosen at random. With the first value, the change arrives before the leader can have committed
/// anything.
const EARLY_CHANGE_WITHIN: [Duration; 2] = [micros(500), millis(20)];
/// The id of all early changes. Their sender ignores the reply.
const EARLY_CHANGE_ID: u64 = 0;

/// The share of removals that deliberately target the leader.
const REMOVE_LEADER_PERMILLE: u64 = 300;
/// The share of timeouts after which the administrator assumes that the leader is down.
const FORGET_LEADER_PERMILLE: u64 = 300;
/// The share of abandoned changes whose new members are removed again.
const WITHDRAW_PERMILLE: u64 = 700;
/// The share of removed members that the administrator shuts down. The others keep running.
const SHUT_DOWN_PERMILLE: u64 = 500;
/// A peer stops by itself when it learns that it was removed from the cluster. This is the share of such peers that
/// stay down. The others are restarted.
const STAY_DOWN_PERMILLE: u64 = 600;

// Choosing changes.
impl Cluster {
    /// Begins a random change unless one is pending, and schedules the administrator's next
    /// wake-up.
    pub(crate) fn on_administrator_wakes(&mut self) {
        let Some(interval_max) = self.config.membership.interval_max else { return };
        if self.engine.healed {
            return;
        }
        self.engine.schedule_within(interval_max / 10..interval_max, Event::AdministratorWakes);

        if self.administrator.pending.is_none()
            && let Some(change) = self.random_change()
        {
            self.begin_change(change);
        }
    }

    fn random_change(&mut self) -> Option<Change> {
        let current = self.apparent_configuration()?;
        let voters: Vec<PeerId> = current.voters().iter().copied().collect();
        let preferred = self.config.membership.preferred_voters;

        let random = &mut self.engine.random;
        let (additions, removals) = match random.below(16) {
            0..6 if voters.len() < preferred => (preferred - voters.len(), 0),
            0..6 if voters.len() > preferred => (0, 1),
            0..6 => (1, 1),
            6..9 => (1, 0),
            9..11 => (0, 1),
            11 => (random.index(3), 0),
            12 => (0, random.index(3)),
            13 | 14 => (1 + random.index(3), 1 + random.index(3)),
            _ => return Some(self.invalid_change(&current)),
        };

        let mut change = Change::default();
        for _ in 0..removals {
            change = change.removing(self.choose_voter_to_remove(&voters));
        }
        let removed = change.remove.len();
        let additions_max = VOTERS_MAX.saturating_sub(voters.len()) + removed;
        for _ in 0..additions.min(additions_max) {
            let Some(id) = self.choose_node_to_add(&current, &change) else { break };
            change = change.adding(id, format!("S{id}"));
        }

        let leaves_no_voter = voters.len() + change.add.len() == removed;
        (!leaves_no_voter && change != Change::default()).then_some(change)
    }

    /// Builds a membership change that the leader must refuse. The change either adds a member that was removed
    /// earlier, or removes all voters.
    fn invalid_change(&mut self, current: &Configuration) -> Change {
        match current.retired().first() {
            Some(&retired) if self.engine.random.permille(500) => {
                Change::default().adding(retired, "")
            }
            _ => {
                let remove = current.voters().iter().chain(current.outgoing()).copied().collect();
                Change { remove, ..Change::default() }
            }
        }
    }

    /// The cluster's configuration as an administrator would see it. This is the configuration of the running leader
    /// with the highest term or, if there is no leader, of the running peer with the highest term.
    fn apparent_configuration(&self) -> Option<Configuration> {
        let peer = self.nodes.peers().max_by_key(|peer| (peer.is_leader(), peer.current_term()))?;
        let configuration = peer.configuration();
        (!configuration.voters().is_empty()).then(|| configuration.clone())
    }

    fn choose_voter_to_remove(&mut self, voters: &[PeerId]) -> PeerId {
        let leader = voters.iter().copied().find(|&id| self.nodes[id].is_leader());
        let any = self.engine.random.pick(voters);
        leader.filter(|_| self.engine.random.permille(REMOVE_LEADER_PERMILLE)).unwrap_or(any)
    }

    /// Chooses the node that a membership change adds. It reuses a node whose earlier attempt to join has failed, if
    /// there is one, and otherwise creates a node.
    fn choose_node_to_add(&mut self, current: &Configuration, change: &Change) -> Option<PeerId> {
        let is_spare = |node: &&Node| {
            !node.is_decommissioned
                && !current.is_voter(node.id)
                && !current.is_retired(node.id)
                && !change.add.contains_key(&node.id)
        };
        let spares: Vec<PeerId> = self.nodes.iter().filter(is_spare).map(|node| node.id).collect();
        if !spares.is_empty() {
            return Some(self.engine.random.pick(&spares));
        }

        if self.nodes.next_id().0 > NODES_MAX {
            return None;
        }
        let id = self.add_node();
        self.engine.schedule_within(JOIN_DELAY, Event::Start(id));
        Some(id)
    }

    /// Sometimes asks a newly elected leader to remove a voter, before that leader has committed anything. The request
    /// does not go through the simulated administrator, so it can collide with a change that the administrator is
    /// making.
    pub(crate) fn maybe_request_early_change(&mut self, leader: PeerId) {
        let membership = &self.config.membership;
        if self.engine.healed
            || membership.interval_max.is_none()
            || !self.engine.random.permille(membership.early_change_permille)
        {
            return;
        }
        let voters: Vec<PeerId> =
            self.peer(leader).configuration().voters().iter().copied().collect();
        if voters.len() < 2 {
            return;
        }

        let change = Rc::new(Change::default().removing(self.engine.random.pick(&voters)));
        let request = Event::ChangeRequest { node: leader, change_id: EARLY_CHANGE_ID, change };
        let delay_max = self.engine.random.pick(&EARLY_CHANGE_WITHIN);
        self.engine.schedule_within(Duration::ZERO..delay_max, request);
    }
}

// Driving a change to completion.
impl Cluster {
    fn begin_change(&mut self, change: Change) {
        self.engine.record("ADMIN", &[], format_args!("asks for {change:?}"));
        self.administrator.change_id += 1;
        self.administrator.pending = Some(PendingChange {
            change: Rc::new(change),
            began: self.engine.now,
            is_catching_up: false,
        });
        self.request_change();
    }

    /// Sends the pending change to the supposed leader, and schedules the next attempt.
    fn request_change(&mut self) {
        let random_node = self.random_contact();
        let Some(pending) = &self.administrator.pending else { return };

        // Once the faults have ended, skip a presumed leader that is down. A real client would get "connection
        // refused", and try another node immediately.
        let is_reachable = |id: &PeerId| !self.engine.healed || self.nodes[*id].is_running();
        let node = self.administrator.leader_hint.filter(is_reachable).unwrap_or(random_node);
        let change_id = self.administrator.change_id;
        let change = Rc::clone(&pending.change);
        self.engine.send(Event::ChangeRequest { node, change_id, change });

        let timeout = if self.config.membership.administrator_waits {
            self.change_wait_max()
        } else {
            self.engine.random.duration(POLL_INTERVAL)
        };
        self.set_administrator_timeout(timeout);
    }

    fn change_wait_max(&self) -> Duration {
        if self.engine.healed { HEALED_WAIT_MAX } else { WAIT_MAX }
    }

    /// Schedules the administrator's next timeout, and invalidates the previous one.
    fn set_administrator_timeout(&mut self, timeout: Duration) {
        self.administrator.attempt += 1;
        let attempt = self.administrator.attempt;
        self.engine.schedule(timeout, Event::AdministratorTimeout { attempt });
    }

    /// Makes the administrator repeat its request soon. This is needed only in runs in which it waits at a node for the
    /// change to complete, with a long timeout. In the other runs it polls, and so repeats the request soon anyway.
    fn request_change_soon(&mut self) {
        if self.config.membership.administrator_waits {
            let timeout = self.engine.random.duration(POLL_INTERVAL);
            self.set_administrator_timeout(timeout);
        }
    }

    pub(crate) fn on_administrator_timeout(&mut self, attempt: u64) {
        if self.administrator.attempt != attempt {
            return;
        }
        let Some(pending) = &self.administrator.pending else { return };
        if !self.engine.healed && self.engine.now >= pending.began + GIVE_UP_AFTER {
            return self.abandon_change();
        }
        if self.engine.random.permille(FORGET_LEADER_PERMILLE) {
            self.administrator.leader_hint = None;
        }
        self.request_change();
    }

    fn abandon_change(&mut self) {
        let PendingChange { change, is_catching_up, .. } = self.take_pending_change();
        self.engine.count(Counter::ChangesAbandoned);
        self.engine.record("ADMIN", &[], format_args!("abandons {change:?}"));

        let has_learners = is_catching_up && !change.add.is_empty();
        if has_learners && self.engine.random.permille(WITHDRAW_PERMILLE) {
            let remove = change.add.keys().copied().collect();
            self.begin_change(Change { remove, ..Change::default() });
        }
    }

    pub(crate) fn on_change_reply(&mut self, change_id: u64, answer: ChangeAnswer) {
        let Some(pending) = &mut self.administrator.pending else { return };
        if change_id != self.administrator.change_id {
            return;
        }
        match answer {
            Ok(ChangeState::Done(configuration)) => self.complete_change(&configuration),
            Ok(state) => pending.is_catching_up = matches!(state, ChangeState::CatchingUp(_)),
            Err(ChangeError::NotLeader { leader }) => {
                let old_hint = std::mem::replace(&mut self.administrator.leader_hint, leader);
                if leader.is_some() && leader != old_hint {
                    self.request_change();
                } else {
                    self.request_change_soon();
                }
            }
            Err(ChangeError::InProgress { .. } | ChangeError::Unreachable { .. }) => {
                self.request_change_soon();
            }
            Err(error) => {
                self.engine.record("ADMIN", &[], format_args!("is refused: {error}"));
                self.engine.count(Counter::ChangesRefused);
                let change = self.take_pending_change().change;
                self.check_change_refused(&change, &error);
            }
        }
    }

    fn complete_change(&mut self, configuration: &Configuration) {
        self.engine.record("ADMIN", &[], format_args!("done: {configuration}"));
        self.engine.count(Counter::Changes);

        let change = self.take_pending_change().change;
        for &id in change.remove.iter().filter(|&&id| configuration.is_retired(id)) {
            if self.engine.random.permille(SHUT_DOWN_PERMILLE) {
                self.nodes[id].is_decommissioned = true;
                self.crash(id, CrashKind::Kill);
            }
        }
    }

    fn take_pending_change(&mut self) -> PendingChange {
        self.administrator.pending.take().expect("a change is pending")
    }
}

// Handling of membership changes on the nodes.
impl Cluster {
    pub(crate) fn on_change_request(&mut self, node: PeerId, change_id: u64, change: &Change) {
        let now = self.engine.now;
        if self.config.membership.administrator_waits && change_id != EARLY_CHANGE_ID {
            let deadline = now + self.change_wait_max();
            self.peer_mut(node).change_members(change_id, change.clone(), deadline, now);
            return self.after_step(node);
        }

        let answer = self.peer_mut(node).pursue_change(change, now);
        let text = format_args!("S{node} answers {answer:?}");
        self.engine.record("ADMIN", &[node.0, change_id], text);
        // Record this step in the trackers (the simulation's own records of logs and configurations) first, because the
        // answer is checked against them.
        self.check_step(node);
        if let Ok(ChangeState::Done(configuration)) = &answer {
            self.check_change_done(node, change, configuration);
        }
        self.after_step(node);
        self.engine.send(Event::ChangeReply { change_id, answer });
    }

    /// The change for which the administrator was waiting at `node` has completed or failed.
    pub(crate) fn on_change_ended(
        &mut self,
        node: PeerId,
        change_id: u64,
        result: Result<Configuration, ChangeError>,
    ) {
        let text = format_args!("S{node} ends the change with {result:?}");
        self.engine.record("ADMIN", &[node.0, change_id], text);

        if change_id == self.administrator.change_id
            && let Some(pending) = &self.administrator.pending
            && let Ok(configuration) = &result
        {
            let change = Rc::clone(&pending.change);
            self.check_change_done(node, &change, configuration);
        }
        self.engine.send(Event::ChangeReply { change_id, answer: result.map(ChangeState::Done) });
    }

    /// A peer has learned that it was removed, and stops.
    pub(crate) fn on_peer_removed(&mut self, id: PeerId) {
        self.engine.count(Counter::PeersRemoved);
        self.engine.record("LEFT", &[id.0], format_args!("S{id} was removed"));
        let committed = self.logs.configurations.committed();
        self.engine.require(Invariant::RemovedPeersLeave, committed.is_retired(id), || {
            format!("S{id} stops as removed, but the committed configuration is {committed}")
        });

        if self.engine.healed || self.engine.random.permille(STAY_DOWN_PERMILLE) {
            self.nodes[id].is_decommissioned = true;
        }
        self.crash(id, CrashKind::Kill);
        if self.engine.healed {
            // An administrator that was waiting at this node sees its connection close.
            self.request_change();
        }
    }
}
