//! Starts, creates and deletes this node's replicas of all groups but the first.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use oarlock_kvserver::sharding::GroupRole;
use oarlock_kvserver::{KvOptions, KvServer};
use oarlock_raft::{Cluster, Configuration, OpenError, PeerId, Stopped, TakeSnapshotError};
use oarlock_storage::{DiskOptions, DiskPersister, StorageError};
use oarlock_sync::log_scope;

use super::directories::{group_dir, group_dirs, remove_group_dir};
use crate::config::GroupId;
use crate::node::host::check_memory;
use crate::node::links::{GroupLinks, Links};
use crate::node::local_groups::LocalGroups;
use crate::node::shard_state::GroupShardState;
use crate::replicas::duties::{Activity, Held, HostDuty};

/// How long the supervisor waits before it tries again to create or delete a replica.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a replica keeps running after its group was removed from the cluster. During that time it rejects the
/// requests of nodes that have not learned of the removal yet.
const REMOVAL_DELAY: Duration = Duration::from_secs(5);

/// The maximum size of a log segment file in groups other than group 1. It is small because every group keeps several
/// spare segment files on disk.
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
/// The Raft heartbeat interval of groups other than group 1. It is long because heartbeats are the main cost of an idle
/// group.
///
/// Followers still notice at once when their leader's process dies, because its connections close.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const ELECTION_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_millis(750)..=Duration::from_secs(1);

/// Why a replica cannot start.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl StartError {
    fn is_out_of_space(&self) -> bool {
        matches!(
            self,
            Self::Storage(StorageError::Io { source, .. } | StorageError::NoSpace { source, .. })
                if source.kind() == ErrorKind::StorageFull
        )
    }

    /// Whether the next start would fail in the same way.
    fn is_lasting(&self) -> bool {
        match self {
            Self::Storage(it) => {
                matches!(it, StorageError::Damaged { .. } | StorageError::Foreign { .. })
            }
            Self::Open(it) => !matches!(it, OpenError::Thread(_)),
        }
    }
}

/// Tells the node that it must stop, and why.
pub(in crate::node) struct Alarm {
    pub(in crate::node) reasons: Sender<String>,
    /// Whether a restart would fail again, for example because a directory is damaged or belongs to another node.
    pub(in crate::node) is_lasting: AtomicBool,
}

/// The resources and options that are needed to start a replica.
pub(in crate::node) struct ReplicaFactory {
    pub(in crate::node) links: Arc<Links>,
    /// The node's directory, which contains the directories of the groups.
    pub(in crate::node) dir: PathBuf,
    /// The first group's options, from which those of the other groups are derived.
    pub(in crate::node) disk: DiskOptions,
    pub(in crate::node) options: KvOptions,
}

pub(in crate::node) struct Hosting {
    pub(super) groups: Arc<LocalGroups>,
    factory: ReplicaFactory,
    alarm: Arc<Alarm>,
    /// The replicas that have a directory, and do not run.
    dormant: BTreeMap<GroupId, PeerId>,
    /// When the last attempt to create or delete a replica has failed.
    failed_at: BTreeMap<GroupId, Instant>,
    /// When this node has learned that a group has left.
    left_at: BTreeMap<GroupId, Instant>,
}

impl Hosting {
    pub(in crate::node) fn new(
        groups: Arc<LocalGroups>,
        factory: ReplicaFactory,
        alarm: Arc<Alarm>,
    ) -> Self {
        let dormant = BTreeMap::new();
        Self {
            groups,
            factory,
            alarm,
            dormant,
            failed_at: BTreeMap::new(),
            left_at: BTreeMap::new(),
        }
    }

    /// Tells the node to stop.
    pub(super) fn fail(&self, reason: String) {
        _ = self.alarm.reasons.try_send(reason);
    }

    pub(super) fn has_replicas(&self) -> bool {
        !self.dormant.is_empty() || !self.groups.members().is_empty()
    }

