//! The whole state of a simulated cluster, and the queries on it that several files need.

use std::sync::Arc;

use oarlock_kvserver::KvReply;
use oarlock_raft::simulation::Peer;
use oarlock_raft::{Configuration, EntryId, PeerId};
use oarlock_storage::SimFs;
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use super::config::SimulationConfig;
use super::event::{ClerkReply, Event, FollowerRead, ProcessId, Ticket};
use super::state::administrator::Administrator;
use super::state::clerks::{Clerk, Clerks};
use super::state::node::{Node, Nodes};
use super::state::store::Store;
use super::state::upgrade::Upgrade;
use super::trackers::locks::LockTracker;
use super::trackers::logs::LogTracker;
use super::trackers::oracle::Oracle;
use super::trackers::queues::QueueTracker;
use super::trackers::terms::TermTracker;
use crate::engine::Engine;
use crate::mutant::ServiceMutant;

/// The results that a peer passed to callbacks during its current step. They are sent afterwards.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) replies: Vec<ClerkReply>,
    /// The follower reads for which this peer has confirmed its leadership, each with its read index. The index is
    /// `None` if the leader had not yet committed an entry of its own term when the read began.
    pub(super) confirmed_reads: Vec<(FollowerRead, Option<EntryId>)>,
    pub(super) waiter_replies: Vec<(Ticket, KvReply)>,
}

/// A Raft cluster with its clients, and the records against which it is checked.
pub(crate) struct Cluster {
    pub(super) config: SimulationConfig,
    pub(super) mutant: Option<ServiceMutant>,
    pub(super) engine: Engine<Event>,
    pub(super) nodes: Nodes,
    pub(super) outbox: Arc<Mutex<Outbox>>,
    pub(super) clerks: Clerks,
    pub(super) administrator: Administrator,
    pub(super) upgrade: Upgrade,
    pub(super) oracle: Oracle,
    pub(super) locks: LockTracker,
    pub(super) queues: QueueTracker,
    pub(super) logs: LogTracker,
    pub(super) terms: TermTracker,
}

impl Cluster {
    /// A cluster whose parameters are drawn from `seed`.
    pub(crate) fn random(seed: u64, mutant: Option<ServiceMutant>, show: bool) -> Self {
        Self::new(seed, SimulationConfig::random(seed), mutant, show)
    }

    /// Like [`Self::random`], with nodes that are upgraded during the run.
    pub(crate) fn random_upgrade(seed: u64, mutant: Option<ServiceMutant>, show: bool) -> Self {
        Self::new(seed, SimulationConfig::random_upgrade(seed), mutant, show)
    }

    /// A cluster whose nodes are all down, with empty disks and no pending events.
    pub(super) fn new(
        seed: u64,
        config: SimulationConfig,
        mutant: Option<ServiceMutant>,
        show: bool,
    ) -> Self {
        // The storage engine draws its salts and storage ids from this thread-local generator.
        fastrand::seed(seed);

        let mut engine = Engine::new(SplitMix64::new(seed), config.network.clone(), show);
        engine.record("SEED", &[seed], format_args!("seed {seed}: {config:?}"));

        let workload = &config.workload;
        let clerks = (0..workload.clerks).map(|_| Clerk::new(engine.random.next_u64())).collect();
        let clerks = Clerks::new(clerks, workload.think_time_max);
        let initial_voters = Configuration::of_voters((1..=config.size).map(PeerId));

        let mut cluster = Self {
            config,
            mutant,
            engine,
            nodes: Nodes::default(),
            outbox: Arc::default(),
            clerks,
            administrator: Administrator::default(),
            upgrade: Upgrade::default(),
            oracle: Oracle::default(),
            locks: LockTracker::default(),
            queues: QueueTracker::default(),
            logs: LogTracker::new(initial_voters),
            terms: TermTracker::default(),
        };
        for _ in 0..cluster.config.size {
            cluster.add_node();
        }
        cluster
    }

    /// Adds a node that is down and has an empty disk.
    pub(super) fn add_node(&mut self) -> PeerId {
        let fs = self.with_mutant(SimFs::new());
        let build = self.draw_build();
        self.nodes.add(fs, build)
    }

    /// Makes `fs` ignore the syncs that the run's mutant leaves out.
    pub(super) fn with_mutant(&self, fs: SimFs) -> SimFs {
        if let Some(syncs) = self.mutant.and_then(ServiceMutant::ignored_syncs) {
            fs.leave_unmade(syncs);
        }
        fs
    }

    pub(super) fn is_alive(&self, process: ProcessId) -> bool {
        let node = &self.nodes[process.node];
        node.is_running() && node.process_id() == process
    }

    /// The peer of a node that is running.
    #[track_caller]
    pub(super) fn peer(&self, id: PeerId) -> &Peer<Store> {
        self.nodes[id].peer().expect("the node is running")
    }

    /// Returns the peer of a running node. After each call that changes the peer, the caller must call
    /// [`Self::after_step`].
    #[track_caller]
    pub(super) fn peer_mut(&mut self, id: PeerId) -> &mut Peer<Store> {
        &mut self.nodes[id].running().peer
    }

    /// The latest configuration that is committed at any peer.
    pub(super) fn committed_configuration(&self) -> &Configuration {
        self.logs.configurations.committed()
    }

    /// The members of the committed configuration, except those whose disk is dead.
    pub(super) fn live_members(&self) -> impl Iterator<Item = &Node> {
        let members = self.committed_configuration().members();
        members.into_iter().map(|id| &self.nodes[id]).filter(|node| !node.disk.is_dead)
    }

    /// A random node that is not decommissioned. It may be down.
    pub(super) fn random_node(&mut self) -> PeerId {
        let nodes = self.nodes.iter().filter(|node| !node.is_decommissioned);
        let ids: Vec<PeerId> = nodes.map(|node| node.id).collect();
        self.engine.random.pick(&ids)
    }

    /// Chooses the node that a client tries when it knows no leader. Once the faults have ended, this is always a live
    /// member, so that meeting the deadlines for progress does not depend on luck.
    pub(super) fn random_contact(&mut self) -> PeerId {
        if !self.engine.healed {
            return self.random_node();
        }
        let members: Vec<PeerId> = self.live_members().map(|node| node.id).collect();
        self.engine.random.pick(&members)
    }

    /// The peers that believe that they lead. All but one of them have been deposed.
    pub(super) fn leaders(&self) -> impl Iterator<Item = &Peer<Store>> {
        self.nodes.peers().filter(|peer| peer.is_leader())
    }

    /// Of the peers that believe that they lead, the one with the lowest term.
    pub(super) fn oldest_leader(&self) -> Option<PeerId> {
        self.leaders().min_by_key(|peer| peer.current_term()).map(Peer::id)
    }
}
