//! Presents all groups as one [`Store`]. The router executes its requests, and its status and settings come from this
//! node's replicas and the other nodes' reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::{BatchRequest, CaughtUp, Destination, Done, Store};
use oarlock_kvserver::sharding::BatchDone;
use oarlock_kvserver::{
    KeyCounts, Level, LevelReport, Listeners, NodeStatus, Op, Settings, SizeLimits,
};
use oarlock_raft::PeerId;
use oarlock_sync::threads::ThreadSupervisor;

use super::local_groups::LocalGroups;
use super::router::Router;
use crate::config::FIRST;
use crate::replicas::observed::Figures;
use crate::slots::Slots;

pub(super) struct NodeStore {
    pub(super) router: Router,
    pub(super) groups: Arc<LocalGroups>,
}

impl Store for NodeStore {
    fn thread_supervisor(&self) -> Option<ThreadSupervisor> {
        Some(self.groups.first.replicated().raft().thread_supervisor().clone())
    }

    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        self.router.execute_with(ops, done);
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        self.router.execute_batch(request, done);
    }

    fn may_lag(&self) -> bool {
        true
    }

    fn is_keeping_up(&self) -> bool {
        self.groups.first_client.is_keeping_up() && !self.groups.view.lacks_first_leader()
    }

    fn is_current(&self) -> bool {
        Store::is_current(&*self.groups.first_client)
    }

    fn last_pause_end(&self, now: Instant) -> Option<Instant> {
        Store::last_pause_end(&*self.groups.first_client, now)
    }

    fn has_leader(&self) -> bool {
        self.groups.first_client.has_leader() || self.groups.view.lacks_first_leader()
    }

    fn must_wait(&self, ops: &[Op]) -> bool {
        self.router.must_wait(ops)
    }

    fn settings(&self) -> Settings {
        self.groups.first_client.settings()
    }

    fn settings_changes(&self) -> u64 {
        self.groups.first_client.settings_changes()
    }

    fn is_reserve_user(&self, name: &str) -> bool {
        Store::is_reserve_user(&*self.groups.first_client, name)
    }

    fn slow_log_threshold(&self) -> Option<Duration> {
        Store::slow_log_threshold(&*self.groups.first_client)
    }

    fn size_limits(&self) -> SizeLimits {
        Store::size_limits(&*self.groups.first_client)
    }

    fn is_working_long(&self) -> bool {
        Store::is_working_long(&*self.groups.first_client)
    }

    fn back_pressure_until(&self, slot: u16, writer: (u64, Waker)) -> Option<Instant> {
        let view = &self.groups.view;
        let group = if view.is_sharded() { view.get().likely_owner(slot) } else { FIRST };
        self.groups.back_pressure_until(group, writer)
    }

    /// The status of the first group, with the keys and bytes of all groups.
    fn status(&self) -> NodeStatus {
        let mut status = self.groups.first.status();
        for figures in self.groups.figures_of_others() {
            status.keys += figures.counts.keys[0];
            status.data_bytes += figures.data_bytes;
        }
        status
    }

    fn local_data_bytes(&self) -> u64 {
        let others = self.groups.other_servers();
        others.iter().chain([&self.groups.first]).map(|server| server.status().data_bytes).sum()
    }

    fn key_counts(&self) -> KeyCounts {
        let mut counts = self.groups.first_client.key_counts();
        for Figures { counts: other, .. } in self.groups.figures_of_others() {
            // The other groups have database 0 only.
            counts.keys[0] += other.keys[0];
            counts.expiring[0] += other.expiring[0];
            counts.expired += other.expired;
            counts.expired_fields += other.expired_fields;
            counts.evicted += other.evicted;
            counts.pending_leases += other.pending_leases;
            counts.returned_elements += other.returned_elements;
            counts.data_bytes_peak += other.data_bytes_peak;
        }
        counts
    }

    fn level_report(&self) -> Option<LevelReport> {
        Some(self.groups.first.level_report())
    }

    fn destination_of(&self, ops: &[Op]) -> Destination {
        self.router.destination_of(ops)
    }

    fn check_level(&self, needed: Level) -> Result<(), String> {
        self.groups.first_client.check_level(needed)
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        self.groups.first_client.listeners()
    }

    fn catch_up(&self, done: CaughtUp) {
        self.groups.catch_up(done);
    }

    fn catch_up_with(&self, slots: &[u16], done: CaughtUp) {
        if let Err(done) = self.groups.clients.catch_up_with_owners(slots, done) {
            self.groups.catch_up(done);
        }
    }

    fn slot_leaders(&self) -> Option<Vec<(Slots, PeerId)>> {
        let groups = &self.groups;
        if !groups.view.is_sharded() {
            return None;
        }

        // Every node accepts every command, so any node can stand in for a missing leader.
        let leader_of = |group| groups.leader(group).or(groups.leader(FIRST)).unwrap_or(groups.me);
        let view = groups.view.get();
        let leaders: BTreeMap<_, _> =
            view.groups().into_iter().map(|it| (it, leader_of(it))).collect();
        Some(view.ranges().into_iter().map(|(slots, group)| (slots, leaders[&group])).collect())
    }
}
