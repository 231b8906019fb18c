//! The state that all connections share: the store, the options, the client list, and the counters
//! for `INFO`.

pub(super) mod account;
pub(super) mod admin_right;
pub(super) mod announcer;
pub(super) mod audit;
pub(super) mod awaited;
mod channel_pattern;
pub(super) mod clients;
pub(super) mod cluster_query;
pub(super) mod consumers;
pub(super) mod denials;
pub(super) mod drops;
pub(super) mod figures;
pub(super) mod gateways;
pub(super) mod health;
pub(super) mod kills;
pub(super) mod latency;
pub(super) mod master;
pub(super) mod monitor;
mod pause;
pub(super) mod question;
mod rates;
pub(super) mod reply_budget;
pub(super) mod role;
pub(super) mod saving;
pub(super) mod slow_log;
pub(super) mod subscriptions;
pub(super) mod tallies;
mod tls_addrs;
pub(super) mod tracking;
pub(super) mod users;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Wake;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_keyspace::TrackingId;
use oarlock_keyspace::commands::{CommandError, CommandId};
use oarlock_keyspace::key::slot_of;
use oarlock_raft::{PeerId, memory};
use parking_lot::Mutex;

use self::account::{MemoryAccount, UNIT_BYTES};
use self::audit::Audit;
use self::awaited::{AwaitedKeys, Barrier};
use self::clients::{Client, Clients, cannot_push};
use self::cluster_query::ClusterQueries;
use self::consumers::ClientHosts;
use self::denials::Denials;
use self::drops::{DropReason, Drops};
use self::figures::{FrontEndFigures, RequestStats};
use self::gateways::{ConnectedGateway, Gateways, Presence};
use self::health::{HealthSource, HealthSummary};
use self::kills::Kills;
use self::latency::{Calls, Spike, Spikes};
use self::master::NamedMaster;
use self::pause::Pause;
use self::question::{Findings, Question};
use self::rates::Rate;
use self::reply_budget::ReplyBudget;
use self::role::{NodeRole, Role};
use self::saving::{Saver, Saving};
use self::slow_log::{SlowCommand, SlowLog};
use self::subscriptions::{Subscriber, Subscriptions};
use self::tls_addrs::TlsAddrs;
use self::tracking::Tracking;
use self::users::KnownUsers;
use super::Store;
use super::event_queue::ClientHandle;
use crate::error::ExecuteError;
use crate::listeners::Listeners;
use crate::listeners::caches::{CacheCounts, TableLimits};
use crate::listeners::monitor_buffers::MonitorBuffers;
use crate::status::NodeStatus;

/// How long the front end waits before it retries a failed request on its own initiative.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The limit on client memory never reduces the maximum number of clients below this.
const CLIENTS_MIN: usize = 1000;
/// The table of keys that clients cache may use the client memory limit divided by this number.
/// That memory comes on top of the limit.
const TRACKING_SHARE_DIVISOR: usize = 4;
/// Three more kinds of data may each use the client memory limit divided by this number, on top of
/// the limit: other nodes' subscriber counts (*tallies*), the results of cluster queries, and the
/// subscriptions of gateways.
const TALLY_SHARE_DIVISOR: usize = 4;

/// The options of a front end.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// The password of the default user, until `ACL SETUSER` sets other passwords. With `None`, no
    /// password is required.
    pub password: Option<String>,
    /// The most clients at a time. Default: 10,000. Beyond 1,000, each client also needs 8 KiB of
    /// `clients_bytes_max`.
    pub clients_max: usize,
    /// The most memory that all clients together may hold, in bytes: their connections, input,
    /// commands, transactions and replies. Beyond it, the client that holds the most gets errors
    /// for its commands, and is disconnected. Default: 1 GiB.
    pub clients_bytes_max: usize,
    /// A client that reads nothing of its replies for this long is disconnected. Default:
    /// [`Duration::MAX`], so that a client is kept as long as there is memory for it.
    pub write_timeout: Duration,
    /// How long a shutdown waits for commands in flight to be answered. Default: 3 s.
    pub shutdown_grace: Duration,
    /// The number of event loops; 0 counts as 1. Only commands of the same event loop share a
    /// request to the store, so more loops make smaller batches. Default: half the processors, at
    /// most four.
    pub threads: usize,
}

