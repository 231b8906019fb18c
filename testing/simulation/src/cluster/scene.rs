//! A cluster without random faults, whose faults a test scripts itself.

use std::ops::Range;
use std::time::{Duration, Instant};

use oarlock_kvserver::{ClientId, Op, Request};
use oarlock_raft::simulation::Peer;
use oarlock_raft::{Change, Index, Options, PeerId, StateMachine, Term};
use oarlock_storage::{Batch, HardState, Persister as _, SimFs};

use super::config::{DiskConfig, SimulationConfig, small_raft_options};
use super::faults::disk::CrashKind;
use super::trackers::witness::DurableState;
use super::world::Cluster;
use crate::engine::Simulation;
use crate::engine::counters::Counter;
use crate::engine::network::NetworkConfig;
use crate::engine::random::{Draw, micros, millis, secs};

/// The client of a scene's writes.
const SCENE_CLIENT: ClientId = ClientId { born: 0, nonce: 3 };
/// Longer than any scene.
const FOREVER: Duration = secs(24 * 3600);
const SEGMENT_BYTES: u64 = 64 << 10;

/// The cluster, network and load of a [`Scene`].
#[derive(Clone, Debug)]
pub struct SceneConfig {
    /// How many nodes bootstrap the cluster.
    pub size: u64,
    /// The options of every peer, except for its seed.
    pub raft: Options,
    /// The range from which each message's network delay is drawn. If the range is empty, every message takes exactly
    /// `start`, so messages stay in order.
    pub message_delay: Range<Duration>,
    /// The longest duration of a write to the log.
    pub write_max: Duration,
    /// How long a peer waits for the reply to a request.
    pub call_timeout: Duration,
    /// A peer takes a snapshot when its log is longer than this.
    pub snapshot_log_bytes: u64,
    /// The time between two writes that are submitted in the background, if any are.
    pub write_interval: Option<Range<Duration>>,
}

impl SceneConfig {
    /// A cluster on a local network under a steady load. Its limits are small, so that batches
    /// fill up and snapshots are sent often.
    pub fn local(size: u64) -> Self {
        Self {
            size,
            raft: small_raft_options(),
            message_delay: micros(50)..millis(3),
            write_max: millis(5),
            call_timeout: secs(5),
            snapshot_log_bytes: 1000,
            write_interval: Some(millis(2)..millis(62)),
        }
    }
}

/// A simulated cluster under the control of a test.
///
/// The invariants of the cluster simulation are checked after every step, and a violation panics.
/// The seed decides delays, election timeouts and the order of threads.
///
/// ```
/// use std::time::Duration;
///
/// use oarlock_simulation::{Scene, SceneConfig};
///
/// let mut scene = Scene::new(1, SceneConfig::local(3));
/// scene.run_for(Duration::from_secs(2));
/// let old_leader = scene.leader().unwrap();
///
/// scene.isolate(old_leader);
/// scene.run_for(Duration::from_secs(2));
/// assert_ne!(scene.leader().unwrap(), old_leader);
/// ```
pub struct Scene {
    cluster: Cluster,
    write_interval: Option<Range<Duration>>,
    /// When the next background write is submitted.
    next_write: Instant,
    write_count: u64,
}

/// Time and load.
impl Scene {
    /// Starts all nodes, with empty disks.
    pub fn new(seed: u64, config: SceneConfig) -> Self {
        let disk = DiskConfig {
            write_max: config.write_max,
            segment_bytes: SEGMENT_BYTES,
            ..DiskConfig::default()
        };
        let simulation = SimulationConfig {
            size: config.size,
            raft: config.raft,
            call_timeout: config.call_timeout,
            snapshot_log_bytes: config.snapshot_log_bytes,
            network: NetworkConfig { calm_delay: config.message_delay, ..NetworkConfig::default() },
            disk,
            ..SimulationConfig::default()
        };
        let mut cluster = Cluster::new(seed, simulation, None, false);
        let now = cluster.engine.now;
        cluster.engine.calm_until = now + FOREVER;
        for id in cluster.nodes.ids() {
            cluster.start_node(id);
        }

        let next_write = if config.write_interval.is_some() { now } else { now + FOREVER };
        Self { cluster, write_interval: config.write_interval, next_write, write_count: 0 }
    }

    /// The virtual time.
    pub fn now(&self) -> Instant {
        self.cluster.engine.now
    }

    /// A random duration in `range`, determined by the seed.
    pub fn random_duration(&mut self, range: Range<Duration>) -> Duration {
        self.cluster.engine.random.duration(range)
    }

    /// Handles one event or submits one background write, and returns true. If neither is due up to
    /// `end`, moves the clock there and returns false.
    pub fn step(&mut self, end: Instant) -> bool {
        if self.cluster.step(end.min(self.next_write)) {
            return true;
        }
        self.cluster.engine.now = end.min(self.next_write);
        let Some(interval) = self.write_interval.clone().filter(|_| self.next_write <= end) else {
            return false;
        };

        // Only peers that believe that they lead accept the write.
        for id in self.ids() {
            self.write(id);
        }
        self.next_write = self.now() + self.random_duration(interval);
        true
    }

