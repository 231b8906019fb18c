//! One node: its disk, which survives crashes, and the process that may be running on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::NodeClock;
use oarlock_raft::simulation::Peer;
use oarlock_raft::{Configuration, EntryId, Index, PeerId, Term};
use oarlock_storage::{DiskOptions, DiskPersister, SimFs, StorageError};
use parking_lot::Mutex;

use crate::cluster::event::{ProcessId, RaftCall};
use crate::cluster::state::store::Store;
use crate::cluster::state::upgrade::Build;
use crate::cluster::state::waiters::WaitingClients;
use crate::cluster::trackers::logs::LogMirror;
use crate::cluster::trackers::witness::{DiskWitness, DurableState};

/// A request of another peer that has not been answered yet.
#[derive(Debug)]
pub(crate) struct IncomingCall {
    pub(crate) call: RaftCall,
    /// Whether this is a vote request that reset the election timer.
    pub(crate) vote_reset_timer: bool,
}

/// What the checks record about a peer while it leads one term.
#[derive(Debug)]
pub(crate) struct LeaderRecord {
    pub(crate) term: Term,
    /// When each member last replied.
    pub(crate) last_heard: BTreeMap<PeerId, Instant>,
    /// For each follower, the entries at which it has rejected an `AppendEntries` because of a log mismatch. The list
    /// is cleared by any other reply from that follower.
    pub(crate) conflicts: BTreeMap<PeerId, Vec<EntryId>>,
}

/// A peer's state as it was after its previous step.
pub(crate) struct LastStep {
    pub(crate) term: Term,
    pub(crate) commit_index: Index,
    pub(crate) applied: Index,
    pub(crate) configuration: Configuration,
}

/// The process that runs on a node.
pub(crate) struct Process {
    pub(crate) peer: Peer<Store>,
    /// The incoming requests to which the peer has not replied yet. The key is the `reply_to` number that was passed to
    /// the peer with the request, and that the peer quotes in its reply.
    pub(crate) incoming: BTreeMap<u64, IncomingCall>,
    pub(crate) next_incoming: u64,
    /// When the earliest scheduled timer event is due.
    pub(crate) timer: Option<Instant>,
    pub(crate) paused_until: Option<Instant>,
    /// The clock by which the service expires keys.
    pub(crate) clock: NodeClock,
    /// How far the wall clock is ahead of true time.
    pub(crate) wall_clock_skew: Duration,
    pub(crate) log_mirror: LogMirror,
    pub(crate) leader_record: Option<LeaderRecord>,
    pub(crate) last_step: LastStep,
    pub(crate) waiters: WaitingClients,
}

impl Process {
    pub(crate) fn new(peer: Peer<Store>) -> Self {
        let last_step = LastStep {
            term: peer.current_term(),
            commit_index: peer.commit_index(),
            applied: peer.applied(),
            configuration: peer.configuration().clone(),
        };
        Self {
            peer,
            incoming: BTreeMap::new(),
            next_incoming: 0,
            timer: None,
            paused_until: None,
            clock: NodeClock::default(),
            wall_clock_skew: Duration::ZERO,
            log_mirror: LogMirror::default(),
            leader_record: None,
            last_step,
            waiters: WaitingClients::default(),
        }
    }
}

/// A node's disk, with the faults that it has or will have.
pub(crate) struct Disk {
    pub(crate) fs: SimFs,
    /// Shared with the persister of the running process.
    pub(crate) witness: Arc<Mutex<DiskWitness>>,
    /// Whether the disk has failed permanently.
    pub(crate) is_dead: bool,
    /// Whether the machine will crash during one of the next operations.
    pub(crate) is_crash_planned: bool,
    /// The end of a disk stall. A log write that begins before this time does not complete until this time.
    pub(crate) stalled_until: Option<Instant>,
    /// A copy that was taken while the node was down.
    pub(crate) backup: Option<SimFs>,
    /// If the node's data was lost or rolled back: what the disk had durably stored just before that.
    pub(crate) lost_state: Option<DurableState>,
}

impl Disk {
    /// Cancels planned crashes and errors, and removes the capacity limit.
    pub(crate) fn clear_faults(&mut self) {
        self.is_crash_planned = false;
        self.fs.plan_nothing();
        self.fs.set_capacity(None);
    }