impl Default for RespOptions {
    fn default() -> Self {
        Self {
            password: None,
            clients_max: 10_000,
            clients_bytes_max: 1 << 30,
            write_timeout: Duration::MAX,
            shutdown_grace: Duration::from_secs(3),
            threads: thread::available_parallelism().map_or(1, |n| (n.get() / 2).clamp(1, 4)),
        }
    }
}

impl RespOptions {
    /// Idle connections may take half of the clients' memory.
    fn affordable_clients(&self) -> usize {
        let affordable = self.clients_bytes_max / 2 / UNIT_BYTES;
        self.clients_max.min(affordable.max(CLIENTS_MIN))
    }
}

/// The state of a front end that all its connections share.
pub struct FrontEnd {
    pub(super) store: Arc<dyn Store>,
    pub(super) listeners: Option<Arc<Listeners>>,
    pub(super) role: Box<dyn Role>,
    /// The gateways that are connected to this node.
    pub(super) gateways: Gateways,
    /// The options at startup. The current limits on clients are in `clients_max` and `memory`.
    pub(super) options: RespOptions,
    clients_max: AtomicUsize,
    pub(super) clients: Clients,
    pub(super) client_hosts: Arc<ClientHosts>,
    pub(super) users: Arc<KnownUsers>,
    pub(super) denials: Denials,
    pub(super) audit: Audit,
    pub(super) subscriptions: Arc<Subscriptions>,
    /// The subscriptions of clients at the Sentinel address. They receive no messages that clients
    /// publish.
    sentinel_subscriptions: Arc<Subscriptions>,
    pub(super) cluster_queries: ClusterQueries,
    pub(super) awaited: AwaitedKeys,
    pub(super) kills: Arc<Kills>,
    pub(super) pause: Pause,
    /// Whether a promoted standby has replaced this cluster, so that writes are refused.
    is_replaced: AtomicBool,
    pub(super) monitor_buffers: Arc<MonitorBuffers>,
    pub(super) saving: Saving,
    pub(super) stats: Stats,
    /// When each command was last sent with keys in several hash slots.
    pub(super) cross_slot_commands: Mutex<BTreeMap<&'static str, Instant>>,
    pub(super) memory: Arc<MemoryAccount>,
    reply_budget: Arc<ReplyBudget>,
    pub(super) started: Instant,
    pub(super) master: NamedMaster,
    tls_addrs: TlsAddrs,
    /// The path and the file mode of the Unix socket, if clients can connect to one.
    pub(super) unix_socket: OnceLock<(PathBuf, u32)>,
    shows_one_master: AtomicBool,
    health: OnceLock<HealthSource>,
}

impl FrontEnd {
    /// A front end for `store`, without clients.
    pub fn new(store: Arc<dyn Store>, options: RespOptions) -> Arc<Self> {
        Self::with_role(store, options, Box::new(NodeRole), Subscriptions::default())
    }

    /// The part of the clients' memory budget that limits the replies to gateways and to other nodes.
    #[doc(hidden)]
    pub fn reply_budget(&self) -> &Arc<ReplyBudget> {
        &self.reply_budget
    }

    pub(super) fn with_role(
        store: Arc<dyn Store>,
        options: RespOptions,
        role: Box<dyn Role>,
        subscriptions: Subscriptions,
    ) -> Arc<Self> {
        let listeners = store.listeners();
        let account = Arc::new(MemoryAccount::new(options.clients_bytes_max));
        Arc::new(Self {
            role,
            gateways: Gateways::default(),
            monitor_buffers: listeners
                .as_ref()
                .map_or_default(|it| Arc::clone(&it.monitor_buffers)),
            listeners,
            users: KnownUsers::new(Arc::clone(&store), options.password.as_deref()),
            denials: Denials::default(),
            audit: Audit::default(),
            store,
            reply_budget: Arc::new(ReplyBudget::new(Arc::clone(&account))),
            memory: account,
            clients_max: AtomicUsize::new(options.affordable_clients()),
            options,
            clients: Clients::default(),
            client_hosts: Arc::default(),
            subscriptions: Arc::new(subscriptions),
            sentinel_subscriptions: Arc::default(),
            cluster_queries: ClusterQueries::default(),
            awaited: AwaitedKeys::default(),
            kills: Arc::default(),
            pause: Pause::default(),
            is_replaced: AtomicBool::new(false),
            saving: Saving::default(),
            stats: Stats::default(),
            cross_slot_commands: Mutex::default(),
            started: Instant::now(),
            master: NamedMaster::default(),
            tls_addrs: TlsAddrs::default(),
            unix_socket: OnceLock::new(),
            shows_one_master: AtomicBool::new(false),
            health: OnceLock::new(),
        })
    }

