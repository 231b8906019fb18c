//! Starts and stops a gateway, and implements its front end's [`Store`] with the router and the `NodePoller`.

use std::io;
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, bounded, unbounded};
use oarlock_keyspace::users::PasswordHash;
use oarlock_kvserver::heartbeat::{Attachment, Heartbeat};
use oarlock_kvserver::resp::gateway::is_read_of_users;
use oarlock_kvserver::resp::{
    BatchRequest, CaughtUp, Destination, Done, FrontEnd, RespOptions, Store,
};
use oarlock_kvserver::sharding::{BatchDone, BatchResult, ClientContext, GroupClient};
use oarlock_kvserver::{
    Answer, ExecuteError, KeyCounts, Level, Listeners, NodeStatus, Op, Settings, SizeLimits,
};
use oarlock_raft::PeerId;
use oarlock_rpc::codec;
use oarlock_rpc::tcp::Credentials;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::contact::NodeAccess;
use super::coordinator::CoordinatorCalls;
use super::ends::GroupEnds;
use super::messages::COMMAND;
use super::nodes::Nodes;
use super::poller::{ClientLogins, KnownState, NodePoller, PendingWork};
use crate::config::{FIRST, GroupId};
use crate::node::group_clients::GroupClients;
use crate::node::router::{Router, UnstartedRouter};
use crate::node::view::SharedView;
use crate::slots::Slots;

/// What a gateway needs besides the options of its front end.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The name under which the nodes list the gateway.
    pub name: String,
    /// The client addresses of some nodes.
    pub join: Vec<String>,
    /// The credentials and TLS settings for the connections to the nodes.
    pub access: NodeAccess,
    /// How long a command waits for a leader.
    pub request_timeout: Duration,
    /// Whether an `MSET` or a transaction of cache commands with keys in several slots is split, instead of being refused.
    pub splits_writes: bool,
}

/// The state of a gateway's connections to its cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GatewayFigures {
    /// The number of nodes that serve it.
    pub serving_nodes: usize,
    /// The number of members that have not served it for some seconds.
    pub unreached_nodes: usize,
    /// How often it has followed the leadership of a group to another node.
    pub failovers: u64,
    /// Why commands fail, if some do.
    pub trouble: Option<String>,
}

/// A gateway's front end and its background threads. Dropping it stops the threads.
pub struct RunningGateway {
    front: Arc<FrontEnd>,
    poller: Arc<NodePoller>,
    beating: Option<(Attachment, Thread)>,
    /// Dropping the sender stops the router's thread.
    routing: Option<(Sender<()>, Threads)>,
}

type Threads = Arc<Mutex<Vec<Thread>>>;

struct GatewayStore {
    router: Router,
    poller: Arc<NodePoller>,
}

