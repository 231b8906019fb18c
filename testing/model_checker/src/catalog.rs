//! Gives each distinct peer state, message and history a number, and caches the steps between them.
//! This is the only module that runs the rules.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use indexmap::{IndexMap, IndexSet};
use oarlock_raft::simulation::model::{
    Body, Disk, Effects, Input, Machine, Message, Peer, Settings,
};
use oarlock_raft::{Configuration, EntryId, Options, PeerId};
use oarlock_storage::StorageId;
use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::event::{Event, MessageId, Node};
use crate::goals;
use crate::history::History;
use crate::invariants::{Cluster, check_step};
use crate::observation::Observation;
use crate::scenario::{Goal, Scenario};
use crate::state::{HistoryId, PEERS_MAX, PeerStateId, State};
use crate::violation::{Checked, Invariant, Violation};

/// The number of replies that can wait for one peer's disk.
const WAITING_REPLIES_MAX: usize = 2;

/// The result of an event at a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) next: PeerStateId,
    /// Whether the log now exceeds the scenario's bound. Such a state is checked, but not explored.
    /// Ignoring it would hide every election of a peer with a full log, because a new leader appends
    /// an entry at once.
    pub(crate) is_log_too_long: bool,
    sent: [MessageId; WAITING_REPLIES_MAX],
    sent_count: u8,
}

impl Step {
    pub(crate) fn sent(&self) -> &[MessageId] {
        &self.sent[..usize::from(self.sent_count)]
    }
}

/// What the network needs to know about a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope {
    pub(crate) from: Node,
    pub(crate) to: Node,
    pub(crate) is_request: bool,
}

impl Envelope {
    pub(crate) fn caller(self) -> Node {
        if self.is_request { self.from } else { self.to }
    }
}

pub(crate) struct Catalog<'a> {
    pub(crate) scenario: &'a Scenario,
    settings: Vec<Settings>,
    /// The disks to which `Event::RollBackDisk` returns.
    disk_copies: Vec<Arc<Disk>>,

    /// The peers' states by their fingerprints.
    peers: IndexMap<u128, Box<Peer>, FxBuildHasher>,
    observations: Vec<Observation>,
    messages: IndexMap<u128, Message, FxBuildHasher>,
    envelopes: Vec<Envelope>,
    histories: IndexSet<History, FxBuildHasher>,

    /// `None` stands for a step that leaves the scenario's bounds.
    steps: FxHashMap<(PeerStateId, Event), Option<Step>>,
    history_steps: FxHashMap<(HistoryId, PeerStateId), HistoryId>,
    pub(crate) missing_goals: Vec<Goal>,
}

impl<'a> Catalog<'a> {
    /// Returns the catalog, and the state in which all peers have started with empty disks.
    pub(crate) fn new(scenario: &'a Scenario) -> (Self, State) {
        let now = Instant::now() + Duration::from_secs(60);
        let mut catalog = Self {
            scenario,
            settings: scenario.nodes().map(|node| settings(scenario, node, now)).collect(),
            disk_copies: Vec::new(),
            peers: IndexMap::default(),
            observations: Vec::new(),
            messages: IndexMap::default(),
            envelopes: Vec::new(),
            histories: IndexSet::from_iter([History::default()]),
            steps: FxHashMap::default(),
            history_steps: FxHashMap::default(),
            missing_goals: scenario.goals.to_vec(),
        };

        let mut state = State::default();
        for node in scenario.nodes() {
            let id = if scenario.has_storage_ids { storage_id(node, 0) } else { StorageId(0) };
            let peer = Peer::start(&catalog.settings[usize::from(node) - 1], &Disk::empty(id));
            state.set_peer(node, catalog.intern_peer(node, peer));
        }
        (catalog, state)
    }

    /// Remembers the disks of `state` for `Event::RollBackDisk`.
    pub(crate) fn copy_disks(&mut self, state: &State) {
        let copy = |node| Arc::clone(self.peers[state.peer(node) as usize].view().disk);
        self.disk_copies = self.scenario.nodes().map(copy).collect();
    }