    /// Applies `clients_max` and `clients_bytes_max` from `options`.
    ///
    /// Lowering the number of clients disconnects none. If the clients exceed a lowered memory
    /// limit, eviction starts in the next round of any event loop.
    #[doc(hidden)]
    pub fn resize(&self, options: &RespOptions) {
        self.clients_max.store(options.affordable_clients(), Ordering::Relaxed);
        self.memory.resize(options.clients_bytes_max);
    }

    /// The most clients at a time.
    pub(super) fn clients_max(&self) -> usize {
        self.clients_max.load(Ordering::Relaxed)
    }

    /// Adds a client with its remote and local address. Returns `None` if the client list is full.
    pub(super) fn add_client(
        &self,
        addrs: Option<(String, String)>,
        handle: Option<ClientHandle>,
    ) -> Option<Arc<Client>> {
        let (client, displaced) =
            self.clients.add(self.clients_max(), !self.needs_password(), addrs, handle)?;
        if let Some(displaced) = displaced {
            self.record_displaced(&displaced.addr);
            displaced.disconnect();
        }
        Some(client)
    }

    /// Makes `CLUSTER` report one master for all slots, however many groups the store has.
    ///
    /// A cluster client that combines all masters' replies to `DBSIZE`, `KEYS` or `SCAN` then sees
    /// each key once.
    pub fn show_one_master(&self) {
        self.shows_one_master.store(true, Ordering::Relaxed);
    }

    /// The slot ranges and their masters, as reported to cluster clients. `None` if one master has
    /// all slots.
    pub(super) fn slot_masters(&self) -> Option<Vec<(Range<u16>, PeerId)>> {
        self.store.slot_leaders().filter(|_| !self.shows_one_master.load(Ordering::Relaxed))
    }

    /// Sets the TLS-only address of `member`: `host:port`, or `:port` to use the host of its client
    /// address.
    ///
    /// These addresses are advertised to the clients of
    /// [the second listener](super::RespTls::second_listener).
    pub fn set_tls_addr(&self, member: PeerId, addr: Option<String>) {
        self.tls_addrs.set(member, addr);
    }

    /// The node's status, with the addresses at which `client` should reach the members.
    pub(super) fn status_for(&self, client: &Client) -> NodeStatus {
        self.tls_addrs.apply(self.store.status(), client)
    }

    /// Like [`status_for`](Self::status_for), but fills in client addresses that the Raft
    /// configuration lacks. The nodes report those addresses to each other when they choose the
    /// Sentinel master.
    pub(super) fn sentinel_status_for(&self, client: &Client) -> NodeStatus {
        self.tls_addrs.apply(self.status_with_all_addresses(), client)
    }

    pub(super) fn status_with_all_addresses(&self) -> NodeStatus {
        let mut status = self.store.status();
        for member in status.members.iter_mut().filter(|member| member.client_addr.is_none()) {
            member.client_addr = self.master.addresses_of(member.id).client;
        }
        status
    }

    /// Whether this node is *fit*, which means that clients should be sent to it. A fit node knows
    /// a leader, its replica keeps up, and it reaches every leader that other nodes reach.
    ///
    /// A gateway is always fit, because its clients have no other address to try.
    pub(super) fn is_fit(&self, status: &NodeStatus) -> bool {
        !self.role.has_alternatives()
            || (status.leader.is_some() && self.store.is_keeping_up() && !self.is_cut_off())
    }

