//! The whole simulated cluster: its nodes, its clients, its administrator, and the records of the checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::{Change, PeerId};
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{Numbering, ProcessId, Request};
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use super::config::{CLIENTS, RunConfig};
use super::event::{Event, Outcome, Run, Ticket};
use super::node::{ClusterView, Fate, Node, Process, Replica};
use super::oracle::Oracle;
use super::records::Records;
use crate::engine::Engine;
use crate::engine::random::Draw;

/// The request that a client repeats until it is answered.
pub(super) struct OpenRequest {
    pub(super) request: Request,
    pub(super) slot: u16,
    /// How many writes the groups had executed when the request began.
    pub(super) writes_before: usize,
    /// The attempt whose answer the client waits for.
    pub(super) attempt: u64,
}

pub(super) struct Client {
    pub(super) numbering: Numbering,
    pub(super) open: Option<OpenRequest>,
}

#[derive(Default)]
pub(super) struct Administrator {
    /// The membership change in progress, and the time at which the administrator abandons it.
    pub(super) change: Option<(Change, Instant)>,
    /// Whether it does nothing but remove and replace broken nodes.
    pub(super) only_repairs: bool,
}

pub(crate) struct World {
    pub(super) engine: Engine<Event>,
    pub(super) config: RunConfig,
    /// All nodes that the run has ever had.
    pub(super) nodes: BTreeMap<PeerId, Node>,
    pub(super) clients: Vec<Client>,
    /// Whether the clients begin no more requests.
    pub(super) are_clients_resting: bool,
    pub(super) administrator: Administrator,
    /// The calls that a replica has completed in its current step.
    pub(super) outbox: Arc<Mutex<Vec<(Ticket, Outcome)>>>,
    pub(super) records: Records,
    pub(super) oracle: Oracle,
    /// Whether the run is skipped. That happens if it tests a mutant (a planted bug) that the workload of this seed
    /// cannot reveal.
    pub(super) is_skipped: bool,
    last_number: u64,
}

impl World {
    /// A cluster whose parameters are drawn from `seed`. If the run `needs_queues` and the seed has none,
    /// the run is skipped.
    pub(crate) fn random(seed: u64, needs_queues: bool, show: bool) -> Self {
        // New directories take their storage ids from this generator.
        fastrand::seed(seed);
        let mut random = SplitMix64::new(seed);
        let config = RunConfig::random(&mut random);
        let client = |number| Client { numbering: Numbering::new(number), open: None };
        let (view, _) = config.new_store(FIRST);

        Self {
            engine: Engine::new(random, config.network.clone(), show),
            is_skipped: needs_queues && !config.has_queues,
            config,
            nodes: BTreeMap::new(),
            clients: (1..=CLIENTS as u64).map(client).collect(),
            are_clients_resting: false,
            administrator: Administrator::default(),
            outbox: Arc::default(),
            records: Records { controller: view.controller(), ..Records::default() },
            oracle: Oracle::new(),
            last_number: 0,
        }
    }

    /// A number that the run has not used before.
    pub(super) fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds a node with an empty directory, which starts at once.
    pub(super) fn add_node(&mut self) -> PeerId {
        let id = PeerId(self.nodes.len() as u64 + 1);
        let zones = self.config.zones;
        let zone = (zones > 0).then(|| format!("zone {}", self.engine.random.below(zones)));
        let folders = BTreeMap::new();
        self.nodes.insert(
            id,
            Node { zone, fate: Fate::Healthy, folders, process: None, lags_until: None },
        );
        self.engine.queue.push(self.engine.now, Event::Start(id));
        id
    }

    pub(super) fn node(&mut self, id: PeerId) -> &mut Node {
        self.nodes.get_mut(&id).expect("nodes are never forgotten")
    }

    /// The process `id` of `node`, if it still runs.
    pub(super) fn process(&mut self, (node, id): (PeerId, ProcessId)) -> Option<&mut Process> {
        self.node(node).process.as_mut().filter(|process| process.id == id)
    }

    /// The replica of `run`, unless that run is over.
    pub(super) fn replica(&mut self, run: Run) -> Option<&mut Replica> {
        self.node(run.node).replica_mut(run.group).filter(|replica| replica.run == run)
    }

    /// The run of the replica `id` of `group`, if it runs.
    pub(super) fn run_of(&self, group: GroupId, id: PeerId) -> Option<Run> {
        let replica = self.nodes[&id.node()].replica(group)?;
        (replica.peer.id() == id).then_some(replica.run)
    }

    /// What `node` knows of the replicas; `None` if it is down.
    pub(super) fn cluster_view(&self, node: PeerId) -> Option<ClusterView> {
        let node = &self.nodes[&node];
        let first = node.first()?;
        Some(ClusterView {
            controller: first.view.controller(),
            nodes: first.peer.configuration().clone(),
            observed: node.process.as_ref()?.observed.clone(),
            replace_after: self.config.replace_after,
            now: self.engine.now,
        })
    }

    /// The voters that the first group has committed.
    pub(super) fn voters(&self) -> Vec<PeerId> {
        self.records.groups[&FIRST].members.voters().iter().copied().collect()
    }

    /// The nodes that believe that they lead `group`.
    pub(super) fn leaders(&self, group: GroupId) -> Vec<PeerId> {
        self.nodes.iter().filter(|(_, node)| node.leads(group)).map(|(id, _)| *id).collect()
    }

    /// One of `choices`, unless there is none.
    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| choices[self.engine.random.index(choices.len())])
    }
}
