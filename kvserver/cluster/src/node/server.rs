//! A node with its replicas: starts and stops them, and provides the node's RPC services.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use oarlock_kvserver::heartbeat::Attachment;
use oarlock_kvserver::resp::Store;
use oarlock_kvserver::resp::gateway::GatewayLink;
use oarlock_kvserver::sharding::GroupRole;
use oarlock_kvserver::{KvOptions, KvServer, Level};
use oarlock_raft::{Change, ChangeError, ChangeState, Cluster, Configuration, OpenError, PeerId};
use oarlock_rpc::Service;
use oarlock_storage::{DiskOptions, Persister};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::client_updater::ClientUpdater;
use super::gateway::GatewayService;
use super::host::{Host, PlacementOptions};
use super::links::{Links, MemberService};
use super::local_groups::LocalGroups;
use super::messages::{Overview, SlotOwnership};
use super::operator_service::{OperatorService, overview};
use super::report_collector::{ReportCollector, ReportService};
use super::router::clerk_service::ClerkService;
use super::router::{Router, UnstartedRouter};
use super::shard_state::GroupShardState;
use super::steps::RelayService;
use super::store::NodeStore;
use super::supervisor;
use super::supervisor::directories::group_dirs;
use super::supervisor::hosting::{Alarm, Hosting, ReplicaFactory};
use super::supervisor::leading::LEADERSHIP_TRANSFER_TIMEOUT;
use super::view::SharedView;
use crate::config::{FIRST, GroupId};

/// A running node of the Redis store. Dropping it kills the node.
///
/// If one of the node's threads panics, the node's Raft peers of all groups stop. The reason that they report for
/// stopping names that thread.
pub struct ShardedNode {
    pub(super) groups: Arc<LocalGroups>,
    router: Router,
    /// The node's directory.
    dir: PathBuf,
    /// Receives the supervisor's reason when a group has failed on this node.
    failures: Receiver<String>,
    alarm: Arc<Alarm>,
    /// Dropping this stops the `threads`, and the report collector.
    stop: Mutex<Option<(Sender<()>, Attachment)>>,
    threads: Arc<Mutex<Vec<Thread>>>,
}

impl ShardedNode {
    /// Starts the first group from `persister`, like `KvServer::open`.
    ///
    /// The other groups start in the background, and adopt the feature level of group 1. Each is stored in a
    /// subdirectory of `dir`, which is opened with the options `disk`. Those options also give this node's id.
    pub fn open(
        cluster: Cluster,
        persister: Box<dyn Persister>,
        options: KvOptions,
        dir: &Path,
        disk: DiskOptions,
        placement: PlacementOptions,
    ) -> Result<Self, OpenError> {
        let me = PeerId(disk.node_id);
        let (wake_supervisor, wakeups) = bounded(1);
        let (wake_client_updater, client_updater_wakeups) = bounded(1);
        let view = SharedView::new(vec![wake_supervisor, wake_client_updater]);

        let links = Links::new(cluster.connect);
        let cluster = Cluster { initial: cluster.initial, connect: links.clone() };
        let shard_state = Some(GroupShardState::new(FIRST, Arc::clone(&view)) as _);
        let role = GroupRole { shard_state, ..GroupRole::default() };
        let open = || KvServer::open_group(me, cluster, persister, options.clone(), role);
        let first = oarlock_sync::log_scope::within(Some(FIRST.0), open)?;
        let host = Host::new(placement, dir.to_owned());
        let groups = Arc::new(LocalGroups::new(me, host, first, view));

        let (round_sender, next_rounds) = unbounded();
        let router = Router {
            clients: Arc::clone(&groups.clients),
            next_rounds: round_sender,
            scripts: Arc::default(),
        };

        let (reasons, failures) = bounded(1);
        let alarm = Arc::new(Alarm { reasons, is_lasting: false.into() });
        let client_updater = ClientUpdater::new(Arc::clone(&groups), Arc::clone(&links));
        let factory = ReplicaFactory { links, dir: dir.to_owned(), disk, options };
        let hosting = Hosting::new(Arc::clone(&groups), factory, Arc::clone(&alarm));

        let report_collector =
            groups.first.heartbeat().attach(Arc::new(ReportCollector::new(Arc::clone(&groups))));
        let (stop_sender, stop) = bounded(0);
        let node = Self {
            groups,
            router: router.clone(),
            dir: dir.to_owned(),
            failures,
            alarm,
            stop: Mutex::new(Some((stop_sender, report_collector))),
            threads: Arc::default(),
        };
        let supervisor_stop = stop.clone();
        node.spawn("groups-supervisor", move || {
            supervisor::run(hosting, &wakeups, &supervisor_stop);
        })?;
        let router = UnstartedRouter { router, next_rounds, threads: Arc::clone(&node.threads) };
        node.spawn("groups-updater", move || {
            client_updater.run(router, &client_updater_wakeups, &stop);
        })?;
        Ok(node)
    }

    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let _entered = self.first().replicated().raft().thread_supervisor().enter();
        let thread = Thread::needed(name).spawn(body)?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// This node's member of the first group. The members of that group are the cluster's nodes.
    pub fn first(&self) -> &KvServer {
        &self.groups.first
    }

