//! The supervisor thread makes this node's groups match the controller's placement.
//!
//! It opens new groups and removes those that have left. For the groups that this node leads, it
//! adjusts members and leadership (`membership`). While this node leads the first group, it also
//! runs the migrator (`moves`). With a single group, the thread sleeps.

pub(super) mod directories;
pub(super) mod membership;
pub(super) mod memory;
mod moves;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, after, never, select};
use oarlock_kvserver::{KvExtras, KvOptions, KvServer};
use oarlock_raft::{Cluster, Configuration, Stopped, TakeSnapshotError};
use oarlock_storage::{DiskOptions, DiskPersister};
use oarlock_sync::log_scope;

use self::directories::{group_dir, group_dirs, remove_group_dir};
use super::links::{GroupLinks, Links};
use super::local_groups::LocalGroups;
use super::messages::FIRST;
use super::shard_state::GroupShardState;
use super::view::View;
use crate::config::GroupId;
use crate::placement::Placement;

/// How often the supervisor checks the groups, and how often while slots move.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL_MOVING: Duration = Duration::from_millis(50);

/// How long the supervisor waits before it tries again to create a group.
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A group that has left keeps running for this long, to reject the requests of nodes that have
/// not heard of the change yet.
const REMOVAL_DELAY: Duration = Duration::from_secs(5);

/// The groups after the first get small log segments, because each keeps several in reserve.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
/// They also get slow heartbeats, which are the main cost of an idle group. Followers still notice
/// at once when their leader's process dies, because its connections close.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const ELECTION_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_millis(750)..=Duration::from_secs(1);

pub(super) struct Supervisor {
    pub(super) groups: Arc<LocalGroups>,
    pub(super) links: Arc<Links>,
    /// The node's directory, which contains the directories of the groups.
    pub(super) dir: PathBuf,
    /// The first group's options, from which those of the other groups are derived.
    pub(super) disk: DiskOptions,
    pub(super) options: KvOptions,
    /// Gets the reason when a group fails, and the node has to stop.
    pub(super) on_failure: Sender<String>,
}

/// For each group, the time at which something happened to it.
type TimeByGroup = BTreeMap<GroupId, Instant>;

impl Supervisor {
    /// Checks the groups periodically and at each of the `wakeups`, until `stop` is closed.
    pub(super) fn run(&self, wakeups: &Receiver<()>, stop: &Receiver<()>) {
        let mut failed_at = TimeByGroup::new();
        let mut left_at = TimeByGroup::new();

        thread::scope(|scope| {
            let mut migrator: Option<ScopedJoinHandle<'_, ()>> = None;
            loop {
                let view = self.groups.view.get();
                if let Some(placement) = &view.placement {
                    self.open_missing_groups(placement, &mut failed_at);
                    self.remove_departed_groups(&view, &mut left_at);
                    self.check_running_groups(&view);

                    let is_migrating =
                        migrator.as_ref().is_some_and(|thread| !thread.is_finished());
                    if view.is_moving() && self.groups.leads(FIRST) && !is_migrating {
                        migrator = self.spawn_migrator(scope, placement.clone(), stop);
                    }
                }

                let next_check = if view.is_moving() {
                    after(CHECK_INTERVAL_MOVING)
                } else if view.groups().len() > 1 || !left_at.is_empty() {
                    after(CHECK_INTERVAL)
                } else {
                    never()
                };
                select! {
                    recv(wakeups) -> _ => {}
                    recv(next_check) -> _ => {}
                    recv(stop) -> _ => return,
                }
            }
        });
    }

