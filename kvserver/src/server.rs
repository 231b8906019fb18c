//! Assembles a node of the store: the replicated state machine, the service that other processes
//! call, and the client that this process's front end uses.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oarlock_front_end::NodeStatus;
use oarlock_front_end::heartbeat::{Attachment, Heartbeat};
use oarlock_front_end::resp::ReplyBudget;
use oarlock_keyspace::Level;
use oarlock_raft::{Cluster, OpenError, Options, PeerId, Raft, Replicated, ReplicatedOptions};
use oarlock_rpc::{Router, Service};
use oarlock_sessions::table::Limits;
use oarlock_storage::Persister;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use crate::machine::KvMachine;
use crate::machine::log_hook::LogHook;
use crate::machine::sharded::{CommandOps, ShardState};
use crate::service::capacity::{Capacity, CapacitySection, CapacityTracker, Host};
use crate::service::client::LocalClient;
use crate::service::evictor::Evictor;
use crate::service::executor::Executor;
use crate::service::freshness::SharedFreshness;
use crate::service::handler::KvService;
use crate::service::in_doubt::WritesInDoubt;
use crate::service::level::manager::{LevelManager, LevelSource};
use crate::service::level::report::LevelReport;
use crate::service::limits::LimitManager;
use crate::service::node::Node;
use crate::service::queue::RequestQueue;
use crate::service::status::StatusReporter;
use crate::service::timekeeper::Timekeeper;
use crate::service::waits::Waits;
use crate::service::workload::WorkloadWatch;

/// The options of a node.
#[derive(Clone, Debug)]
pub struct KvOptions {
    /// The options of the node's Raft peer.
    pub raft: Options,
    /// The log size that triggers a snapshot. The node takes a snapshot when the log since the last snapshot exceeds
    /// both this size and four times the size of that snapshot. On a nearly full disk it does so earlier. With `None`
    /// it never takes one. The labs call this `maxraftstate`. Default: 8 MiB.
    pub snapshot_log_bytes: Option<u64>,
    /// See [`ReplicatedOptions::snapshot_log_bytes_max`]. Default: 512 MiB.
    pub snapshot_log_bytes_max: u64,
    /// Whether a follower forwards a `Kv.Request` to the leader. Default: true.
    pub forward: bool,
    /// How long a request of this node's `LocalClient` waits for a leader and a result. Time in which the leader is
    /// executing a slow command does not count. Default: 2 s, which is well below the time after which Redis clients
    /// retry on their own.
    pub request_timeout: Duration,
    /// The limits of the session table. All nodes must use the same limits.
    pub limits: Limits,
    /// The `host:port` at which each member serves clients, as far as it is known.
    pub client_addrs: BTreeMap<PeerId, String>,
    /// The highest feature level (version of the log's semantics) that this node agrees to. Set it during an upgrade,
    /// so that the nodes can still be downgraded to a build that supports only this level. It never lowers the level
    /// that a store already has, and never keeps a store below [`Level::OLDEST_SERVED`]. Default: none.
    pub hold_level: Option<Level>,
    /// The interval at which the replicas compare digests of their states while this node is the leader: see
    /// [`Replicated::verify_every`]. Default: only on request.
    pub verify_every: Option<Duration>,
    /// The node's memory and disk space: see [`KvServer::set_capacity`]. Default: unknown.
    pub capacity: Option<Capacity>,
    /// Gets the entries that the node applies.
    #[doc(hidden)]
    pub log_hook: Option<Arc<dyn LogHook>>,
    /// The reason why this node must not bootstrap a new cluster, and how to fix that. The node's status and its errors
    /// show this text while the node waits to join a cluster.
    #[doc(hidden)]
    pub objection_to_bootstrap: Option<String>,
    /// Replaces [`Level::OLDEST_SERVED`].
    #[cfg(test)]
    pub(crate) oldest_served: Level,
}

impl Default for KvOptions {
    fn default() -> Self {
        Self {
            raft: Options::default(),
            snapshot_log_bytes: Some(8 << 20),
            snapshot_log_bytes_max: 512 << 20,
            forward: true,
            request_timeout: Duration::from_secs(2),
            limits: Limits::default(),
            client_addrs: BTreeMap::new(),
            hold_level: None,
            verify_every: None,
            capacity: None,
            log_hook: None,
            objection_to_bootstrap: None,
            #[cfg(test)]
            oldest_served: Level::OLDEST_SERVED,
        }
    }
}