    pub(crate) fn peer_states(&self) -> usize {
        self.peers.len()
    }

    pub(crate) fn observation(&self, id: PeerStateId) -> &Observation {
        &self.observations[id as usize]
    }

    pub(crate) fn message(&self, id: MessageId) -> &Message {
        &self.messages[id as usize]
    }

    pub(crate) fn envelope(&self, id: MessageId) -> Envelope {
        self.envelopes[id as usize]
    }

    pub(crate) fn history(&self, id: HistoryId) -> &History {
        &self.histories[id as usize]
    }

    /// Checks the invariants of `state`, and notes the goals that it reaches.
    pub(crate) fn check(&mut self, state: &State) -> Checked {
        let peers: [_; PEERS_MAX] = state.peers.map(|id| &self.observations[id as usize]);
        let cluster = Cluster {
            scenario: self.scenario,
            peers: &peers[..usize::from(self.scenario.peers)],
            history: &self.histories[state.history as usize],
            damaged: state.damaged,
        };
        self.missing_goals.retain(|&goal| !goals::is_reached_in(goal, &cluster));
        cluster.check()
    }

    /// The result of `event` in the state `id`, or `None` if it is beyond the scenario's bounds.
    pub(crate) fn step(&mut self, id: PeerStateId, event: Event) -> Checked<Option<Step>> {
        if let Some(step) = self.steps.get(&(id, event)) {
            return Ok(*step);
        }
        let computed = catch_unwind(AssertUnwindSafe(|| self.compute_step(id, event)));
        let step = computed.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            let description = format!("S{} panics: {text}", self.observation(id).node);
            Err(Box::new(Violation { invariant: Invariant::Assertions, description }))
        })?;
        self.steps.insert((id, event), step);
        Ok(step)
    }

    /// The history after a peer has reached the state `peer`.
    pub(crate) fn history_after(&mut self, id: HistoryId, peer: PeerStateId) -> Checked<HistoryId> {
        if self.history(id).is_unaffected_by(self.observation(peer)) {
            return Ok(id);
        }
        if let Some(next) = self.history_steps.get(&(id, peer)) {
            return Ok(*next);
        }
        let entries = self.peers[peer as usize].view().entries;
        let next = self.history(id).after(self.observation(peer), &entries, self.scenario)?;
        let next = self.histories.insert_full(next).0 as HistoryId;
        self.history_steps.insert((id, peer), next);
        Ok(next)
    }

    fn compute_step(&mut self, id: PeerStateId, event: Event) -> Checked<Option<Step>> {
        let (peer, effects) = self.run(id, event);
        let view = peer.view();
        let node = self.observation(id).node;
        if view.term > self.scenario.terms
            || !is_renewed_at_most_once(view.disk.storage_id(), node)
            || view.waiting_replies > WAITING_REPLIES_MAX
        {
            return Ok(None);
        }

        let next = self.intern_peer(node, peer);
        let before = &self.observations[id as usize];
        let after = &self.observations[next as usize];
        check_step(before, event, after, &effects)?;
        self.missing_goals
            .retain(|&goal| !goals::is_reached_by_step(goal, before, event, after, &effects));

        let is_log_too_long = after.log.last().index > self.scenario.entries;
        let sent_count = effects.messages.len() as u8;
        let mut sent = [0; WAITING_REPLIES_MAX];
        for (position, message) in effects.messages.into_iter().enumerate() {
            sent[position] = self.intern_message(message);
        }
        Ok(Some(Step { next, is_log_too_long, sent, sent_count }))
    }

    fn run(&self, id: PeerStateId, event: Event) -> (Peer, Effects) {
        let node = self.observation(id).node;
        let position = usize::from(node) - 1;
        let change;
        let empty_disk;
        let input = match event {
            Event::Timeout => Input::Timeout,
            Event::BootstrapTimeout => Input::BootstrapTimeout,
            Event::TransferTimeout => Input::TransferTimeout,
            Event::RequestVote(to) => Input::RequestVote(peer_id(to)),
            Event::Replicate(to) => Input::Replicate(peer_id(to), usize::MAX),
            Event::ReplicateOne(to) => Input::Replicate(peer_id(to), 1),
            Event::Heartbeat(to) => Input::Heartbeat(peer_id(to)),
            Event::Receive(message) => Input::Receive(self.message(message)),
            Event::ReceiveUntracked(message) => Input::ReceiveUntracked(self.message(message)),
            Event::CallFailed(message) => Input::CallFailed(self.message(message)),
            Event::CallerRestarted(caller) => Input::CallerRestarted(peer_id(caller)),
            Event::FinishWrite => Input::FinishWrite,
            Event::Apply => Input::Apply,
            Event::Submit => Input::Submit,
            Event::Snapshot { retains_entries } => Input::Snapshot { retains_entries },
            Event::Change(number) => {
                change = self.scenario.changes[usize::from(number)].to_change();
                Input::Change(&change)
            }
            Event::Transfer(to) => Input::Transfer(peer_id(to)),
            Event::Read(required) => Input::Read(required.into()),
            Event::ShortRead(required) => Input::ShortRead(required.into()),
            Event::ReadAt { index, term } => Input::ReadAt(EntryId::new(index.into(), term.into())),
            Event::Crash { written_steps } => Input::Crash(written_steps.into()),
            Event::LoseDisk => {
                empty_disk = Disk::empty(storage_id(node, 1));
                Input::ReplaceDisk(&empty_disk)
            }
            Event::RollBackDisk => Input::ReplaceDisk(&self.disk_copies[position]),
        };
        self.peers[id as usize].step(&self.settings[position], input)
    }

    fn intern_peer(&mut self, node: Node, peer: Peer) -> PeerStateId {
        let entry = self.peers.entry(peer.fingerprint());
        let id = entry.index() as PeerStateId;
        entry.or_insert_with(|| {
            let initial = &self.settings[usize::from(node) - 1].initial;
            self.observations.push(Observation::new(node, &peer.view(), initial));
            Box::new(peer)
        });
        id
    }

    fn intern_message(&mut self, message: Message) -> MessageId {
        let entry = self.messages.entry(message.fingerprint());
        let id = entry.index() as MessageId;
        entry.or_insert_with(|| {
            self.envelopes.push(Envelope {
                from: message.from.0 as Node,
                to: message.to.0 as Node,
                is_request: matches!(message.body, Body::Request(_)),
            });
            message
        });
        id
    }
}

