//! The leader watcher: one thread for each replica, which runs on every leader change and at least every 200 ms.
//!
//! When the leader changes, the thread informs the `Timekeeper`, and triggers a retry of all pending requests. Each
//! time it runs, it also:
//!
//! - expires old events of the change feed, and drives the first group's feed reader;
//! - judges whether the replica is caught up ([`Freshness`]);
//! - samples the replica's [workload](super::workload);
//! - at a leader, appends the [`Maintenance`] entries that are due, and starts key eviction;
//! - wakes the [queue](super::queue), which times out waiting requests.

mod grace;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use oarlock_front_end::mistake::NodeMistake;
use oarlock_sync::threads::Thread;

use self::grace::{GRACE, GRACE_MAX, Grace, Observation};
use crate::service::feed_reader::FeedReader;
use crate::service::freshness::{Freshness, FreshnessMonitor};
use crate::service::leader_cache::Leader;
use crate::service::maintenance::Maintenance;
use crate::service::node::Node;
use crate::service::pending::PendingRequests;
use crate::service::timing::TICK;
use crate::service::workload::STALL_ENTRY_INTERVAL;

/// The body of the thread. When the replica stops, it closes the sender, the timekeeper and the queue. Only the first
/// group passes its `feed_reader`.
pub(super) fn run(
    node: &Arc<Node>,
    requests: &PendingRequests,
    feed_reader: Option<&Arc<FeedReader>>,
) {
    let mut watcher = Watcher {
        node,
        requests,
        last_leader: (0, None),
        freshness: FreshnessMonitor::new(requests.timeout),
        grace: Grace::new(Instant::now()),
        maintenance_in_flight: Arc::default(),
        disk_limits_in_flight: Vec::new(),
    };
    let mut seen = (0, None);
    while node.replicated.raft().stopped().is_none() {
        Thread::checkpoint();
        let had_leader = seen.1.is_some();
        seen = node.replicated.wait_for_leader_change(seen, Instant::now() + TICK);
        match seen.1 {
            Some(_) => watcher.on_leader(seen),
            // The leader was lost. Wake the blocked clients, so that they retry and get the same error as any other
            // command.
            None if had_leader => node.listeners.wake_all(),
            None => {}
        }

        let now = Instant::now();
        if node.pauses.has_just_woken() || !node.replicated.raft().hears_leader() {
            node.change_feed.await_readers(now);
        }
        node.change_feed.expire(now);
        watcher.update_freshness(now);
        if let Some(feed_reader) = feed_reader {
            feed_reader.maintain(now);
        }
        watcher.run_maintenance(now);
        node.queue.tick();
    }
}

struct Watcher<'a> {
    node: &'a Arc<Node>,
    requests: &'a PendingRequests,
    last_leader: Leader,
    freshness: FreshnessMonitor,
    grace: Grace,
    /// Counts the maintenance entries in flight, except `Stall` and `DiskLimit`. Each holds a clone until it has been
    /// applied or has failed. New ones are appended only when no clone is left.
    maintenance_in_flight: Arc<()>,
    /// The disk limits that this leader has appended in its term, oldest first. Each is dropped when its entry has been
    /// applied or has failed.
    disk_limits_in_flight: Vec<Weak<Option<u64>>>,
}