    /// Starts the replicas that have a log in this node's directory. This does not wait until group 1 has a leader,
    /// because the other groups may need these replicas for their quorums before then.
    pub(in crate::node) fn start_stored_replicas(&mut self) {
        for (group, dir) in group_dirs(&self.factory.dir).into_iter().filter(|(_, it)| it.is_dir())
        {
            let Err(error) = self.start_stored(group) else { continue };
            self.alarm.is_lasting.fetch_or(error.is_lasting(), Ordering::SeqCst);

            let fix = format!(
                "\nOnly this replica is affected. If a majority of {group} is running, move {} away and \
                 start the node again: the replica is then recreated",
                dir.display()
            );
            let is_damaged = matches!(error, StartError::Storage(StorageError::Damaged { .. }));
            self.fail(format!("{group}: {error}{}", if is_damaged { &fix } else { "" }));
        }
    }

    fn start_stored(&mut self, group: GroupId) -> Result<(), StartError> {
        let me = self.groups.me;
        let identity = DiskPersister::read_identity(&group_dir(&self.factory.dir, group))?;
        // Take the replica's id from its directory. If the directory belongs to another node's replica, use this node's
        // id instead, so that opening the directory fails with an id mismatch.
        let id = identity.map(|it| PeerId(it.node_id)).filter(|id| id.node() == me).unwrap_or(me);

        let server = self.open(group, id, Configuration::default(), false)?;
        if server.status().last_index > 0 {
            self.groups.insert(group, id, server);
            self.groups.view.wake_watchers();
        } else {
            server.kill();
            self.dormant.insert(group, id);
        }
        Ok(())
    }

    /// Stops the node if one of its replicas has failed.
    pub(in crate::node) fn report_failed_replicas(&self) {
        for (group, member) in self.groups.members() {
            let stopped = member.server.replicated().raft().stopped();
            if let Some(reason) = stopped.filter(|reason| *reason != Stopped::removed()) {
                self.fail(format!("{group}: {reason}"));
            }
        }
    }

    /// Creates the replicas that the desired placement assigns to this node, and deletes the obsolete ones.
    pub(in crate::node) fn reconcile_replicas(&mut self) {
        self.failed_at.retain(|_, time| time.elapsed() < RETRY_DELAY);
        let groups = Arc::clone(&self.groups);
        let me = (groups.me, groups.host.process);

        let duties: Vec<(GroupId, HostDuty)> = groups.look(|input| {
            let others = input.controller.groups().into_iter().skip(1);
            let due = others.filter(|group| !self.failed_at.contains_key(group));
            due.filter_map(|it| Some((it, input.host_duty(me, it, self.held(it))?))).collect()
        });
        for (group, duty) in duties {
            log_scope::within(Some(group.0), || match duty {
                HostDuty::Start { id, initial, may_found } => {
                    self.start(group, id, initial, may_found);
                }
                HostDuty::Delete => self.delete(group, "no longer has a replica on this node"),
            });
        }
        self.delete_departed_groups();
    }

    fn held(&self, group: GroupId) -> Option<Held> {
        let Some(member) = self.groups.member(group) else {
            return self.dormant.get(&group).map(|&id| Held { id, activity: Activity::Dormant });
        };
        let is_removed = member.server.replicated().raft().stopped() == Some(Stopped::removed());
        let activity = if is_removed { Activity::Removed } else { Activity::Running };
        Some(Held { id: member.id, activity })
    }

    /// Starts a replica without a log. If that fails, on a full disk for example, the supervisor tries
    /// again later.
    fn start(&mut self, group: GroupId, id: PeerId, initial: Configuration, may_found: bool) {
        let groups_here = self.groups.members().len() + 2;
        if let Err(reason) = check_memory(self.groups.me, groups_here) {
            log::warn!(target: "MOVE", "with {group}, this node may run out of memory: {reason}");
        }

        // A failed attempt may leave a directory behind.
        self.dormant.insert(group, id);
        match self.open(group, id, initial, may_found) {
            Ok(server) => {
                self.groups.host.note_start();
                log::info!(target: "MOVE", "the group now runs on this node");
                self.dormant.remove(&group);
                self.groups.insert(group, id, server);
                self.groups.view.wake_watchers();
            }
            Err(error) => {
                self.groups.host.note_failed_start(group, error.is_out_of_space());
                log::warn!(target: "MOVE", "cannot start {group}, will try again: {error}");
                self.failed_at.insert(group, Instant::now());
            }
        }
    }