    /// Whether the disk has acknowledged the entry `id`, even if the data was lost afterwards.
    pub(crate) fn has_acknowledged(&self, id: EntryId) -> bool {
        self.witness.lock().acknowledged.covers(id)
            || self.lost_state.as_ref().is_some_and(|lost| lost.covers(id))
    }
}

pub(crate) struct Node {
    pub(crate) id: PeerId,
    pub(crate) disk: Disk,
    pub(crate) build: Build,
    /// `None` while the node is down.
    pub(crate) process: Option<Process>,
    /// Rises with each start and each stop.
    pub(crate) incarnation: u64,
    /// Whether the node was removed from the cluster and will never start again.
    pub(crate) is_decommissioned: bool,
    /// The highest term in any message that the node has sent.
    pub(crate) highest_sent_term: Term,
    /// The last entry that the node acknowledged to a leader, with that leader's term.
    pub(crate) last_acknowledged: Option<(Term, EntryId)>,
    /// The last entry of the latest snapshot whose configuration was checked.
    pub(crate) checked_snapshot: EntryId,
    /// How many entries leaders have sent to this node, repetitions included.
    pub(crate) entries_sent_here: u64,
}

impl Node {
    /// A node that is down, with the empty file system `fs`.
    pub(crate) fn new(id: PeerId, fs: SimFs, build: Build) -> Self {
        let disk = Disk {
            fs,
            witness: Arc::default(),
            is_dead: false,
            is_crash_planned: false,
            stalled_until: None,
            backup: None,
            lost_state: None,
        };
        Self {
            id,
            disk,
            build,
            process: None,
            incarnation: 0,
            is_decommissioned: false,
            highest_sent_term: 0,
            last_acknowledged: None,
            checked_snapshot: EntryId::default(),
            entries_sent_here: 0,
        }
    }

    /// Opens `fs` as this node's data directory, with the real recovery.
    pub(crate) fn open(
        &self,
        fs: &SimFs,
        segment_bytes: u64,
    ) -> Result<DiskPersister, StorageError> {
        let options = DiskOptions {
            segment_bytes,
            map_files: false,
            prepare_spares: false,
            ..DiskOptions::new(self.id.0)
        };
        DiskPersister::open_simulated(fs, &options)
    }

    pub(crate) fn process_id(&self) -> ProcessId {
        ProcessId { node: self.id, incarnation: self.incarnation }
    }

    /// The running process. The node must not be down.
    #[track_caller]
    pub(crate) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("the node is running")
    }

    /// The peer, unless the node is down.
    pub(crate) fn peer(&self) -> Option<&Peer<Store>> {
        self.process.as_ref().map(|process| &process.peer)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the node runs and believes that it leads.
    pub(crate) fn is_leader(&self) -> bool {
        self.peer().is_some_and(Peer::is_leader)
    }

    /// When the process resumes, if it is paused at `now`.
    pub(crate) fn resumes_at(&self, now: Instant) -> Option<Instant> {
        self.process.as_ref()?.paused_until.filter(|&until| now < until)
    }

    /// Whether the node runs and is not paused.
    pub(crate) fn is_responsive(&self, now: Instant) -> bool {
        self.is_running() && self.resumes_at(now).is_none()
    }
}

/// All nodes that a run has ever had. Their ids count from 1.
#[derive(Default)]
pub(crate) struct Nodes(Vec<Node>);

impl Nodes {
    /// The id of the next node that is added.
    pub(crate) fn next_id(&self) -> PeerId {
        PeerId(self.0.len() as u64 + 1)
    }

    /// Adds a node that is down, with the empty file system `fs`.
    pub(crate) fn add(&mut self, fs: SimFs, build: Build) -> PeerId {
        let id = self.next_id();
        self.0.push(Node::new(id, fs, build));
        id
    }

    /// The ids, without borrowing the nodes.
    pub(crate) fn ids(&self) -> impl Iterator<Item = PeerId> + use<> {
        (1..self.next_id().0).map(PeerId)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.0.iter()
    }

    /// The peers of the nodes that run.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Peer<Store>> {
        self.iter().filter_map(Node::peer)
    }
}

impl std::ops::Index<PeerId> for Nodes {
    type Output = Node;

    fn index(&self, id: PeerId) -> &Node {
        &self.0[id.0 as usize - 1]
    }
}

impl std::ops::IndexMut<PeerId> for Nodes {
    fn index_mut(&mut self, id: PeerId) -> &mut Node {
        &mut self.0[id.0 as usize - 1]
    }
}