impl Watcher<'_> {
    /// Handles a possibly new leader. If it has changed, informs the timekeeper and resends all pending requests,
    /// because the previous leader may never answer them.
    fn on_leader(&mut self, leader: Leader) {
        if std::mem::replace(&mut self.last_leader, leader) == leader {
            return;
        }

        let (term, id) = leader;
        let leads = id == Some(self.node.me);
        self.node.queue.executor.timekeeper.set_leader(leads.then_some(term));
        self.node.limits.heartbeat.hurry();
        self.node.change_feed.is_of_leader.store(leads, Ordering::Relaxed);
        self.grace.on_new_leader(Instant::now());
        self.disk_limits_in_flight.clear();
        self.requests.retry_all();
        if let Some(on_new_leader) = self.node.on_new_leader.get() {
            on_new_leader();
        }
    }

    /// Looks at the workload, and at a leader appends the [`Maintenance`] that is due.
    fn run_maintenance(&mut self, now: Instant) {
        let Node { me, replicated, queue, workload, limits, .. } = &**self.node;
        let executor = &queue.executor;
        let capacity = &limits.capacity;
        let status = replicated.status();
        workload.observe(&status, now);

        let stalled_for = workload.stalled_for();
        let is_paused = capacity.state.is_expiry_paused();
        let is_held_up = stalled_for.max(workload.uncommitted_for()) >= TICK / 2;
        self.grace.observe(Observation { is_paused, is_held_up }, now);

        let noted_for = self.grace.noted_for(now);
        let is_grace_over = self.grace.is_over(now);
        if is_paused && noted_for < GRACE_MAX + GRACE && status.has_room && queue.is_slot_resting()
        {
            workload.long_work.note_own(now);
        }
        if is_grace_over && (!is_paused || noted_for >= GRACE_MAX) {
            queue.end_rest();
        }
        if status.leader != Some(*me) {
            return;
        }

        if stalled_for.min(noted_for) >= STALL_ENTRY_INTERVAL
            && let Ok(timestamp) = executor.timekeeper.timestamp(status.term)
        {
            self.grace.note_stall(now);
            workload.has_noted_stall.store(true, Ordering::Relaxed);
            executor.append_maintenance(&Maintenance::Stall(timestamp), || ());
        }

        if Arc::strong_count(&self.maintenance_in_flight) == 1 {
            let has_orphans = capacity.state.has_pieces() && !queue.is_uploading();
            let is_pause_over = is_paused && is_grace_over && stalled_for < STALL_ENTRY_INTERVAL;

            let entries = [
                limits.memory_entry(*me, replicated),
                has_orphans.then_some(Maintenance::DropPieces),
                is_pause_over.then_some(Maintenance::Resume),
            ];
            for entry in entries.into_iter().flatten() {
                let in_flight = Arc::clone(&self.maintenance_in_flight);
                executor.append_maintenance(&entry, move || drop(in_flight));
            }
        }
        self.update_disk_limit();
        executor.evictor.evict_if_due();
    }

    /// Appends a new disk limit if the members' capacities have changed.
    ///
    /// An earlier limit can wait behind a slow command for seconds. Its correction is appended without waiting for it,
    /// because the writes that are queued meanwhile would otherwise be checked against the outdated limit.
    fn update_disk_limit(&mut self) {
        let Node { me, replicated, queue, limits, .. } = &**self.node;
        self.disk_limits_in_flight.retain(|limit| limit.strong_count() > 0);
        let newest = self.disk_limits_in_flight.last().and_then(Weak::upgrade);
        let logged = newest.map_or_else(|| limits.capacity.state.disk_limit(), |limit| *limit);

        if let Some(entry @ Maintenance::DiskLimit(limit)) =
            limits.disk_limit_entry(logged, *me, replicated)
        {
            let in_flight = Arc::new(limit);
            self.disk_limits_in_flight.push(Arc::downgrade(&in_flight));
            queue.executor.append_maintenance(&entry, move || drop(in_flight));
        }
    }

    /// Updates the replica's [`Freshness`]. If this is group 1, and the replica has been unable to receive entries for
    /// a whole request timeout, it also disconnects the node's subscribers. Group 1 holds the ACL and the list of
    /// groups. Without its entries, the node cannot tell who may receive a message, or which group's change feed
    /// carries it.
    fn update_freshness(&mut self, now: Instant) {
        let freshness = self.freshness.evaluate(&self.node.replicated, now);
        let is_hidden =
            freshness == Freshness::Stalled && NodeMistake::InvitesWhileStalled.is_made();
        self.node.freshness.set(if is_hidden { Freshness::Late } else { freshness });

        if self.node.is_first_group
            && self.freshness.is_left_behind()
            && !NodeMistake::KeepsBlindSubscribers.is_made()
        {
            self.node.listeners.disconnect_subscribers("this node gets no entries from a leader");
        }
    }
}

/// Closes client, timekeeper and queue when the thread ends, even by a panic.
impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.requests.close();
        self.node.listeners.wake_all();
        self.node.queue.executor.timekeeper.close();
        self.node.queue.close();
    }
}
