//! Directories that are lost, set back to an older copy, or mixed up.
//!
//! A majority of the voters keeps what it had: else nothing could be committed any more, and the cluster would wait. A
//! directory is set back only while the leader that it last acknowledged something to runs and can be reached, or a
//! leader's while its followers do, which is the limit that `rules/storage_identity.rs` of `oarlock-raft` names.

use std::time::Duration;

use oarlock_raft::simulation::is_complete;
use oarlock_raft::{HealthIssue, PeerId};
use oarlock_storage::{Persister as _, SimFs, StorageError};

use crate::checks::invariant::Invariant;
use crate::checks::witness::Durable;
use crate::faults::disk::Stop;
use crate::schedule::Event;
use crate::world::World;

/// So long nothing else goes wrong after a directory was set back.
const CALM: Duration = Duration::from_millis(1_500);

/// A copy of a disk.
pub(crate) struct Image(SimFs);

impl Image {
    pub(crate) fn of(disk: &SimFs) -> Self {
        Self(disk.after_kill())
    }
}

impl World {
    /// The directory of a node is removed while it is down.
    pub(crate) fn lose_directory(&mut self, victim: PeerId) {
        if !self.may_lose(victim) {
            return;
        }
        self.stop_node(victim, Stop::Kill);
        self.put_in_place(victim, SimFs::new(), Durable::default());
        self.counts.lost += 1;
        self.note("LOST", &[victim.0], format_args!("S{victim} has lost its directory"));
    }

    /// A node starts from an older copy of its directory.
    pub(crate) fn set_back(&mut self, victim: PeerId) {
        let Some(Image(disk)) =
            self.nodes[&victim].image.as_ref().filter(|_| self.may_lose(victim))
        else {
            return;
        };
        let disk = disk.after_kill();
        // A copy may be of a crash in the middle of recovery, which is another matter.
        let Ok(mut copy) = self.nodes[&victim].open(&disk, self.character.segment_bytes) else {
            return;
        };
        let found = Durable::of(&copy.load());
        drop(copy);
        if !self.leader_remembers(victim, &found) && !self.followers_remember(victim, &found) {
            return;
        }
        if self.nodes.values().any(|node| node.disk.has_failed()) {
            return;
        }
        self.calm_until = self.now + CALM;
        self.cut.clear();
        for node in self.nodes.values_mut() {
            node.doomed = false;
            node.disk.plan_nothing();
            node.disk.set_capacity(None);
        }
        self.stop_node(victim, Stop::Kill);
        self.schedule.lose_answers_of(victim);
        self.put_in_place(victim, disk, found);
        self.counts.set_back += 1;
        self.note("LOST", &[victim.0], format_args!("S{victim} has an older directory"));
        self.after(Duration::from_millis(1), Event::Start { node: victim });
    }

    /// Before it starts from its own directory, every other node is given a copy of its neighbour's by mistake.
    pub(crate) fn mix_up(&mut self, id: PeerId) {
        let node = &self.nodes[&id];
        let Some(neighbour) = self.ids().into_iter().find(|&other| other > id) else { return };
        let copy = self.nodes[&neighbour].disk.after_kill();
        let is_empty = self.nodes[&neighbour].witness.lock().acknowledged == Durable::default();
        if (node.life + id.0) % 4 < 2 || is_empty {
            return;
        }
        let opened = node.open(&copy, self.character.segment_bytes);
        let is_refused = matches!(opened, Err(StorageError::Foreign { .. }));
        drop(opened);
        self.checks.require(Invariant::ForeignDirectoriesRefused, is_refused, || {
            format!("S{id} starts from the directory of S{neighbour}")
        });
    }

    fn put_in_place(&mut self, victim: PeerId, disk: SimFs, holds: Durable) {
        if let Some(unmade) = self.mistake.and_then(crate::mistake::Mistake::unmade) {
            disk.leave_unmade(unmade);
        }
        self.terms.forgets(victim);
        let node = self.node(victim);
        node.disk = disk;
        node.spoken_term = 0;
        node.promised = None;
        node.image = None;
        node.lost = Some(node.witness.lock().acknowledged.clone());
        node.witness.lock().opened(holds);
    }

    /// Whether the cluster works on without what `victim` remembers.
    fn may_lose(&self, victim: PeerId) -> bool {
        let members = self.book.configurations.committed();
        let keeps = |id: &PeerId| {
            let node = &self.nodes[id];
            *id != victim && node.lost.is_none() && !node.is_dead
        };
        let kept = members.voters().iter().filter(|id| keeps(id)).count();
        self.character.no_op_on_election
            && self.character.changes_gap.is_none()
            && self.character.dead_disks_max == 0
            && is_complete(members)
            && self.nodes[&victim].lost.is_none()
            && 2 * kept > members.voters().len()
    }

    /// Whether a leader that runs has heard in its term that `victim` has more than `found`.
    fn leader_remembers(&self, victim: PeerId, found: &Durable) -> bool {
        let Some(running) = &self.nodes[&victim].running else { return false };
        let term = running.peer.current_term();
        self.nodes.values().filter(|node| !node.is_paused(self.now)).any(|node| {
            node.running.as_ref().is_some_and(|leader| {
                let matched = leader.peer.progress(victim).map_or(0, |(matched, _)| matched);
                let has_less = found.hard_state.current_term < term || found.last().index < matched;
                leader.peer.current_term() == term && matched > 0 && has_less
            })
        })
    }

    /// Whether all other nodes follow `victim` in a term that `found` does not have.
    fn followers_remember(&self, victim: PeerId, found: &Durable) -> bool {
        self.nodes.values().filter(|node| node.id != victim).all(|node| {
            node.running.as_ref().filter(|_| !node.is_paused(self.now)).is_some_and(|follower| {
                follower.peer.leader() == Some(victim)
                    && found.hard_state.current_term < follower.peer.current_term()
            })
        })
    }

    /// Nodes without the directory that they had have noticed.
    pub(crate) fn check_lost(&mut self) {
        for node in self.nodes.values().filter(|node| node.lost.is_some()) {
            let Some(running) = &node.running else { continue };
            let (id, trouble) = (node.id, running.peer.health_issue());
            self.checks.require(
                Invariant::LostDirectoriesAreNoticed,
                trouble == Some(HealthIssue::LostMemory),
                || format!("S{id} has lost what it had, and says {trouble:?}"),
            );
        }
    }
}
