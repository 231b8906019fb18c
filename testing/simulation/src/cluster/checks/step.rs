//! The checks of a peer after each of its steps, and of its disk after recovery.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oarlock_raft::simulation::decode_configuration;
use oarlock_raft::{Index, PeerId};

use crate::cluster::event::Event;
use crate::cluster::state::node::{LeaderRecord, Process};
use crate::cluster::state::store::StoreEvent;
use crate::cluster::trackers::levels::is_batch;
use crate::cluster::trackers::locks::LOCK_CLIENT;
use crate::cluster::trackers::majority::has_majority;
use crate::cluster::trackers::witness::DurableState;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis, secs};

/// A leader that hears from no majority for this long must have stepped down. It is twice the
/// longest election timeout.
const SILENCE_MAX: Duration = secs(1);
/// Some faults are timed to hit a leader right after it has appended a new configuration. The delay is at most one of
/// these values, chosen at random.
const FAULT_AFTER_CHANGE_WITHIN: [Duration; 2] = [Duration::ZERO, millis(4)];

impl Cluster {
    /// Checks the invariants for a peer that has just handled an event. Also updates the trackers, which are the
    /// simulation's own records of logs, votes and configurations.
    pub(crate) fn check_step(&mut self, id: PeerId) {
        let Process { peer, leader_record, last_step, .. } = self.nodes[id].running();
        let was_leader = peer.is_leader()
            && leader_record.as_ref().is_some_and(|record| record.term == peer.current_term());
        let has_committed = peer.commit_index() > last_step.commit_index;

        self.check_log_and_indexes(id, was_leader);
        self.check_acknowledged_entry_stays(id);
        if was_leader && has_committed {
            self.check_leader_commit(id);
        }
        self.check_applied_commands(id);

        if was_leader {
            self.check_leader_hears_majority(id);
        } else if self.nodes[id].is_leader() {
            self.on_new_leader(id);
        } else {
            self.nodes[id].running().leader_record = None;
        }
        self.check_snapshot_on_disk(id);

        let Process { peer, last_step, .. } = self.nodes[id].running();
        last_step.term = peer.current_term();
        last_step.commit_index = peer.commit_index();
        last_step.applied = peer.applied();
        if last_step.configuration != *peer.configuration() {
            last_step.configuration = peer.configuration().clone();
            self.on_new_configuration(id);
        }
    }

    fn check_log_and_indexes(&mut self, id: PeerId, was_leader: bool) {
        let Process { peer, log_mirror, last_step, .. } = self.nodes[id].running();
        let checks = &mut self.engine.checks;
        self.logs.check_log(peer, log_mirror, was_leader, checks);

        let term = peer.current_term();
        checks.require(Invariant::TermNeverFalls, term >= last_step.term, || {
            format!("S{id} goes from T{} to T{term}", last_step.term)
        });

        let base = peer.base();
        let last = peer.last();
        let old_commit = last_step.commit_index;
        let commit = peer.commit_index();
        let is_in_range = old_commit.max(base.index) <= commit && commit <= last.index;
        checks.require(Invariant::CommitNeverFalls, is_in_range, || {
            format!("the commit index of S{id} goes {old_commit} → {commit}; log {base}..={last}")
        });

        self.logs.check_commits(peer, log_mirror, old_commit, checks);
        self.logs.check_new_configurations(checks);
    }

    fn check_acknowledged_entry_stays(&mut self, id: PeerId) {
        let Some((term, entry)) = self.nodes[id].last_acknowledged else { return };
        let peer = self.peer(id);
        if term != peer.current_term() {
            return;
        }
        let is_kept = entry.index <= peer.base().index || peer.id_at(entry.index) == Some(entry);
        self.engine.require(Invariant::AcknowledgedStays, is_kept, || {
            format!("S{id} acknowledged {entry} in T{term} and has dropped it")
        });
    }

    /// Checks a leader's new commit index against the configuration that it had before the step.
    fn check_leader_commit(&mut self, id: PeerId) {
        let process = self.nodes[id].process.as_ref().expect("the leader is running");
        let Process { peer, last_step, .. } = process;
        let Some(entry) = peer.id_at(peer.commit_index()) else { return };
        let term = peer.current_term();
        self.engine.require(Invariant::CommittedInOwnTerm, entry.term == term, || {
            format!("S{id} commits {entry} in T{term}")
        });

        let configuration = &last_step.configuration;
        let has_entry = |member: PeerId| self.nodes[member].disk.has_acknowledged(entry);
        let is_durable = has_majority(configuration, has_entry);
        self.engine.require(Invariant::CommittedByMajority, is_durable, || {
            let holders: Vec<PeerId> = self.nodes.ids().filter(|&id| has_entry(id)).collect();
            format!(
                "S{id} commits {entry} in {configuration}, but only {holders:?} have it on disk"
            )
        });
    }