impl KvOptions {
    /// The options that the tests of the MIT 6.5840 labs expect. Raft uses the labs' timing, and followers reply
    /// `NotLeader` instead of forwarding. `maxraftstate` is the log size in bytes that triggers a snapshot, and `None`
    /// disables snapshots.
    pub fn lab(maxraftstate: Option<u64>) -> Self {
        Self {
            // Make a new leader append a no-op entry, because it can serve reads only after it has committed an entry
            // of its own term. The labs' key-value tests do not check log indexes, so the extra entry does no harm.
            raft: Options { no_op_on_election: true, ..Options::lab() },
            snapshot_log_bytes: maxraftstate,
            snapshot_log_bytes_max: 0,
            forward: false,
            ..Self::default()
        }
    }

    fn level_manager(
        &self,
        me: PeerId,
        role: &GroupRole,
        machine: &KvMachine,
    ) -> Arc<LevelManager> {
        let source = match &role.first_group {
            None => LevelSource::Offers { hold: self.hold_level },
            Some(first) => LevelSource::FirstGroup {
                level: Arc::clone(&first.inner.node.level_manager.level),
                raft: first.replicated().raft().clone(),
            },
        };
        let oldest_served = cfg_select! {
            test => self.oldest_served,
            _ => Level::OLDEST_SERVED,
        };
        LevelManager::new(me, source, oldest_served, machine)
    }
}

/// What makes a server one of several groups on its node.
#[derive(Default)]
pub struct GroupRole {
    /// The group's replicated state outside its store.
    pub shard_state: Option<Box<dyn ShardState>>,
    /// This node's replica of group 1, which holds the cluster's metadata. Set it for every other group. The store then
    /// adopts the feature level of group 1 instead of negotiating its own.
    pub first_group: Option<KvServer>,
    /// The number of groups that were created before this one. It selects the group's slow-command slot (the permit to
    /// run a slow command). A node has one such slot for every two cores, and consecutive numbers use different slots
    /// if there are enough.
    pub group_number: u64,
}

/// A handle to a running node. Dropping the last handle kills the node.
///
/// If one of the node's threads panics, its Raft peer stops, and the reason names that thread.
#[derive(Clone)]
pub struct KvServer {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<Node>,
    service: Arc<KvService>,
    client: Arc<LocalClient>,
    /// The node's background threads: the leader watcher, the clock thread and the feature level thread. The replica of
    /// group 1 also owns the thread of the node heartbeat, which all groups share.
    threads: Mutex<Vec<Thread>>,
    capacity_section: Mutex<Option<Attachment>>,
}