    /// Starts the migrator's thread. If that fails, the next check tries again.
    fn spawn_migrator<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        placement: Placement,
        stop: &'scope Receiver<()>,
    ) -> Option<ScopedJoinHandle<'scope, ()>> {
        thread::Builder::new()
            .name("groups-migrator".to_owned())
            .spawn_scoped(scope, move || moves::carry_out(&self.groups, &placement, stop))
            .ok()
    }

    /// Opens the groups of `placement` that do not run on this node yet.
    ///
    /// If a new group cannot be created, on a full disk for example, the supervisor tries again
    /// later. If an existing group fails to open, the node stops.
    fn open_missing_groups(&self, placement: &Placement, failed_at: &mut TimeByGroup) {
        failed_at.retain(|_, time| time.elapsed() < OPEN_RETRY_DELAY);

        for group in placement.groups() {
            if self.groups.server(group).is_some() || failed_at.contains_key(&group) {
                continue;
            }

            if let Err(reason) = memory::check(self.groups.me, placement.groups().len()) {
                log::warn!(target: "MOVE", "with {group}, this node may run out of memory: {reason}");
            }

            let is_new = !placement.settled.groups().contains_key(&group);
            let open = || self.open_group(group, placement.servers(group), is_new);
            match log_scope::within(Some(group.0), open) {
                Ok(server) => {
                    let tell = || log::info!(target: "MOVE", "the group now runs on this node");
                    log_scope::within(Some(group.0), tell);
                    self.groups.insert(group, server);
                }
                Err(error) if is_new => {
                    log::warn!(target: "MOVE", "cannot start {group}, will try again: {error}");
                    failed_at.insert(group, Instant::now());
                }
                Err(error) => _ = self.on_failure.try_send(format!("{group}: {error}")),
            }
        }
    }

    /// Starts this node's member of `group`. Only a group that `is_new` may be bootstrapped.
    fn open_group(
        &self,
        group: GroupId,
        initial_voters: &[String],
        is_new: bool,
    ) -> Result<KvServer, Box<dyn std::error::Error>> {
        let me = self.groups.me;

        // A node that joined the cluster after the group was created starts without members, and
        // waits for the group's leader to add it.
        let voters = membership::decode_voters(initial_voters);
        let initial = if voters.is_voter(me) { voters } else { Configuration::default() };
        let connect = Arc::new(GroupLinks { links: Arc::clone(&self.links), group });
        let cluster = Cluster { initial, connect };

        // A cluster id of its own keeps a group's directory from being opened as another group's.
        let cluster_id = self.disk.cluster_id.map(|id| id.wrapping_add(group.0).max(1));
        let segment_bytes = self.disk.segment_bytes.min(SEGMENT_BYTES_MAX);
        let disk = DiskOptions { cluster_id, segment_bytes, ..self.disk.clone() };
        let persister = DiskPersister::open(&group_dir(&self.dir, group), disk)?;

        let mut options = self.options.clone();
        options.raft.may_found = is_new;
        options.raft.heartbeat_interval = HEARTBEAT_INTERVAL;
        options.raft.election_timeout = ELECTION_TIMEOUT;

        let mut extras = KvExtras::default();
        extras.shard_state = Some(GroupShardState::new(group, Arc::clone(&self.groups.view)));
        extras.group_number = group.0 - FIRST.0;
        extras.first_group = Some(self.groups.first.clone());
        Ok(KvServer::open_with(me, cluster, Box::new(persister), options, extras)?)
    }

    /// Stops and deletes the groups that left the cluster at least [`REMOVAL_DELAY`] ago.
    fn remove_departed_groups(&self, view: &View, left_at: &mut TimeByGroup) {
        for (group, dir) in group_dirs(&self.dir) {
            if !view.has_left(group) {
                continue;
            }
            if left_at.entry(group).or_insert_with(Instant::now).elapsed() < REMOVAL_DELAY {
                continue;
            }
            // A node that replayed the placement from before would open the group again, empty. A full
            // disk may have no room for the snapshot until the group is gone.
            let saved = self.groups.first.replicated().take_snapshot(REMOVAL_DELAY);
            if saved.is_err_and(|error| error != TakeSnapshotError::Failed) {
                continue;
            }
            left_at.remove(&group);

            if let Some(server) = self.groups.remove(group) {
                server.kill();
            }
            self.groups.view.update(|view| _ = view.owned.remove(&group));

            match remove_group_dir(&self.dir, &dir) {
                Ok(()) => {
                    log::info!(target: "MOVE", "{group} has left the cluster; its folder is removed");
                }
                Err(error) => {
                    log::warn!(target: "MOVE", "cannot remove {}: {error}", dir.display());
                }
            }
        }
    }

    /// Reports a group whose local member has failed. Adjusts the settings, members and leadership of
    /// the groups that this node leads.
    fn check_running_groups(&self, view: &View) {
        let target = membership::Target::new(&self.groups, view);

        for (rank, group) in view.groups().into_iter().enumerate().skip(1) {
            let Some(server) = self.groups.server(group) else { continue };

            let stopped = server.replicated().raft().stopped();
            if let Some(reason) = stopped.filter(|reason| *reason != Stopped::removed()) {
                _ = self.on_failure.try_send(format!("{group}: {reason}"));
            }
            if self.groups.leads(group) {
                self.groups.catch_up_settings(group);
                target.adjust(group, rank, &server);
            }
        }
    }
}
