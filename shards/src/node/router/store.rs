//! The router as the front end's [`Store`]: all groups of this node as one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::resp::{CaughtUp, Done, Store};
use oarlock_kvserver::{Batch, KeyCounts, Level, LevelReport, Listeners, NodeStatus, Op, Settings};
use oarlock_raft::PeerId;

use super::{Atomicity, Router};
use crate::node::messages::FIRST;
use crate::slots::Slots;

impl Store for Router {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        let transaction = 0..ops.len();
        self.execute_batch(ops, vec![transaction], done);
    }

    fn execute_batch(&self, ops: Vec<Op>, transactions: Vec<Range<usize>>, done: Done) {
        let atomicity = Atomicity::Transactions(transactions);
        if self.groups.view.is_sharded() {
            return self.route(ops, atomicity, None, done);
        }
        self.groups.first_client.execute_with(ops, self.route_if_handed_back(atomicity, done));
    }

    fn execute_shared(&self, ops: Vec<Op>, batch: Batch, done: Done) {
        if self.groups.view.is_sharded() {
            return self.route(ops, Atomicity::Batch(batch), None, done);
        }
        let done = self.route_if_handed_back(Atomicity::Batch(batch.clone()), done);
        self.groups.first_client.execute_shared(ops, batch, done);
    }

    fn settings(&self) -> Settings {
        self.groups.first_client.settings()
    }

    fn settings_changes(&self) -> u64 {
        self.groups.first_client.settings_changes()
    }

    fn slow_log_threshold(&self) -> Option<Duration> {
        Store::slow_log_threshold(&*self.groups.first_client)
    }

    /// The status of the first group, with the keys and bytes of all groups.
    fn status(&self) -> NodeStatus {
        let mut status = self.groups.first.status();
        for server in self.groups.other_servers() {
            let other = server.status();
            status.keys += other.keys;
            status.data_bytes += other.data_bytes;
        }
        status
    }

    fn key_counts(&self) -> KeyCounts {
        let mut counts = self.groups.first_client.key_counts();
        for server in self.groups.other_servers() {
            // The other groups have database 0 only.
            let other = server.client().key_counts();
            counts.keys[0] += other.keys[0];
            counts.expiring[0] += other.expiring[0];
            counts.expired += other.expired;
            counts.pending_deliveries += other.pending_deliveries;
            counts.returned_elements += other.returned_elements;
            counts.data_bytes_peak += other.data_bytes_peak;
        }
        counts
    }

    fn level_report(&self) -> Option<LevelReport> {
        Some(self.groups.first.level_report())
    }

    fn check_level(&self, needed: Level) -> Result<(), String> {
        self.groups.first_client.check_level(needed)?;
        self.groups.other_servers().iter().try_for_each(|other| other.client().check_level(needed))
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        self.groups.first_client.listeners()
    }

    fn catch_up(&self, done: CaughtUp) {
        self.groups.catch_up(done);
    }

    fn slot_leaders(&self) -> Option<Vec<(Slots, PeerId)>> {
        let groups = &self.groups;
        if !groups.view.is_sharded() {
            return None;
        }

        // Every node accepts every command, so any node can stand in for a missing leader.
        let leader_of = |group| groups.leader(group).or(groups.leader(FIRST)).unwrap_or(groups.me);
        let ranges = groups.view.get().ranges();
        Some(ranges.into_iter().map(|(slots, group)| (slots, leader_of(group))).collect())
    }
}