    /// Whether other nodes reach the leader of a group that this node does not reach.
    pub(super) fn is_cut_off(&self) -> bool {
        self.health.get().is_some_and(|source| (source.is_cut_off)())
    }

    /// The number of other nodes that receive cluster queries, whether they reply or not.
    pub(super) fn other_node_count(&self) -> usize {
        if self.cluster_queries.is_served() {
            self.subscriptions.announcer.other_node_count()
        } else {
            0
        }
    }

    pub(super) fn tally_bytes_max(&self) -> usize {
        self.memory.bytes_max() / TALLY_SHARE_DIVISOR
    }

    /// The subscription registry that `client` uses.
    pub(super) fn subscriptions_for(&self, client: &Client) -> &Arc<Subscriptions> {
        if client.is_at_sentinel() { &self.sentinel_subscriptions } else { &self.subscriptions }
    }

    /// Creates the subscriber state of `client`, with no subscriptions yet.
    pub(super) fn new_subscriber(&self, client: &Client) -> Result<Subscriber, CommandError> {
        let handle = client.handle_for_pushes()?;
        let listeners = self.listeners.as_ref().ok_or_else(cannot_push)?;
        let subscriptions = Arc::clone(self.subscriptions_for(client));
        let memory = Arc::clone(&self.memory);
        Ok(Subscriber::new(subscriptions, listeners, memory, handle, client.details().counting()))
    }

    /// Creates the `CLIENT TRACKING` state of `client`, with no tracked keys yet.
    pub(super) fn new_tracking_id(&self, client: &Arc<Client>) -> Result<Tracking, CommandError> {
        client.handle_for_pushes()?;
        let listeners = self.listeners.as_ref().ok_or_else(cannot_push)?;
        // The tracking id is random, because the log may still contain writes of a client that had
        // the same client id before a restart.
        let id = TrackingId::MIN.saturating_add(getrandom::u64().unwrap_or(client.id));
        let limits = TableLimits {
            keys: self.store.settings().tracked_keys_max(),
            bytes: self.memory.bytes_max() / TRACKING_SHARE_DIVISOR,
        };
        Ok(Tracking::new(listeners.caches.join(id, Arc::clone(client).into(), limits)))
    }

    pub(super) fn cache_counts(&self) -> CacheCounts {
        self.listeners.as_ref().map_or_default(|it| it.caches.counts())
    }

    /// Lets `saver` do the work of `SAVE`, `BGSAVE` and `SYNC`. Only the first call has an effect.
    #[doc(hidden)]
    pub fn save_with(&self, saver: impl Saver) {
        _ = self.saving.saver.set(Arc::new(saver));
    }

    /// This node's answer to `question`.
    pub(super) fn answer(&self, question: &Question) -> Findings {
        question.answer(
            &self.clients,
            &self.subscriptions,
            &self.pause,
            &self.monitor_buffers,
            &self.stats.drops,
            &self.kills,
        )
    }

    /// Records that the unauthenticated client at `addr` is disconnected to admit a new one.
    pub(super) fn record_displaced(&self, addr: &str) {
        let why =
            "it has not authenticated, and a client limit was reached when a new client connected";
        self.stats.drops.record(DropReason::Unauthenticated, addr, why);
    }

    /// Records that the client at `addr` is turned away, because there are too many.
    pub(super) fn record_rejected(&self, addr: &str) {
        let clients_max = self.clients_max();
        let why = format_args!("the node serves at most {clients_max} clients at a time");
        self.stats.drops.record(DropReason::Maxclients, addr, why);
    }

    /// Fails if the process's address space limit (`ulimit -v`) leaves no room for more data.
    /// Snapshots are memory-mapped, so more data needs more address space.
    ///
    /// Unlike `maxmemory`, this limit belongs to one node. So it counts only this node's replicas,
    /// and is checked before a command reaches the log.
    pub(super) fn check_address_space(&self) -> Result<(), CommandError> {
        match memory::state_bytes_max() {
            Some(bytes_max) if self.store.local_data_bytes() > bytes_max => {
                let message = format!(
                    "ulimit -v leaves this node room for {bytes_max} bytes of data; delete keys, or use ulimit -d instead"
                );
                Err(CommandError::with_code("OOM", message))
            }
            _ => Ok(()),
        }
    }