    fn check_applied_commands(&mut self, id: PeerId) {
        let true_time = self.true_unix_time();
        let Process { peer, last_step, .. } = self.nodes[id].running();
        let old_applied = last_step.applied;
        let applied = peer.applied();
        let commit = peer.commit_index();
        let is_in_range = old_applied <= applied && applied <= commit;
        self.engine.require(Invariant::AppliedInOrder, is_in_range, || {
            format!("the applied index of S{id} goes {old_applied} → {applied}; commit={commit}")
        });

        let mut previous_index: Index = old_applied;
        for event in std::mem::take(&mut peer.machine_mut().events) {
            match event {
                StoreEvent::Applied(command) => {
                    let checks = &mut self.engine.checks;
                    let index = command.id.index;
                    let is_next =
                        index > previous_index && self.logs.committed_at(index) == Some(command.id);
                    checks.require(Invariant::AppliedInOrder, is_next, || {
                        format!("S{id} applies {} after index {previous_index}", command.id)
                    });
                    previous_index = index;

                    if self.config.upgrade.is_some() {
                        self.oracle.check_replay(id, &command, checks);
                    }
                    self.oracle.check_applied(id, &command, checks);
                    let request = &command.request;
                    let lock_seq = (request.client == LOCK_CLIENT).then_some(request.seq);
                    self.locks.check_applied(
                        index,
                        lock_seq,
                        command.locks,
                        self.engine.now,
                        checks,
                    );
                    self.locks.check_unix_time(command.locks, true_time, checks);
                    if let Some(states) = &command.queues {
                        let applied = (request, &command.outcome);
                        self.queues.check_applied(index, applied, states, &mut self.engine);
                        self.note_jobs_at(id, states);
                    }
                    if is_batch(request) {
                        self.check_batch_is_known(id, index);
                    }
                }
                StoreEvent::Restored => {
                    self.engine.count(Counter::SnapshotsInstalled);
                    previous_index = 0;
                }
                StoreEvent::Published { is_incremental } => {
                    self.engine.count(Counter::SnapshotsPublished);
                    if is_incremental {
                        self.engine.count(Counter::SnapshotsIncremental);
                    }
                }
            }
        }
    }

    fn on_new_leader(&mut self, id: PeerId) {
        let now = self.engine.now;
        let Process { peer, log_mirror, leader_record, last_step, .. } = self.nodes[id].running();
        let term = peer.current_term();
        let electorate = &last_step.configuration;
        *leader_record = Some(LeaderRecord {
            term,
            last_heard: electorate.members().into_iter().map(|member| (member, now)).collect(),
            conflicts: BTreeMap::new(),
        });

        let checks = &mut self.engine.checks;
        self.terms.check_new_leader(id, term, electorate, checks);
        self.logs.check_new_leader(peer, log_mirror, checks);
        self.terms.check_timeouts_differ(checks);

        let last = peer.last();
        self.engine.count(Counter::Elections);
        let text = format_args!("S{id} T{term} last={last}");
        self.engine.record("LEAD", &[id.0, term, last.index], text);
        self.maybe_request_early_change(id);
    }

    fn check_leader_hears_majority(&mut self, id: PeerId) {
        let now = self.engine.now;
        let Process { peer, leader_record, last_step, .. } = self.nodes[id].running();
        let Some(LeaderRecord { term, last_heard, .. }) = leader_record else { return };
        let is_recent = |time: &Instant| now < *time + SILENCE_MAX;
        let was_heard = |member| member == id || last_heard.get(&member).is_some_and(is_recent);

        // Accept a majority of either the old or the new configuration, because this step may have completed a
        // membership change.
        let old = &last_step.configuration;
        let is_followed =
            has_majority(old, was_heard) || has_majority(peer.configuration(), was_heard);
        self.engine.require(Invariant::LeaderHearsMajority, is_followed, || {
            let heard: Vec<PeerId> =
                old.members().into_iter().filter(|&id| was_heard(id)).collect();
            format!("S{id} leads T{term} of {old}, but heard only {heard:?} in {SILENCE_MAX:?}")
        });
    }

    /// Called when a peer switches to a new configuration. If the peer is the leader, this may
    /// schedule a fault for it.
    fn on_new_configuration(&mut self, id: PeerId) {
        let Process { peer, leader_record, .. } = self.nodes[id].running();
        let configuration = peer.configuration();
        self.engine.record("CONF", &[id.0], format_args!("S{id} {configuration}"));
        let Some(LeaderRecord { last_heard, .. }) = leader_record else { return };

        // Treat a new member as if it had just replied.
        let members = configuration.members();
        last_heard.retain(|member, _| members.contains(member));
        for member in members {
            last_heard.entry(member).or_insert(self.engine.now);
        }

        let fault_permille = self.config.membership.fault_after_change_permille;
        if !self.engine.healed && self.engine.random.permille(fault_permille) {
            let delay_max = self.engine.random.pick(&FAULT_AFTER_CHANGE_WITHIN);
            let fault = Event::FaultAfterChange { leader: id };
            self.engine.schedule_within(Duration::ZERO..delay_max, fault);
        }
    }

    fn check_snapshot_on_disk(&mut self, id: PeerId) {
        let node = &mut self.nodes[id];
        let witness = node.disk.witness.lock();
        let base = witness.acknowledged.base;
        if base.index == 0 {
            return;
        }

        if node.checked_snapshot != base {
            node.checked_snapshot = base;
            let configuration = decode_configuration(&witness.acknowledged.configuration);
            self.logs.check_snapshot(id, base, &configuration, &mut self.engine.checks);
        }
        let committed = self.logs.committed_at(base.index);
        self.engine.require(Invariant::SnapshotWithinApplied, committed == Some(base), || {
            format!("the snapshot of S{id} ends at {base}, but {committed:?} is committed there")
        });
    }

    /// Checks the state that recovery has `found` on a node's disk.
    pub(crate) fn check_recovered(&mut self, id: PeerId, found: DurableState) {
        let node = &self.nodes[id];
        let mut witness = node.disk.witness.lock();
        self.engine.require(Invariant::RecoveredAsAcknowledged, witness.allows(&found), || {
            format!(
                "S{id} recovers {found:?}; acknowledged: {:?}; with the write in progress: {:?}",
                witness.acknowledged,
                witness.with_write_in_progress()
            )
        });

        let term = found.hard_state.current_term;
        self.engine.require(Invariant::TermNeverFalls, term >= node.highest_sent_term, || {
            format!("S{id} restarts in T{term}, but has sent T{}", node.highest_sent_term)
        });
        witness.reset(found);
    }
}