    fn open(
        &self,
        group: GroupId,
        id: PeerId,
        initial: Configuration,
        may_found: bool,
    ) -> Result<KvServer, StartError> {
        let ReplicaFactory { links, dir, disk, options } = &self.factory;
        let connect = Arc::new(GroupLinks { links: Arc::clone(links), group });
        let cluster = Cluster { initial, connect };

        // Each group has its own cluster id, so that its directory cannot be opened as another group's.
        let cluster_id = disk.cluster_id.map(|id| id.wrapping_add(group.0).max(1));
        let segment_bytes = disk.segment_bytes.min(SEGMENT_BYTES_MAX);
        let disk = DiskOptions { node_id: id.0, cluster_id, segment_bytes, ..disk.clone() };

        let mut options = options.clone();
        options.raft.may_found = may_found;
        options.raft.heartbeat_interval = HEARTBEAT_INTERVAL;
        options.raft.election_timeout = ELECTION_TIMEOUT;
        options.objection_to_bootstrap = None;

        let role = GroupRole {
            shard_state: Some(GroupShardState::new(group, Arc::clone(&self.groups.view))),
            first_group: Some(self.groups.first.clone()),
            group_number: group.0.saturating_sub(1),
        };
        log_scope::within(Some(group.0), || {
            let persister = Box::new(DiskPersister::open(&group_dir(dir, group), disk)?);
            Ok(KvServer::open_group(id, cluster, persister, options, role)?)
        })
    }

    /// Deletes the replicas of the groups that left the cluster at least [`REMOVAL_DELAY`] ago.
    fn delete_departed_groups(&mut self) {
        let view = self.groups.view.get();
        let held = self.groups.members().into_keys().chain(self.dormant.keys().copied());
        for group in held.filter(|group| view.controller.has_left(*group)).collect::<Vec<_>>() {
            let is_due =
                self.left_at.entry(group).or_insert_with(Instant::now).elapsed() >= REMOVAL_DELAY;
            if !is_due || self.failed_at.contains_key(&group) {
                continue;
            }
            // Take a snapshot of group 1 first. Otherwise a restarted node could replay the old placement, and route
            // its clients to the deleted group. If the snapshot fails, delete the group anyway: a full disk may have no
            // space for the snapshot until the group is gone.
            let saved = self.groups.first.replicated().take_snapshot(REMOVAL_DELAY);
            if saved.is_err_and(|error| error != TakeSnapshotError::Failed) {
                continue;
            }
            self.left_at.remove(&group);
            self.delete(group, "has left the cluster");
        }
    }

    /// Stops the replica of `group`, and deletes its directory. `why` is the reason for the log message.
    fn delete(&mut self, group: GroupId, why: &str) {
        let Some(Held { id, .. }) = self.held(group) else { return };
        if let Some(server) = self.groups.remove(group) {
            server.kill();
        }
        self.groups.view.wake_watchers();

        let dir = group_dir(&self.factory.dir, group);
        match dir.is_dir().then(|| remove_group_dir(&self.factory.dir, &dir)) {
            Some(Err(error)) if dir.exists() => {
                log::warn!(target: "MOVE", "cannot remove {}: {error}", dir.display());
                self.dormant.insert(group, id);
                self.failed_at.insert(group, Instant::now());
            }
            _ => {
                log::info!(target: "MOVE", "{group} {why}; its directory was deleted");
                self.dormant.remove(&group);
            }
        }
    }
}