    /// Whether a new connection must authenticate.
    pub fn needs_password(&self) -> bool {
        self.users.log_in_anonymously().is_none()
    }

    /// Whether `CLIENT PAUSE` holds the writes of this node's clients.
    #[doc(hidden)]
    pub fn is_paused(&self) -> bool {
        self.pause.holds_until(|| true).is_some()
    }

    /// Sets whether a promoted standby has replaced this cluster. While it has, writes are refused.
    #[doc(hidden)]
    pub fn set_replaced(&self, is_replaced: bool) {
        let was_replaced = self.is_replaced.swap(is_replaced, Ordering::Relaxed);
        if is_replaced && !was_replaced {
            // Clients that are blocked in a pop must get the error too.
            self.clients.all().into_iter().for_each(Wake::wake);
        }
    }

    /// Whether a promoted standby has replaced this cluster.
    #[doc(hidden)]
    pub fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Relaxed)
    }

    /// The error for every write, if a promoted standby has replaced this cluster. Redis uses the same code for a
    /// demoted master, so many client libraries reconnect when they get it.
    pub(super) fn write_refusal(&self) -> Option<CommandError> {
        const MESSAGE: &str = "a standby has replaced this cluster; connect to the new cluster, or run \"oarlock health\"";
        self.is_replaced().then(|| CommandError::with_code("READONLY", MESSAGE))
    }

    /// Whether `client_id` is in the range of ids that `node` assigns.
    #[doc(hidden)]
    pub fn is_client_of(node: u64, client_id: u64) -> bool {
        clients::ids_of(node).contains(&client_id)
    }

    /// Disconnects the clients with the wanted names once their commands are answered. Returns their names.
    #[doc(hidden)]
    pub fn disconnect_named(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        for client in self.clients.all() {
            let name = client.details().name;
            if is_wanted(&name) {
                client.disconnect();
                names.push(name);
            }
        }
        names
    }
}

/// The gateways of a node.
impl FrontEnd {
    /// Enters the gateway at `address` into the client list, unless that is full.
    pub(super) fn add_gateway(&self, address: SocketAddr) -> Weak<Presence> {
        let unknown = SocketAddr::from(([0; 4], 0));
        let Some(client) = self.add_client(Some((address.to_string(), unknown.to_string())), None)
        else {
            return Weak::new();
        };
        self.gateways.add(client, address, Arc::clone(&self.subscriptions))
    }

    pub(super) fn remove_gateways(&self, condition: impl Fn(&Presence) -> bool) {
        for presence in self.gateways.remove(condition) {
            self.clients.remove(presence.client.id);
        }
    }

    /// The gateways that have contacted this node in the last few seconds.
    #[doc(hidden)]
    pub fn gateways(&self) -> Vec<ConnectedGateway> {
        self.gateways.list()
    }

    /// How many requests with a write this node has got from gateways.
    #[doc(hidden)]
    pub fn writes_of_gateways(&self) -> u64 {
        self.gateways.writes.load(Ordering::Relaxed)
    }
}

/// The blocked clients of all nodes.
impl FrontEnd {
    pub(super) fn has_blocked_clients(&self) -> bool {
        self.awaited.has_remote_waits()
            || self.listeners.as_ref().is_some_and(|it| it.has_blocked_clients())
    }

    /// Whether a client of any node waits for the key at `position`.
    pub(super) fn is_awaited(&self, position: u64) -> bool {
        self.listeners.as_ref().is_some_and(|listeners| listeners.is_awaited(position))
            || !self.awaited.nodes_awaiting(position).is_empty()
    }

    /// Keeps `barrier` from passing until this node's clients that are blocked on its keys have had
    /// a chance to pop everything that was written so far.
    pub(super) fn pass_to_blocked_clients(&self, barrier: Arc<Barrier>) {
        let has_blocked_client =
            |it: &Arc<Listeners>| barrier.positions.iter().any(|key| it.is_awaited(*key));
        let Some(listeners) = self.listeners.clone().filter(has_blocked_client) else { return };
        // Skip the barrier if this node's replica lags. It could not catch up, so every barrier
        // would last until its timeout.
        if !self.store.is_keeping_up() {
            return;
        }

        let slots: Vec<u16> = barrier.positions.iter().copied().map(slot_of).collect();
        // If the node cannot catch up, its blocked clients get the error themselves.
        self.store.catch_up_with(
            &slots,
            Box::new(move |_| {
                let sleepers = listeners.hold(&barrier.positions, &(Arc::clone(&barrier) as _));
                barrier.sleepers.fetch_add(sleepers, Ordering::Relaxed);
            }),
        );
    }
}

