//! Data directories that are lost, rolled back to a backup, or mixed up between nodes.
//!
//! A majority of the voters always keeps its data, since otherwise nothing could be committed.
//!
//! A node can detect that its directory was rolled back only with the help of a running peer that remembers a later
//! state of that node (see `storage_identity.rs` in the Raft crate). So a follower is rolled back only while its leader
//! runs, and a leader only while its followers run.

use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_raft::simulation::{Peer, is_bootstrapped};
use oarlock_storage::{Persister as _, SimFs, StorageError};

use crate::cluster::event::Event;
use crate::cluster::faults::disk::CrashKind;
use crate::cluster::state::node::Node;
use crate::cluster::state::store::Store;
use crate::cluster::trackers::witness::DurableState;
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::millis;

/// After a rollback, faults are suspended for this long, so that the node can learn that it has
/// lost data.
const CALM_AFTER_ROLLBACK: Duration = millis(1_500);

impl Cluster {
    /// Kills `victim` and deletes its data directory, if the cluster can tolerate that.
    pub(super) fn lose_directory(&mut self, victim: PeerId) {
        if !self.can_tolerate_loss_of(victim) {
            return;
        }
        self.crash(victim, CrashKind::Kill);
        self.replace_directory(victim, SimFs::new(), DurableState::default());
        self.engine.count(Counter::DirectoriesLost);
        self.engine.record("LOST", &[victim.0], format_args!("S{victim} has lost its directory"));
    }

    /// Restarts `victim` from its backup, if the cluster can tolerate and detect the rollback.
    pub(super) fn roll_back_directory(&mut self, victim: PeerId) {
        let node = &self.nodes[victim];
        let Some(backup) = &node.disk.backup else { return };
        if !self.can_tolerate_loss_of(victim) {
            return;
        }
        let fs = backup.after_kill();
        // A backup that was taken after a crash during recovery may fail to open.
        let Ok(mut persister) = node.open(&fs, self.config.disk.segment_bytes) else { return };
        let old_state = DurableState::of(&persister.load());
        drop(persister);

        let is_noticed = self.leader_remembers_more(victim, &old_state)
            || self.followers_remember_more(victim, &old_state);
        if !is_noticed || self.nodes.iter().any(|node| node.disk.fs.has_failed()) {
            return;
        }

        self.engine.calm_until = self.engine.now + CALM_AFTER_ROLLBACK;
        self.engine.network.reconnect_all();
        for id in self.nodes.ids() {
            self.nodes[id].disk.clear_faults();
        }

        self.crash(victim, CrashKind::Kill);
        self.lose_replies_of(victim);
        self.replace_directory(victim, fs, old_state);
        self.engine.count(Counter::DirectoriesRolledBack);
        self.engine.record("LOST", &[victim.0], format_args!("S{victim} is rolled back"));
        self.engine.schedule(millis(1), Event::Start(victim));
    }

    /// Checks that node `id` refuses to open the data directory of the node with the next higher id. This is called
    /// before each start of a node, and does the check about half of the time.
    pub(super) fn try_foreign_directory(&mut self, id: PeerId) {
        let node = &self.nodes[id];
        let Some(neighbour) = self.nodes.iter().find(|other| other.id > id) else { return };
        // The incarnation rises by 2 from one start to the next.
        let is_skipped = (node.incarnation + id.0) % 4 < 2;
        let is_empty = neighbour.disk.witness.lock().acknowledged == DurableState::default();
        if is_skipped || is_empty {
            return;
        }

        let opened = node.open(&neighbour.disk.fs.after_kill(), self.config.disk.segment_bytes);
        let is_refused = matches!(opened, Err(StorageError::Foreign { .. }));
        self.engine.require(Invariant::ForeignDirectoriesRefused, is_refused, || {
            format!("S{id} starts from the directory of S{}", neighbour.id)
        });
    }

    /// Replaces the disk of a stopped node with the file system `fs`, which holds `state`. From then on, the checks no
    /// longer expect the node to remember the votes and acknowledgements that it sent earlier.
    pub(crate) fn replace_directory(&mut self, id: PeerId, fs: SimFs, state: DurableState) {
        let fs = self.with_mutant(fs);
        self.terms.forget_votes_of(id);

        let node = &mut self.nodes[id];
        node.highest_sent_term = 0;
        node.last_acknowledged = None;
        node.disk.fs = fs;
        node.disk.backup = None;

        let mut witness = node.disk.witness.lock();
        node.disk.lost_state = Some(witness.acknowledged.clone());
        witness.reset(state);
    }

    /// Whether the cluster keeps working if `victim` loses its data.
    fn can_tolerate_loss_of(&self, victim: PeerId) -> bool {
        let configuration = self.committed_configuration();
        let keeps_data = |id: PeerId| {
            let disk = &self.nodes[id].disk;
            id != victim && disk.lost_state.is_none() && !disk.is_dead
        };
        let intact_voters = configuration.voters().iter().filter(|&&id| keeps_data(id)).count();

        // Raft detects data loss by recording an id for each member's storage. It records those ids only if each new
        // leader appends a no-op entry.
        self.config.raft.no_op_on_election
            && self.config.membership.interval_max.is_none()
            && self.config.faults.dead_disks_max == 0
            && is_bootstrapped(configuration)
            && self.nodes[victim].disk.lost_state.is_none()
            && 2 * intact_voters > configuration.voters().len()
    }

    /// The peer of `node`, if it runs and is not paused.
    fn responsive_peer<'a>(&self, node: &'a Node) -> Option<&'a Peer<Store>> {
        node.peer().filter(|_| node.is_responsive(self.engine.now))
    }

    /// Whether the leader can detect a rollback of `victim` to `backup`. That is the case if the leader of the victim's
    /// current term has seen the victim with a later term or a longer log than `backup` holds.
    fn leader_remembers_more(&self, victim: PeerId, backup: &DurableState) -> bool {
        let Some(term) = self.nodes[victim].peer().map(Peer::current_term) else { return false };
        self.nodes.iter().filter_map(|node| self.responsive_peer(node)).any(|leader| {
            let match_index = leader.progress(victim).map_or(0, |(match_index, _)| match_index);
            let backup_has_less =
                backup.hard_state.current_term < term || backup.last().index < match_index;
            leader.current_term() == term && match_index > 0 && backup_has_less
        })
    }

    /// Whether the followers can detect a rollback of their leader `victim` to `backup`. That is the case if all other
    /// nodes follow `victim` in a later term than the one in `backup`.
    fn followers_remember_more(&self, victim: PeerId, backup: &DurableState) -> bool {
        self.nodes.iter().filter(|node| node.id != victim).all(|node| {
            self.responsive_peer(node).is_some_and(|follower| {
                follower.leader() == Some(victim)
                    && backup.hard_state.current_term < follower.current_term()
            })
        })
    }
}
