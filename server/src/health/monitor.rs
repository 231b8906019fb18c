//! Updates a node's view of the cluster after each *round*, in which the node asks all other nodes for their reports. A
//! round starts once a second, or immediately when `oarlock health` asks.
//!
//! Reading the health never waits for another node. The result combines the other nodes' latest replies with this
//! node's current state.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};
use oarlock_kvserver::resp::{FrontEnd, Store};
use oarlock_kvserver::{KvServer, MemberRole};
use oarlock_raft::PeerId;
use oarlock_rpc::Completion;
use oarlock_shards::GroupId;
use oarlock_shards::node::{Overview, ShardedNode, SlotOwnership};
use oarlock_storage::inspect;
use parking_lot::Mutex;

use super::assessment::Health;
use super::finding::Finding;
use super::gateways::Gateway;
use super::peers::Peers;
use super::reserve_users;
use super::rules::{DEAD_AFTER, assess, is_cut_off, is_steady};
use super::set_aside;
use super::stop_turn::StopTurn;
use super::trends::Trends;
use super::view::{
    ClusterView, Contact, Integrity, Listing, MemberReport, NodeReport, Resources, StopStage,
};
use oarlock_backup::schedule::restorable::Restorable;
use oarlock_backup::schedule::rounds::Rounds;

/// At most this many health requests wait for the next round. Additional ones are answered from the last round.
const ASKERS_MAX: usize = 64;

/// The findings, gauges and other data that a node's components contribute to its health and metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    /// All nodes show these.
    pub(crate) findings: Vec<Finding>,
    pub(crate) advice: Vec<String>,
    /// This node's `/metrics` shows these.
    pub(crate) gauges: Vec<Gauge>,
    pub(crate) resources: Resources,
    pub(crate) listing: Option<Listing>,
    pub(crate) replace_after: Option<Duration>,
    pub(crate) lacks_zone: bool,
    /// See [`NodeReport::apart`].
    pub(crate) apart: BTreeSet<u64>,
    pub(crate) restorable: Option<Restorable>,
    pub(crate) backup_bucket: Option<String>,
    pub(crate) snapshot_bytes: u64,
    pub(crate) cluster_id: u64,
}

/// A metric without labels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gauge {
    /// The name without the prefix `oarlock_`.
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) value: f64,
}

type Source = Box<dyn Fn(&mut Notes) + Send>;

pub(crate) struct Monitor {
    pub(super) me: u64,
    groups: Arc<ShardedNode>,
    rounds: Arc<Rounds>,
    peers: Peers,
    trends: Mutex<Trends>,
    /// If the view of the last round was [steady](is_steady), the number of replicas that this node had in it.
    steady_replica_count: Mutex<Option<usize>>,
    sources: Mutex<Vec<Source>>,
    /// What the sources said in the last round.
    notes: Mutex<Notes>,
    is_stopping: AtomicBool,
    stop_turn: Mutex<StopTurn>,
    has_member_list: AtomicBool,
    /// A weak reference, because the front end holds the monitor.
    front: OnceLock<Weak<FrontEnd>>,
    /// The calls of `oarlock health` that wait for the next round.
    askers: (Sender<Completion>, Receiver<Completion>),
}

impl Monitor {
    /// The monitor of node `me`. It knows no other node until the first of the `rounds`.
    pub(crate) fn new(me: u64, groups: Arc<ShardedNode>, rounds: Arc<Rounds>) -> Arc<Self> {
        Arc::new(Self {
            me,
            groups,
            rounds,
            peers: Peers::default(),
            trends: Mutex::default(),
            steady_replica_count: Mutex::default(),
            sources: Mutex::default(),
            notes: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            stop_turn: Mutex::default(),
            has_member_list: AtomicBool::new(false),
            front: OnceLock::new(),
            askers: bounded(ASKERS_MAX),
        })
    }

    /// Supplies `front` with the health, and starts reporting the node's resource usage. `dir` is the node's directory.
    pub(crate) fn watch(self: &Arc<Self>, front: &Arc<FrontEnd>, dir: PathBuf) {
        let summary = {
            let monitor = Arc::clone(self);
            move || monitor.health().for_redis_clients()
        };
        let monitor = Arc::clone(self);
        front.follow_health(summary, move || monitor.is_cut_off());

        let advice = set_aside::advice(self.me, &dir);
        self.add_source(move |notes| notes.advice.extend(advice()));
        let groups = Arc::clone(&self.groups);
        self.add_source(move |notes| {
            notes.advice.extend(reserve_users::advice(&groups.store().settings()));
        });
        let front = Weak::clone(self.front.get_or_init(|| Arc::downgrade(front)));
        self.add_source(move |notes| {
            let figures = front.upgrade().map_or_default(|front| front.figures());
            notes.resources.clients = figures.clients;
            notes.resources.resident_bytes = figures.resident_bytes;
            notes.snapshot_bytes = inspect::snapshot_bytes_in(&dir);
            if let Ok(disk) = rustix::fs::statvfs(&dir) {
                notes.resources.disk_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
                notes.resources.disk_free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
            }
        });

        // A scrape before the first round must find all gauges.
        self.collect_notes();
    }