impl RunningGateway {
    /// Starts the threads, and begins connecting to the nodes.
    pub fn start(options: GatewayOptions, front: RespOptions) -> io::Result<Self> {
        let GatewayOptions { name, join, access, request_timeout, splits_writes } = options;
        let logins = ClientLogins::new(
            front.password.as_ref().map(String::as_bytes).map(PasswordHash::of),
            access.credentials.as_ref().map(Credentials::password).map(PasswordHash::of),
        );
        let nodes = Arc::new(Nodes::new(&join, access));
        let context = ClientContext::new(request_timeout);
        let ends = GroupEnds::new(Arc::clone(&nodes), Arc::clone(context.listeners()));
        let first = GroupClient::start(FIRST.0, &context, ends.for_group(FIRST))?;
        let clients = GroupClients::new(SharedView::unwatched(), Arc::new(first));

        let heartbeat = Heartbeat::new({
            let nodes = Arc::clone(&nodes);
            move || nodes.ends().into_iter().map(|(node, end)| (node, end as _)).collect()
        });
        let hurried = Arc::downgrade(&heartbeat);
        context
            .listeners()
            .interest
            .start(move || hurried.upgrade().iter().for_each(|it| it.hurry()));
        let poller = Arc::new(NodePoller {
            name,
            logins: Mutex::new(logins),
            heartbeat: Arc::clone(&heartbeat),
            coordinator: CoordinatorCalls::new(Arc::clone(&nodes), request_timeout),
            nodes,
            ends,
            clients: Arc::clone(&clients),
            front: OnceLock::new(),
            known: KnownState::default(),
            pending_work: PendingWork::default(),
        });

        let (round_sender, next_rounds) = unbounded();
        let router = Router { clients, next_rounds: round_sender, scripts: Arc::default() };
        let store = GatewayStore { router: router.clone(), poller: Arc::clone(&poller) };
        let coordinator = Arc::clone(&poller.coordinator);
        let checker = Arc::clone(&poller.coordinator);
        let front = FrontEnd::for_gateway(
            Arc::new(store),
            front,
            splits_writes,
            move |command, done| match codec::encode(&command) {
                Ok(args) => coordinator.call(COMMAND, args, done),
                Err(_) => done(Err(ExecuteError::TooLarge)),
            },
            move |password, done| checker.check_password(password, done),
        );
        poller.front.get_or_init(|| Arc::downgrade(&front));

        // From here on, an early return drops the gateway, which stops what has started.
        let (stop, stopped) = bounded(0);
        let threads = Arc::default();
        let routing = Some((stop, Arc::clone(&threads)));
        let mut gateway = Self { front, poller: Arc::clone(&poller), beating: None, routing };
        UnstartedRouter { router, next_rounds, threads }.start(None, stopped)?;
        gateway.beating = Some((heartbeat.attach(poller), heartbeat.start(PeerId(0))?));
        Ok(gateway)
    }

    /// The front end, for the gateway's port.
    pub fn front(&self) -> &Arc<FrontEnd> {
        &self.front
    }

    /// Changes the credentials for the nodes. A working connection stays in use until its node has accepted them.
    pub fn set_credentials(&self, credentials: Credentials) {
        self.poller.accept_password(PasswordHash::of(credentials.password()));
        self.poller.nodes.set_credentials(credentials);
    }

    /// Whether the gateway's cluster is gone, and another one answers at its addresses. The gateway cannot serve that
    /// one, because its sessions, change feed positions and settings belong to the first.
    pub fn is_cluster_replaced(&self) -> bool {
        self.poller.nodes.is_cluster_replaced()
    }

    /// Returns a function that reports the current state of the gateway's connections to its cluster.
    pub fn watcher(&self) -> impl Fn() -> GatewayFigures + Send + Sync + use<> {
        let poller = Arc::clone(&self.poller);
        move || {
            let nodes = &poller.nodes;
            let view = poller.clients.view.get();
            let without_leader = |it: &GroupId| format!("{it} has no leader; see `oarlock health`");
            let outage = nodes.outage().map(|it| it.to_string());
            GatewayFigures {
                serving_nodes: nodes.serving_count(),
                unreached_nodes: nodes.unreached().len(),
                failovers: poller.known.failovers(),
                trouble: outage.or_else(|| view.leaderless.first().map(without_leader)),
            }
        }
    }
}

impl Drop for RunningGateway {
    fn drop(&mut self) {
        drop(self.beating.take());
        if let Some((stop, threads)) = self.routing.take() {
            drop(stop);
            drop(std::mem::take(&mut *threads.lock()));
        }
        self.poller.clients.close_others();
        self.poller.clients.first.close();
        self.poller.coordinator.close();
        self.poller.nodes.close();
    }
}

impl GatewayStore {
    fn context(&self) -> &ClientContext {
        self.poller.clients.context()
    }

    /// Refreshes the gateway's copy of the ACL.
    ///
    /// If the refresh fails, a gateway that already has a copy, and is not refused by the nodes, continues with it.
    /// That is safe because the nodes check every operation again.
    fn read_users(&self, done: BatchDone) {
        let has_users = self.poller.known.settings_version() > 0 && !self.poller.known.is_refused();
        self.poller.catch_up(Box::new(move |result| {
            let result = if has_users { Ok(()) } else { result };
            done(BatchResult::Whole(result.map(|()| vec![Answer::Reply("$-1\r\n".into())].into())));
        }));
    }
}