    /// This node's member of `group`, if it is running.
    pub fn member_of(&self, group: GroupId) -> Option<KvServer> {
        self.groups.server(group)
    }

    /// The node that leads `group`, as far as this node knows.
    pub fn leader_of(&self, group: GroupId) -> Option<PeerId> {
        self.groups.leader(group)
    }

    /// Where the replicas are, and what the controller waits for, as far as this node knows.
    pub fn overview(&self) -> Overview {
        self.overview_knowing(&BTreeSet::new())
    }

    /// Like [`overview`](Self::overview), but the nodes in `answering` are not reported as unreachable. The caller has
    /// just had a reply from them.
    #[doc(hidden)]
    pub fn overview_knowing(&self, answering: &BTreeSet<PeerId>) -> Overview {
        overview(&self.groups, answering)
    }

    /// The level of each group that runs on this node.
    pub fn levels(&self) -> BTreeMap<GroupId, Level> {
        let level_of = |group| Some((group, self.groups.server(group)?.level()));
        self.groups.view.get().groups().into_iter().filter_map(level_of).collect()
    }

    /// All groups, each with the number of its slots, as far as this node has applied their moves.
    pub fn slot_counts(&self) -> BTreeMap<GroupId, usize> {
        self.groups.view.get().slot_counts().clone()
    }

    /// The slots of `group`, according to its member on this node.
    #[doc(hidden)]
    pub fn tenure(&self, group: GroupId) -> SlotOwnership {
        let view = self.groups.view.get();
        SlotOwnership {
            owned: view.owned.get(&group).map_or_default(|owned| owned.ranges().collect()),
            released: view.released.get(&group).cloned().unwrap_or_default(),
        }
    }

    /// Whether slots are moving between groups, as far as this node knows.
    pub fn is_moving(&self) -> bool {
        self.groups.view.get().is_moving()
    }