    /// The node's member of the first group.
    pub(super) fn first(&self) -> KvServer {
        self.groups.first().clone()
    }

    /// This node's id.
    pub(crate) fn node(&self) -> u64 {
        self.me
    }

    /// Calls `source` in each round, so that it can add findings and gauges. It must not block.
    pub(crate) fn add_source(&self, source: impl Fn(&mut Notes) + Send + 'static) {
        self.sources.lock().push(Box::new(source));
    }

    /// Records whether the node runs with `--members`, which changes the advice of some findings.
    pub(crate) fn set_has_member_list(&self, has_member_list: bool) {
        self.has_member_list.store(has_member_list, Ordering::Relaxed);
    }

    /// Records that this node is stopping. It then reports itself as not ready, and other nodes no longer count on it
    /// when they decide whether a group keeps its majority.
    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Records that a tool wants to stop this node, and returns whether the stop is granted.
    pub(crate) fn ask_stop_turn(&self) -> bool {
        let stage = self.stop_turn.lock().ask(Instant::now());
        self.rounds.request();
        stage == StopStage::Granted
    }

    /// The health of the cluster, as far as this node knows it now.
    pub(crate) fn health(&self) -> Health {
        assess(&self.view_with_trends())
    }

    /// See [`is_cut_off`]. The front end asks in every heartbeat, and building a view is expensive. After a steady
    /// round, only the loss of a local replica can cut this node off before the next round.
    fn is_cut_off(&self) -> bool {
        let steady_count = *self.steady_replica_count.lock();
        let is_still_steady = steady_count.is_some_and(|count| count == self.local_members().len());
        !is_still_steady && is_cut_off(&self.view_with_trends())
    }

    fn view_with_trends(&self) -> ClusterView {
        let now = Instant::now();
        let mut view = self.view(now);
        self.trends.lock().add_to(&mut view, now);
        view
    }

    /// Like [`health`](Self::health), with what only tools and the console show: the gateways, and the backups.
    pub(crate) fn full_health(&self) -> Health {
        let health = self.health();
        let mut backups = self.notes.lock().restorable.clone();
        for place in backups.iter_mut().flat_map(|backups| &mut backups.places) {
            place.address = place.node.and_then(|node| health.address_of(node));
        }
        Health { gateways: self.gateways(), backups, ..health }
    }

    /// The gateways that reach this node, in the order of their names.
    pub(crate) fn gateways(&self) -> Vec<Gateway> {
        let connected = self.front.get().and_then(Weak::upgrade).map(|front| front.gateways());
        let mut gateways: Vec<_> = connected.into_iter().flatten().map(Gateway::from).collect();
        gateways.sort();
        gateways
    }

    /// The setting `maxmemory`, as far as this node has applied it.
    pub(crate) fn maxmemory(&self) -> u64 {
        self.groups.store().settings().maxmemory()
    }

    /// Whether key eviction frees memory, in which case data near `maxmemory` is not a fault.
    fn evicts(&self) -> bool {
        let store = self.groups.store();
        store.settings().evicts(store.key_counts().expiring.iter().any(|count| *count > 0))
    }

    pub(crate) fn notes(&self) -> Notes {
        self.notes.lock().clone()
    }

    /// This node's member of each group that it runs, in the order of the groups.
    pub(crate) fn local_members(&self) -> Vec<(u64, KvServer)> {
        let groups = self.groups.slot_counts().into_keys();
        groups.filter_map(|group| Some((group.0, self.groups.member_of(group)?))).collect()
    }

    /// The groups that have slots, and no replica on this node.
    pub(crate) fn groups_elsewhere(&self) -> Vec<u64> {
        let with_slots = self.groups.slot_counts().into_iter().filter(|(_, slots)| *slots > 0);
        with_slots
            .filter(|(it, _)| self.groups.member_of(*it).is_none())
            .map(|(it, _)| it.0)
            .collect()
    }

    /// The store for the other nodes' answers.
    pub(crate) fn peers(&self) -> Peers {
        self.peers.clone()
    }

    /// Answers a tool's health request after a new round of reports.
    ///
    /// The result of the previous round could be stale. A script that stops nodes one after another must not be told
    /// that it is safe to continue based on reports from before its last stop.
    pub(crate) fn answer_health(&self, reply: Completion) {
        if let Err(TrySendError::Full(reply)) = self.askers.0.try_send(reply) {
            reply.complete(serde_json::to_vec(&self.full_health()).ok());
        }
        self.rounds.request();
    }