/// Monitoring.
impl FrontEnd {
    /// Makes `INFO` show the health `summary`. `is_cut_off` tells whether a group has a leader that this node
    /// has not reached for longer than an election takes. It runs at every heartbeat, so it must be cheap.
    #[doc(hidden)]
    pub fn follow_health(
        &self,
        summary: impl Fn() -> HealthSummary + Send + Sync + 'static,
        is_cut_off: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        let source = HealthSource { summary: Box::new(summary), is_cut_off: Box::new(is_cut_off) };
        _ = self.health.set(source);
    }

    /// The health of the cluster, if the program knows it.
    pub(super) fn health(&self) -> Option<HealthSummary> {
        self.health.get().map(|source| (source.summary)())
    }

    /// The current values of the counters. `CONFIG RESETSTAT` sets most of them to zero.
    pub fn figures(&self) -> FrontEndFigures {
        let stats = &self.stats;
        FrontEndFigures {
            clients: self.clients.len() as u64,
            clients_max: self.clients_max() as u64,
            clients_bytes: self.memory.held_bytes() as u64,
            resident_bytes: figures::resident_bytes() as u64,
            connections: stats.connections.load(Ordering::Relaxed),
            dropped_clients: DropReason::ALL.iter().map(|reason| stats.drops.count(*reason)).sum(),
            failed_logins: self.denials.count(denials::LOGIN),
            commands: stats.calls(),
            errors: stats.errors.lock().values().sum(),
            hits: stats.requests.hits(),
            misses: stats.requests.misses(),
            slow_commands: stats.slow_log.added(),
            latency: stats.requests.latency(),
        }
    }

    /// The newest `count` entries of the slow log, the newest first.
    pub fn slow_commands(&self, count: usize) -> Vec<SlowCommand> {
        self.stats.slow_log.newest(count)
    }

    /// Whether a command that `took` this long belongs in the slow log.
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        self.store.slow_log_threshold().is_some_and(|threshold| took >= threshold)
    }

    /// Adds a command of `client` to the slow log.
    pub(super) fn log_slow<'a>(
        &self,
        words: impl Iterator<Item = &'a [u8]>,
        took: Duration,
        client: &Client,
    ) {
        self.stats.slow_log.add(words, took, client, self.store.settings().slow_log_len_max());
    }
}

/// There are counters for this many commands and subcommands.
pub(super) const COMMANDS_MAX: usize = 1024;

/// Scripts can invent error codes, so `INFO` counts only this many codes, up to this length.
const ERROR_CODES_MAX: usize = 128;
const ERROR_CODE_BYTES_MAX: usize = 32;

/// The counters for `INFO`, since the start or the last `CONFIG RESETSTAT`.
#[derive(Debug)]
pub(super) struct Stats {
    /// Indexed by [`CommandId`].
    pub(super) commands: Box<[CommandStats]>,
    /// The number of error replies for each error code.
    errors: Mutex<BTreeMap<String, u64>>,
    pub(super) connections: AtomicU64,
    pub(super) drops: Drops,
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
    pub(super) requests: Box<RequestStats>,
    pub(super) slow_log: SlowLog,
    pub(super) spikes: Mutex<Spikes>,
    rates: Mutex<[Rate; 3]>,
}

/// The counters of one command.
#[derive(Debug, Default)]
pub(super) struct CommandStats {
    pub(super) calls: Calls,
    /// The total duration of all calls, in microseconds. For a data command, this includes its
    /// round trip through the cluster.
    pub(super) micros: AtomicU64,
    /// The calls that were rejected before they were executed.
    pub(super) rejected: AtomicU64,
    /// The calls that were executed and replied with an error.
    pub(super) failed: AtomicU64,
}