impl Store for GatewayStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        self.router.execute_with(ops, done);
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let poller = Arc::clone(&self.poller);
        if let Some(refusal) = poller.known.is_refused().then(|| poller.nodes.outage()).flatten() {
            return done(BatchResult::Whole(Err(ExecuteError::NoLeader {
                reason: refusal.to_string(),
            })));
        }
        if request.callers.as_ref().is_some_and(|it| is_read_of_users(&request.ops, it)) {
            return self.read_users(done);
        }

        let number = poller.pending_work.begin_request();
        let done = move |mut result| {
            poller.pending_work.end_request(number);
            // A `GroupClient` does not know why no node is available, so fill in the reason here.
            let results = match &mut result {
                BatchResult::Whole(result) => std::slice::from_mut(result),
                BatchResult::ByClient(results) => results,
            };
            for result in results {
                if let Err(ExecuteError::NoLeader { reason }) = result
                    && let Some(outage) = poller.nodes.outage()
                {
                    *reason = outage.to_string();
                }
            }
            done(result);
        };
        self.router.execute_batch(request, Box::new(done));
    }

    fn is_current(&self) -> bool {
        !self.poller.known.is_refused()
    }

    fn last_pause_end(&self, now: Instant) -> Option<Instant> {
        self.context().last_pause_end(now)
    }

    fn has_leader(&self) -> bool {
        self.poller.clients.first.has_leader()
    }

    fn must_wait(&self, ops: &[Op]) -> bool {
        self.router.must_wait(ops)
    }

    fn destination_of(&self, ops: &[Op]) -> Destination {
        self.router.destination_of(ops)
    }

    fn slot_leaders(&self) -> Option<Vec<(Slots, PeerId)>> {
        let view = &self.poller.clients.view;
        let ranges = view.is_sharded().then(|| view.get().ranges())?;
        Some(ranges.into_iter().map(|(slots, _)| (slots, PeerId(0))).collect())
    }

    fn settings(&self) -> Settings {
        self.poller.known.settings()
    }

    fn settings_changes(&self) -> u64 {
        self.poller.known.settings_version()
    }

    /// Before the first report, the cluster's limits are unknown, so no command is refused while it is parsed. A data
    /// command then waits for the ACL, which arrives together with the limits.
    fn size_limits(&self) -> SizeLimits {
        if self.settings_changes() == 0 {
            SizeLimits::CEILING
        } else {
            self.settings().size_limits()
        }
    }

    fn is_working_long(&self) -> bool {
        self.context().is_working_long()
    }

    fn back_pressure_until(&self, slot: u16, _: (u64, Waker)) -> Option<Instant> {
        let view = &self.poller.clients.view;
        let group = if view.is_sharded() { view.get().likely_owner(slot) } else { FIRST };
        self.poller.ends.back_pressure_until(group)
    }

    fn status(&self) -> NodeStatus {
        self.poller.known.status(self.poller.clients.first.leader().map(|(_, leader)| leader))
    }

    fn local_data_bytes(&self) -> u64 {
        0
    }

    fn key_counts(&self) -> KeyCounts {
        self.poller.known.key_counts()
    }

    /// Uses the level in the nodes' latest reports. The front end fetches a current report before it refuses a command.
    fn check_level(&self, needed: Level) -> Result<(), String> {
        let level = self.context().known_level().max(Level::OLDEST_SERVED);
        if level >= needed {
            return Ok(());
        }
        Err(format!(
            "the cluster is at level {level}, not yet at {needed}: `oarlock status` shows which nodes hold it back"
        ))
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        Some(Arc::clone(self.context().listeners()))
    }

    /// Fetches a current report first, because the report says which groups exist.
    fn catch_up(&self, done: CaughtUp) {
        let clients = Arc::clone(&self.poller.clients);
        self.poller.catch_up(Box::new(move |result| match result {
            Ok(()) => Arc::clone(&clients.first).catch_up(Box::new(move |result| match result {
                Ok(()) => clients.catch_up_with_others(done),
                failed => done(failed),
            })),
            failed => done(failed),
        }));
    }

    fn catch_up_with(&self, slots: &[u16], done: CaughtUp) {
        if let Err(done) = self.poller.clients.catch_up_with_owners(slots, done) {
            self.catch_up(done);
        }
    }
}