    /// What this node tells the others of its health.
    pub(crate) fn own_report(&self) -> NodeReport {
        let member = |(group, server): (u64, KvServer)| {
            (group, report_of(&server, self.groups.tenure(GroupId(group))))
        };
        let Notes {
            findings,
            advice,
            resources,
            listing,
            replace_after,
            lacks_zone,
            backup_bucket,
            apart,
            snapshot_bytes,
            ..
        } = self.notes();
        let now = Instant::now();
        let (stop_stage, asks_to_stop) = self.stop_turn.lock().report(now);
        let mut unheard = self.peers.contacts(now);
        unheard
            .retain(|_, contact| matches!(contact, Contact::Silent(time) if *time >= DEAD_AFTER));
        NodeReport {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
            stop_stage,
            asks_to_stop,
            unheard: Some(unheard.into_keys().collect()),
            slots: self.groups.slot_counts().into_iter().map(|(it, slots)| (it.0, slots)).collect(),
            members: self.local_members().into_iter().map(member).collect(),
            resources: Some(resources),
            findings,
            advice,
            backup_bucket,
            maxmemory: if self.evicts() { 0 } else { self.maxmemory() },
            listing,
            replace_after,
            lacks_zone,
            apart,
            snapshot_bytes,
        }
    }

    /// The view without its trends.
    fn view(&self, now: Instant) -> ClusterView {
        let mut nodes = self.peers.contacts(now);
        nodes.insert(self.me, Contact::Answers(Arc::new(self.own_report())));
        let unused_id = self.groups.first().replicated().raft().configuration().unused_id().0;
        let has_member_list = self.has_member_list.load(Ordering::Relaxed);
        let is_stalled = !Store::is_keeping_up(&*self.groups.first().client());
        ClusterView {
            me: self.me,
            unused_id,
            has_member_list,
            is_stalled,
            nodes,
            ..ClusterView::default()
        }
    }

    /// Prepares a round, before its requests are sent. Returns the waiting health requests that this round will answer.
    pub(crate) fn begin_round(&self) -> Vec<Completion> {
        let askers = self.askers.1.try_iter().collect();
        self.collect_notes();
        askers
    }

    /// Processes the results of the round that started at `began`, and answers its `askers`.
    pub(crate) fn end_round(&self, began: Instant, askers: Vec<Completion>) {
        self.peers.end_round(began);
        let now = Instant::now();
        let mut view = self.view(now);
        self.trends.lock().observe(&view, self.groups.is_moving(), began);
        let overview = self.overview(&view);
        self.trends.lock().observe_reconciliation(overview, began);

        self.trends.lock().add_to(&mut view, now);
        self.stop_turn.lock().advance(&view, now);

        let replica_count = view.report(self.me).map(|own| own.members.len());
        *self.steady_replica_count.lock() = replica_count.filter(|_| is_steady(&view));

        if !askers.is_empty() {
            let health = serde_json::to_vec(&self.full_health()).ok();
            for reply in askers {
                reply.complete(health.clone());
            }
        }
    }

    /// Returns the controller's overview of where the replicas should be, and of what it is waiting for. Returns `None`
    /// if the controller does not manage replicas, which is the case with a single group.
    fn overview(&self, view: &ClusterView) -> Option<Overview> {
        let reconciles = self.groups.slot_counts().len() > 1;
        let answering = view.reports().map(|(node, _)| PeerId(node)).collect();
        reconciles.then(|| self.groups.overview_knowing(&answering))
    }

    fn collect_notes(&self) {
        let mut notes = Notes::default();
        for source in &*self.sources.lock() {
            source(&mut notes);
        }
        *self.notes.lock() = notes;
    }
}

/// Builds the report on one replica.
///
/// The leader in a replica's status can be stale. A normal follower forgets its leader when it starts an election. But
/// a learner, or a replica that has lost its data or diverged, never starts one, and so keeps naming a leader that may
/// be long gone. For such a replica, the report names a leader only while the replica actually hears from it.
fn report_of(server: &KvServer, tenure: SlotOwnership) -> MemberReport {
    let raft = server.replicated().raft();
    let mut status = server.status();
    let own = status.members.iter().find(|member| member.id == status.id);
    let campaigns =
        status.trouble.is_none() && own.is_some_and(|it| it.role != MemberRole::Learner);
    let integrity = Integrity::of(server.replicated().consistency(), &raft.configuration());
    if (!campaigns || integrity.is_diverged) && !raft.hears_leader() {
        status.leader = None;
    }
    MemberReport {
        status,
        writing_for: raft.counters().writing_for,
        integrity,
        tenure: Some(tenure),
        long_command: server.long_command().map(|(name, time)| (name.to_owned(), time)),
        exceeded_disk_limit: server.exceeded_disk_limit(),
        lack_of_memory: server
            .client()
            .settings()
            .check_member(oarlock_raft::memory::last_limit().bytes)
            .err(),
    }
}
