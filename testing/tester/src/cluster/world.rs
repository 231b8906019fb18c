//! The state of one run, and its events.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use oarlock_raft::simulation::{Peer, Reply, Request};
use oarlock_raft::{EntryId, Index, PeerId, SubmitError};
use oarlock_storage::SimFs;
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use super::served::Served;
use crate::engine::network::{Network, NetworkConfig};
use crate::engine::queue::EventQueue;
use crate::engine::random::{Draw, millis};
use crate::history::History;
use crate::plan::{NODES, Plan};
use crate::subject::{MachineDir, Subject};

/// What the runs of a [`Tester`](crate::Tester) have covered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// One for each seed.
    pub runs: u64,
    /// The answers to commands that were checked.
    pub answers: u64,
    /// The answers to the query that were checked.
    pub reads: u64,
    /// How often a client did not learn the result of its command.
    pub unknown_results: u64,
    /// Kills and power cuts of nodes.
    pub crashes: u64,
    /// The snapshots that were compared right after a node had restored them.
    pub restores: u64,
    /// Whether the tester was able to fake the clocks that the state machine reads. That is not possible on every
    /// system.
    pub has_false_clocks: bool,
}

pub(super) struct World<'a, S: Served> {
    pub(super) subject: &'a Arc<dyn Subject>,
    pub(super) plan: &'a Plan,
    pub(super) summary: &'a mut Summary,
    pub(super) history: Arc<Mutex<History>>,
    pub(super) now: Instant,
    pub(super) random: SplitMix64,
    pub(super) queue: EventQueue<Event>,
    pub(super) network: Network,
    pub(super) is_calm: bool,
    pub(super) nodes: BTreeMap<PeerId, Node<S>>,
    pub(super) clients: Clients,
}

pub(super) struct Node<S: Served> {
    pub(super) disk: SimFs,
    pub(super) machine_dir: MachineDir,
    pub(super) starts: u32,
    /// The last entry that any earlier start has applied.
    pub(super) applied_max: Index,
    pub(super) cut_off_until: Instant,
    /// `None` while the node is down.
    pub(super) process: Option<Process<S>>,
}

pub(super) struct Process<S: Served> {
    pub(super) peer: Peer<S>,
    /// The calls that have arrived. A reply identifies its call by the index in this list.
    pub(super) incoming: Vec<Call>,
    pub(super) timer: Option<Instant>,
}

/// One incarnation of a node. Events for an earlier incarnation are ignored.
#[derive(Clone, Copy)]
pub(super) struct ProcessId {
    pub(super) node: PeerId,
    pub(super) start: u32,
}

#[derive(Clone, Copy)]
pub(super) struct Call {
    pub(super) caller: ProcessId,
    pub(super) number: u64,
}

pub(super) struct Clients {
    /// The commands that are neither acknowledged nor abandoned, by their step in the plan.
    pub(super) pending: BTreeMap<usize, Pending>,
    /// The latest position in the reference history, counted in applied commands, that any client has observed. For
    /// linearizability, an operation that starts later must not observe an earlier position.
    pub(super) floor: usize,
    /// Takes the results from the peers' callbacks.
    pub(super) sender: Sender<Event>,
    pub(super) results: Receiver<Event>,
}

pub(super) struct Pending {
    pub(super) encoded: Arc<[u8]>,
    /// The clients' floor when the command was first submitted.
    pub(super) floor: usize,
    /// How many attempts have ended.
    pub(super) attempts: u32,
    pub(super) loses_answer: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Read {
    pub(super) node: PeerId,
    /// The clients' floor when the read began.
    pub(super) floor: usize,
}

#[derive(Clone)]
pub(super) enum Event {
    Start(PeerId),
    TakeSnapshot(PeerId),
    Timer(ProcessId),
    LogWritten(ProcessId),
    SnapshotWritten(ProcessId),
    Request(PeerId, Call, Request),
    CallEnded(Call, Option<Reply>),
    Attempt { step: usize },
    AttemptEnded { step: usize, attempt: u32, result: Result<Option<String>, SubmitError> },
    ReadIndex(Read, Option<EntryId>),
    ReadEnded(Read, Option<String>),
}

impl<'a, S: Served> World<'a, S> {
    /// A world whose nodes are down.
    pub(super) fn new(
        subject: &'a Arc<dyn Subject>,
        plan: &'a Plan,
        summary: &'a mut Summary,
    ) -> Self {
        let now = Instant::now();
        let node = || Node {
            disk: SimFs::new(),
            machine_dir: subject.new_dir(),
            starts: 0,
            applied_max: 0,
            cut_off_until: now,
            process: None,
        };
        let network = NetworkConfig {
            lost_permille: 50,
            duplicated_permille: 50,
            slow_permille: 50,
            slow_delay_max: millis(300),
            ..NetworkConfig::default()
        };
        let (sender, results) = channel();
        Self {
            subject,
            plan,
            summary,
            history: Arc::new(Mutex::new(History::new(subject, plan.clone()))),
            now,
            random: SplitMix64::new(plan.seed),
            queue: EventQueue::default(),
            network: Network::new(network),
            is_calm: true,
            nodes: NODES.map(|id| (id, node())).into(),
            clients: Clients { pending: BTreeMap::new(), floor: 0, sender, results },
        }
    }

    pub(super) fn node(&mut self, id: PeerId) -> &mut Node<S> {
        self.nodes.get_mut(&id).expect("the members never change")
    }

    /// The peers of the nodes that run.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Peer<S>> {
        self.nodes.values().filter_map(|node| Some(&node.process.as_ref()?.peer))
    }

    /// A random one of the nodes that believe they are the leader.
    pub(super) fn any_leader(&mut self) -> Option<PeerId> {
        let leaders: Vec<_> = self.peers().filter(|peer| peer.is_leader()).map(Peer::id).collect();
        (!leaders.is_empty()).then(|| self.random.pick(&leaders))
    }

    pub(super) fn schedule_within(&mut self, delays: Range<Duration>, event: Event) {
        self.queue.push(self.now + self.random.duration(delays), event);
    }
}