impl Default for Stats {
    fn default() -> Self {
        Self {
            commands: (0..COMMANDS_MAX).map(|_| CommandStats::default()).collect(),
            errors: Mutex::default(),
            connections: AtomicU64::new(0),
            drops: Drops::default(),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            requests: Box::default(),
            slow_log: SlowLog::default(),
            spikes: Mutex::default(),
            rates: Mutex::default(),
        }
    }
}

impl Stats {
    /// Counts a command that was executed, and the code of its error if it failed.
    pub(super) fn count_call(&self, command: CommandId, took: Duration, error_code: Option<&str>) {
        let stats = &self.commands[usize::from(command)];
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        stats.calls.add(micros);
        if micros > 0 {
            stats.micros.fetch_add(micros, Ordering::Relaxed);
        }
        if let Some(code) = error_code {
            stats.failed.fetch_add(1, Ordering::Relaxed);
            self.count_error(code);
        }
    }

    /// The number of commands that were executed.
    pub(super) fn calls(&self) -> u64 {
        self.commands.iter().map(|command| command.calls.count()).sum()
    }

    /// The commands, received bytes and sent bytes per second. Regular calls keep these rates
    /// recent.
    pub(super) fn sample_rates(&self) -> [u64; 3] {
        let [commands, input, output] = &mut *self.rates.lock();
        let now = Instant::now();
        [
            commands.sample(self.calls(), now),
            input.sample(self.bytes_in.load(Ordering::Relaxed), now),
            output.sample(self.bytes_out.load(Ordering::Relaxed), now),
        ]
    }

    /// Records a command for `LATENCY` if it `took` at least the `threshold`.
    pub(super) fn note_spike(&self, took: Duration, threshold: Option<Duration>) {
        if threshold.is_some_and(|threshold| took >= threshold) {
            self.spikes.lock().add(Spike { unix_seconds: figures::unix_seconds(), took });
        }
    }

    /// Counts a command that was refused before it was executed.
    pub(super) fn count_rejection(&self, command: Option<CommandId>, code: &str) {
        if let Some(command) = command {
            self.commands[usize::from(command)].rejected.fetch_add(1, Ordering::Relaxed);
        }
        self.count_error(code);
    }

    fn count_error(&self, code: &str) {
        let mut errors = self.errors.lock();
        let may_add = errors.len() < ERROR_CODES_MAX && code.len() <= ERROR_CODE_BYTES_MAX;
        if may_add || errors.contains_key(code) {
            *errors.entry(code.to_owned()).or_default() += 1;
        }
    }

    /// The number of error replies for each error code.
    pub(super) fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Sets all counters to zero.
    pub(super) fn reset(&self) {
        let zero = |counter: &AtomicU64| counter.store(0, Ordering::Relaxed);
        for command in &self.commands {
            command.calls.reset();
            zero(&command.micros);
            zero(&command.rejected);
            zero(&command.failed);
        }

        zero(&self.connections);
        self.drops.reset();
        zero(&self.bytes_in);
        zero(&self.bytes_out);
        self.requests.reset();
        self.errors.lock().clear();
    }
}

/// Whether Redis clients retry a command on their own after this error.
pub(super) fn is_retried_by_clients(error: &ExecuteError) -> bool {
    matches!(error, ExecuteError::NoLeader { .. } | ExecuteError::Stopped | ExecuteError::Busy)
}

/// Converts the failure of a request into the error reply for its commands. The error code is
/// chosen so that clients retry if and only if [`is_retried_by_clients`] is true.
pub(super) fn error_reply(error: &ExecuteError) -> CommandError {
    let code = match error {
        ExecuteError::NoLeader { .. } | ExecuteError::Stopped => "CLUSTERDOWN",
        ExecuteError::UnknownResult { .. } => "UNKNOWNRESULT",
        ExecuteError::Busy => "TRYAGAIN",
        // Redis uses this code when it cannot write to its disk. Clients do not retry after it.
        ExecuteError::NoSpace => "MISCONF",
        ExecuteError::TooLarge => "ERR",
    };
    CommandError::with_code(code, error.to_string())
}