fn peer_id(node: Node) -> PeerId {
    PeerId(node.into())
}

/// The id of a peer's first or second disk. It is odd, because even ids stand for directories that began without one.
fn storage_id(node: Node, generation: u64) -> StorageId {
    StorageId(u64::from(node) << 8 | generation << 4 | 1)
}

/// A peer renews its storage id whenever it lacks an entry that it has acknowledged. Two rival
/// leaders can make it drop its log again and again, so the search needs a bound.
fn is_renewed_at_most_once(id: StorageId, node: Node) -> bool {
    let originals = [StorageId(0), storage_id(node, 0), storage_id(node, 1)];
    originals.into_iter().any(|original| id == original || id == original.renewed())
}

fn settings(scenario: &Scenario, node: Node, now: Instant) -> Settings {
    let voters = if node <= scenario.voters { scenario.voters } else { 0 };
    Settings {
        me: peer_id(node),
        initial: Configuration::of_voters((1..=voters).map(peer_id)),
        options: Options {
            seed: 1,
            snapshot_chunk_bytes: Machine::SNAPSHOT_BYTES / 2,
            ..Options::default()
        },
        now,
        has_slow_disk: scenario.slow_disks.contains(&node),
        has_slow_applier: scenario.slow_appliers.contains(&node),
    }
}