    /// Runs up to the time `end`.
    pub fn run_until(&mut self, end: Instant) {
        while self.step(end) {}
    }

    /// Runs for `duration`.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now() + duration);
    }

    /// Submits a write at node `id`. Returns its index if the peer has appended it.
    pub fn write(&mut self, id: PeerId) -> Option<Index> {
        self.write_count += 1;
        let seq = self.write_count;
        // Some values are larger than a probe may carry.
        let value = seq.to_le_bytes().repeat(1 + self.cluster.engine.random.index(10));
        let put = Op::Put { key: b"scene".to_vec().into(), value: value.into() };
        let request = Request { client: SCENE_CLIENT, seq, acked_below: seq, ops: vec![put] };

        let before = self.peer(id).last();
        self.cluster.submit_without_reply(id, &request);
        let after = self.peer(id).last();
        (after != before).then_some(after.index)
    }
}

/// Inspecting the cluster.
impl Scene {
    /// The ids of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = PeerId> + use<> {
        self.cluster.nodes.ids()
    }

    /// The peer of node `id`.
    pub fn peer(&self, id: PeerId) -> &Peer<impl StateMachine + use<>> {
        self.cluster.peer(id)
    }

    /// Of the peers that believe that they lead, the one with the highest term.
    pub fn leader(&self) -> Option<PeerId> {
        self.cluster.leaders().max_by_key(|peer| peer.current_term()).map(Peer::id)
    }

    /// The highest commit index that any peer has had.
    pub fn commit_index(&self) -> Index {
        self.cluster.logs.commit_index()
    }

    /// The current value of one of the run's counters.
    pub fn count(&self, counter: Counter) -> u64 {
        self.cluster.engine.counters.get(counter)
    }

    /// How many entries leaders have sent to node `id`, repetitions included.
    pub fn entries_sent_to(&self, id: PeerId) -> u64 {
        self.cluster.nodes[id].entries_sent_here
    }

    /// The state of all nodes on one line, for a failure's message.
    pub fn describe(&self) -> String {
        self.cluster.describe()
    }
}

/// Faults and changes.
impl Scene {
    /// Loses every message that `from` sends to `to` from now on.
    pub fn cut(&mut self, from: PeerId, to: PeerId) {
        self.cluster.engine.network.cut(from, to);
    }

    /// Cuts all links of node `id`, and loses its messages that are in flight.
    pub fn isolate(&mut self, id: PeerId) {
        self.cluster.isolate(id);
        self.cluster.lose_messages_of(id);
    }

    /// Repairs all links.
    pub fn reconnect_all(&mut self) {
        self.cluster.engine.network.reconnect_all();
    }

    /// Holds back the log writes that node `id` begins during the next `duration`.
    pub fn stall_disk(&mut self, id: PeerId, duration: Duration) {
        self.cluster.nodes[id].disk.stalled_until = Some(self.now() + duration);
    }

    /// Restarts node `id` with a new, empty data directory.
    pub fn restart_with_empty_disk(&mut self, id: PeerId) {
        self.kill(id);
        self.cluster.replace_directory(id, SimFs::new(), DurableState::default());
        self.cluster.start_node(id);
    }

    /// Restarts node `id` as if it had crashed when its log ended at `last_index`. If `term` is later than the peer's
    /// current term, the peer restarts in `term`, with its vote given to itself.
    pub fn restart_with_log(&mut self, id: PeerId, term: Term, last_index: Index) {
        self.kill(id);
        let node = &self.cluster.nodes[id];
        let fs = node.disk.fs.after_kill();
        let open = || node.open(&fs, SEGMENT_BYTES).expect("the directory opens");

        let mut persister = open();
        let before = DurableState::of(&persister.load());
        let log_end = before.last().index;
        let hard_state = if term == before.hard_state.current_term {
            before.hard_state
        } else {
            HardState { current_term: term, voted_for: Some(id.0) }
        };
        let batch = Batch {
            hard_state: Some(hard_state),
            truncate_from: (last_index < log_end).then_some(last_index + 1),
            entries: Vec::new(),
        };
        persister.persist(&batch).expect("the disk works");
        drop(persister);

        let state = DurableState::of(&open().load());
        self.cluster.replace_directory(id, fs, state);
        self.cluster.start_node(id);
    }

    /// Nodes that start from now on must not bootstrap a cluster.
    pub fn forbid_bootstrap(&mut self) {
        self.cluster.config.raft.may_found = false;
    }

    /// Starts a new node that knows no members, and asks `leader` to add it.
    pub fn add_member(&mut self, leader: PeerId) -> PeerId {
        let id = self.cluster.add_node();
        self.cluster.start_node(id);

        let now = self.now();
        let change = Change::default().adding(id, format!("S{id}"));
        self.cluster.peer_mut(leader).change_members(1, change, now + FOREVER, now);
        self.cluster.after_step(leader);
        id
    }

    fn kill(&mut self, id: PeerId) {
        self.cluster.crash(id, CrashKind::Kill);
        self.cluster.lose_messages_of(id);
    }
}