    /// All groups as one store, for the Redis front end.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::new(NodeStore { router: self.router.clone(), groups: Arc::clone(&self.groups) })
    }

    /// The RPC services for clerks and for `oarlock group`.
    pub fn to_clients(&self) -> oarlock_rpc::Router {
        let clerks = ClerkService { first: self.first().service(), router: self.router.clone() };
        let operators = OperatorService { groups: Arc::clone(&self.groups) };
        oarlock_rpc::Router::new().with("Kv", Arc::new(clerks)).with("Groups", Arc::new(operators))
    }

    /// The RPC service for one connection of a gateway to this node of the cluster `cluster_id`.
    #[doc(hidden)]
    pub fn to_gateway(
        &self,
        link: Arc<GatewayLink>,
        cluster_id: u64,
        details: oarlock_rpc::tcp::GatewayDetails,
    ) -> Arc<dyn Service> {
        Arc::new(GatewayService::new(
            link,
            Arc::clone(&self.groups),
            self.store(),
            cluster_id,
            details,
        ))
    }

    /// The RPC services for other nodes.
    pub fn to_peers(&self) -> oarlock_rpc::Router {
        let members = MemberService { groups: Arc::clone(&self.groups) };
        let reports = ReportService { groups: Arc::clone(&self.groups) };
        let relays = RelayService { groups: Arc::clone(&self.groups) };
        self.first()
            .services()
            .with("Member", Arc::new(members))
            .with("Census", Arc::new(reports))
            .with("Moves", Arc::new(relays))
    }

    /// Whether any group but the first may hold keys. This also looks at the node's directory,
    /// because a node that has just started may not have applied the placement yet.
    pub fn has_other_groups(&self) -> bool {
        let view = self.groups.view.get();
        let has_left = |group: &GroupId| view.controller.has_left(*group);
        view.groups().len() > 1 || !group_dirs(&self.dir).keys().all(has_left)
    }

    /// The Raft membership of each group that has finished its bootstrap, except group 1. Returns `None` unless all
    /// those groups have a leader, and this node has caught up with group 1 since it started.
    pub fn members_of_led_groups(&self) -> Option<Vec<Configuration>> {
        let members_of = |group| match self.groups.healthy_server(group) {
            Some(server) => {
                let raft = server.replicated().raft();
                raft.hears_leader().then(|| raft.configuration())
            }
            None => self.groups.look(|input| input.members(group).cloned()),
        };
        let is_current = self.groups.host.is_current();
        let others = self.groups.view.get().open_groups().into_iter().skip(1);
        is_current.then(|| others.map(members_of).collect())?
    }

    /// Takes the next step of a change of the cluster's nodes, without waiting for it. Only the leader of group 1 can
    /// do that.
    ///
    /// Before a node is removed, its replicas are moved to other nodes. Once that has begun, the removal completes even
    /// if the caller does not call again. The change is done when no group's replicas are moving any more.
    pub fn pursue_change(&self, change: &Change) -> Result<ChangeState, ChangeError> {
        self.groups.pursue_change(change)
    }

    /// Checks whether this node still belongs to other Raft groups, after it was removed from group 1, whose members
    /// are the cluster's nodes. Those groups may still need this node's vote to commit its removal.
    ///
    /// Returns `None` if the node is no longer a running member of any other group, and so is not needed. Otherwise it
    /// is still needed, and the value says whether at least one of those groups has a leader. Without a leader, a group
    /// cannot make progress with the removal.
    pub fn is_needed(&self) -> Option<bool> {
        self.groups.is_needed()
    }

    /// Receives the reason when a group other than group 1 has failed on this node.
    pub fn failed(&self) -> &Receiver<String> {
        &self.failures
    }

    /// Whether a group has failed because its directory is unusable, so that a restart would fail too.
    pub fn has_unusable_directory(&self) -> bool {
        self.alarm.is_lasting.load(Ordering::SeqCst)
    }

    /// Transfers the leadership of all groups but the first to other nodes, in parallel. Call this
    /// before stopping the node.
    pub fn hand_over(&self) {
        Thread::scope(|scope| {
            for server in self.groups.other_servers() {
                let transfer =
                    move || server.replicated().transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT);
                _ = Thread::optional("groups-hand-over").spawn_scoped(scope, transfer);
            }
        });
    }

    /// Stops all groups and waits for all threads. May be called more than once.
    pub fn kill(&self) {
        drop(self.stop.lock().take());
        self.first().kill();

        // Take the threads from the list one at a time. Until the client updater thread has exited, it may still start
        // the router thread and add it to the list.
        let next_thread = || self.threads.lock().pop();
        while let Some(thread) = next_thread() {
            drop(thread);
        }

        // The supervisor has ended, so no further group can be opened.
        for server in self.groups.other_servers() {
            server.kill();
        }
    }
}

impl Drop for ShardedNode {
    fn drop(&mut self) {
        self.kill();
    }
}