impl KvServer {
    /// Starts the node `me` of `cluster` from the state in `persister`.
    ///
    /// The connections (`End`) to the other members must accept the RPC methods `Raft.…` and, for forwarding, `Kv.…`.
    ///
    /// A member's address in the configuration is its address for peers, optionally followed by a slash and its address
    /// for clients: `host:port/host:port`.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        options: KvOptions,
    ) -> Result<Self, OpenError> {
        Self::open_group(me, cluster, persister, options, GroupRole::default())
    }

    /// Like [`open`](Self::open), for a group that may be one of several.
    #[doc(hidden)]
    pub fn open_group(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        options: KvOptions,
        role: GroupRole,
    ) -> Result<Self, OpenError> {
        let mut machine = KvMachine::new(options.limits);
        let level_manager = options.level_manager(me, &role, &machine);
        let mut command_ops: CommandOps = |_| None;
        if let Some(shard_state) = role.shard_state {
            command_ops = shard_state.command_ops();
            machine.set_shard_state(shard_state);
        }

        let first = role.first_group.as_ref().map(|first| &first.inner.node);
        let change_feed =
            machine.begin_change_feed(first.map(|first| Arc::clone(&first.listeners)));
        let listeners = machine.listeners();
        let gauges = machine.gauges();
        let command_check = machine.command_check();
        let reporter =
            StatusReporter::new(&machine, options.client_addrs, options.objection_to_bootstrap);
        let settings = Arc::clone(&machine.published_settings);
        let long_work = first.map_or_default(|first| Arc::clone(&first.workload.long_work));
        let workload = WorkloadWatch::new(Arc::clone(&machine.keyspace().long_commands), long_work);
        let host = first
            .map_or_else(|| Host::new(options.capacity), |it| Arc::clone(&it.limits.capacity.host));
        let capacity = CapacityTracker::new(host, Arc::clone(&machine.published_maintenance));
        machine.log_hook = options.log_hook.map(|log_hook| (log_hook, role.group_number + 1));
        let timekeeper = Timekeeper::new(&mut machine, first.is_none());

        let replicated_options = ReplicatedOptions {
            raft: options.raft,
            snapshot_log_bytes: options.snapshot_log_bytes,
            snapshot_log_bytes_max: options.snapshot_log_bytes_max,
            timeout: options.request_timeout,
        };
        let replicated = Replicated::open_in(me, cluster, persister, machine, replicated_options)?;
        replicated.raft().watch_apply_lag();
        replicated.verify_every(options.verify_every);

        let raft = replicated.raft().clone();
        let heartbeat = match first {
            Some(first) => Arc::clone(&first.limits.heartbeat),
            None => Heartbeat::among(raft.clone()),
        };
        let evictor = Evictor::new(replicated.clone(), Arc::clone(&capacity.state), gauges);
        let limits = Arc::new(LimitManager {
            settings,
            capacity,
            heartbeat,
            level_manager: Arc::clone(&level_manager),
            is_first_group: first.is_none(),
        });
        let executor =
            Executor::new(me, &replicated, &limits, &workload, timekeeper, evictor, command_check);
        let in_doubt = WritesInDoubt::new(replicated.clone(), command_ops);
        let slots = first.map_or_default(|first| Arc::clone(&first.queue.slots));
        let node = Node {
            me,
            replicated,
            end_to: Box::new(move |member| raft.end_to(member)),
            queue: RequestQueue::new(executor, in_doubt, slots, role.group_number),
            level_manager,
            limits,
            workload,
            reporter,
            listeners,
            change_feed,
            is_first_group: first.is_none(),
            freshness: SharedFreshness::default(),
            pauses: first.map_or_default(|first| Arc::clone(&first.pauses)),
            reply_budget: first.map_or_default(|first| Arc::clone(&first.reply_budget)),
            on_new_leader: OnceLock::new(),
        };
        let first_group = first.map(|first| first.replicated.raft().clone());
        Self::start(Arc::new(node), first_group, options.request_timeout, options.forward)
    }

    /// Starts the client, the service and the threads of `node`.
    fn start(
        node: Arc<Node>,
        first_group: Option<Raft>,
        request_timeout: Duration,
        forward: bool,
    ) -> Result<Self, OpenError> {
        let me = node.me;
        let _entered = node.replicated.raft().thread_supervisor().enter();
        let was_empty = node.replicated.status().last_index == 0;
        let client = LocalClient::start(Arc::clone(&node), request_timeout)?;
        let leader_watcher =
            Thread::needed(format!("kv{me}-watch")).spawn(client.leader_watcher())?;

        let capacity_section = CapacitySection {
            tracker: Arc::clone(&node.limits.capacity),
            raft: node.replicated.raft().clone(),
            group: node.queue.group,
        };

        // If a further thread cannot be started, dropping `inner` stops the others.
        let inner = Inner {
            node: Arc::clone(&node),
            service: Arc::new(KvService {
                node: Arc::clone(&node),
                forward,
                waits: Waits::default(),
            }),
            client: Arc::new(client),
            threads: Mutex::new(vec![leader_watcher]),
            capacity_section: Mutex::new(Some(
                node.limits.heartbeat.attach(Arc::new(capacity_section)),
            )),
        };
        if node.is_first_group {
            let heartbeat = node.limits.heartbeat.start(me)?;
            inner.threads.lock().push(heartbeat);
        }
        let level_thread = Thread::needed(format!("kv{me}-level")).spawn({
            let node = Arc::clone(&node);
            move || node.keep_level(was_empty)
        })?;
        inner.threads.lock().push(level_thread);

        let keep_time = move || node.keep_time(first_group.as_ref());
        let clock = Thread::needed(format!("kv{me}-clock")).spawn(keep_time)?;
        inner.threads.lock().push(clock);
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The service for the methods `Kv.…`, which is all that clients need.
    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.inner.service) as Arc<dyn Service>
    }

    /// The services for the methods `Raft.…` and `Kv.…`, which the other members need.
    pub fn services(&self) -> Router {
        Router::new().with("Raft", self.inner.node.replicated.service()).with("Kv", self.service())
    }

    /// Charges the replies that all groups of this node send to other nodes to `budget`. Call it before the node accepts
    /// connections from peers. A second call has no effect.
    #[doc(hidden)]
    pub fn limit_replies_to_peers(&self, budget: Arc<ReplyBudget>) {
        _ = self.inner.node.reply_budget.set(budget);
    }

    /// The client for requests from this process.
    pub fn client(&self) -> Arc<LocalClient> {
        Arc::clone(&self.inner.client)
    }

    /// The replicated state machine, which also gives access to the Raft peer.
    pub fn replicated(&self) -> &Replicated<KvMachine> {
        &self.inner.node.replicated
    }

    /// The heartbeat of this node, which all its groups share.
    #[doc(hidden)]
    pub fn heartbeat(&self) -> &Arc<Heartbeat> {
        &self.inner.node.limits.heartbeat
    }

    /// The feature level of this node's state. The leader's feature level is at least as high.
    pub fn level(&self) -> Level {
        self.inner.node.level_manager.level.get()
    }

    /// This node's version and levels.
    pub fn level_report(&self) -> LevelReport {
        self.inner.node.level_manager.report()
    }

    /// The feature level that a node must [offer](LevelReport::offer) in order to join this cluster. It is the level of
    /// this node's state, or a higher level if this node has just proposed a raise. Use
    /// [`LevelQuestion`](crate::LevelQuestion) to ask a node for its offer.
    pub fn required_level(&self) -> Level {
        self.inner.node.level_manager.required()
    }

    /// The current status of this node.
    pub fn status(&self) -> NodeStatus {
        self.inner.node.status()
    }

    /// Reports the node's current memory and disk space. Once all members have done so, the store's
    /// [`SizeLimits`](crate::SizeLimits) are derived from the member with the least memory. The data may grow only to a
    /// size that fits on the disks of a majority of the members.
    pub fn set_capacity(&self, capacity: Capacity) {
        *self.inner.node.limits.capacity.host.capacity.lock() = Some(capacity);
    }

    /// Returns the disk limit if the state exceeds it. That limit is the largest state that the disks of a majority can
    /// hold.
    #[doc(hidden)]
    pub fn exceeded_disk_limit(&self) -> Option<u64> {
        let state = &self.inner.node.limits.capacity.state;
        state.disk_limit().filter(|limit| state.state_bytes() > *limit)
    }

    /// Returns two sizes in bytes: the total state of all groups on this node, and the largest total that this node's
    /// disk can hold.
    #[doc(hidden)]
    pub fn disk_usage(&self) -> Option<(u64, u64)> {
        let (state_bytes, capacity) = self.inner.node.limits.capacity.host.usage()?;
        Some((state_bytes, capacity.state_bytes))
    }

    /// The name of the long command that this node is executing, and for how long it has done so.
    #[doc(hidden)]
    pub fn long_command(&self) -> Option<(&'static str, Duration)> {
        self.inner.node.workload.long_command()
    }

    /// Records the `host:port` at which `member` serves clients.
    pub fn set_client_addr(&self, member: PeerId, addr: String) {
        self.inner.node.reporter.set_client_addr(member, addr);
    }

    /// Stops the node and joins its threads. Pending requests fail. A second call does nothing.
    ///
    /// Must not be called from a thread of the node or of its network.
    pub fn kill(&self) {
        self.inner.kill();
    }
}

impl Inner {
    fn kill(&self) {
        let capacity_section = self.capacity_section.lock().take();
        drop(capacity_section);

        // If the state machine has panicked, that is a bug of this crate, and `kill` raises the
        // panic again here.
        self.node.replicated.raft().kill();
        self.client.close();
        self.service.waits.close();
        self.node.change_feed.close();
        self.threads.lock().drain(..).for_each(Thread::finish_or_raise);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
pub(crate) mod tests;
