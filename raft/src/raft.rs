//! [`Raft`], the handle of a running peer. It starts and stops the peer's threads, handles the RPCs
//! of other peers, and reports the peer's status.
//!
//! It also has the labs' interface: `make`, `start`, `get_state`, `snapshot`,
//! `cond_install_snapshot` and `kill`.

mod apply_channel;
mod committed_state;
mod leadership_transfer;
mod membership;

pub use apply_channel::ApplyMsg;
pub use committed_state::CommittedState;
pub use leadership_transfer::LeadershipTransferError;

use std::fmt;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use oarlock_rpc_core::codec::{self, Wire};
use oarlock_rpc_core::{Completion, End, Service, UnknownMethod};
use oarlock_storage::{Payload, Persister, Recovered, SnapshotStage};
use oarlock_sync::threads::ThreadSupervisor;

use self::apply_channel::ChannelSink;
use crate::cluster::{Cluster, Peers};
use crate::configuration::Configuration;
use crate::error::StateMachinePanic;
use crate::error::{OpenError, SnapshotError, Stopped};
use crate::message::{
    APPEND_ENTRIES, APPLIED, AppendEntriesArgs, AppliedReply, COMPARISON, DIGEST, INSTALL_SNAPSHOT,
    InstallSnapshotArgs, REQUEST_VOTE, RequestVoteArgs, TIMEOUT_NOW, TimeoutNowArgs,
};
use crate::options::Options;
use crate::peer::Shared;
use crate::peer::applier::{Sink, applier_thread};
use crate::peer::counters::Counters;
use crate::peer::election::election_thread;
use crate::peer::log_writer::log_writer_thread;
use crate::peer::members::Members;
use crate::peer::replication::replication_thread;
use crate::peer::threads::{APPLIER, spawn};
use crate::peer_header::PeerHeader;
use crate::rules::{HealthIssue, Role, Rules};
use crate::types::{Index, PeerId, Term};
use crate::writer::LogWriter;

/// The result of [`Raft::start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The command's index, if it is ever committed.
    pub index: Index,
    /// The current term.
    pub term: Term,
    /// Whether this peer believes it leads. If not, nothing was appended.
    pub is_leader: bool,
}

/// The role of a peer, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Collects pre-votes, to find out whether it could win an election.
    PreCandidate,
    /// Campaigns.
    Candidate,
    /// Leads its term.
    Leader,
}

/// A peer's view of the cluster at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// This peer.
    pub id: PeerId,
    /// Its role.
    pub role: RoleName,
    /// Its `current_term`.
    pub term: Term,
    /// The leader of that term, as far as this peer knows.
    pub leader: Option<PeerId>,
    /// Its `commit_index`.
    pub commit_index: Index,
    /// The last index that its state machine has applied.
    pub last_applied: Index,
    /// The last index of its log.
    pub last_index: Index,
    /// The first index of its log. Earlier entries are in the snapshot.
    pub first_index: Index,
    /// The logical size of its log in bytes, without the snapshot.
    pub raft_state_bytes: u64,
    /// Whether its disk has room for new entries.
    pub has_room: bool,
    /// The recent average duration of a log write, including the sync. It is zero after half a minute
    /// without a write.
    pub write_takes: Duration,
    /// The configuration in force: the latest in the log, committed or not.
    pub configuration: Configuration,
    /// The condition that keeps this peer from taking part in its cluster, if there is one.
    pub trouble: Option<HealthIssue>,
    /// The leader's view of the other members; empty if this peer does not lead.
    pub peers: Vec<PeerStatus>,
}

/// A leader's view of another member.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// Which member.
    pub id: PeerId,
    /// The last index at which the log on its disk matches the leader's.
    pub match_index: Index,
    /// The time since its last reply, or since the election if it has not replied.
    pub last_contact: Duration,
}

/// A handle on one peer. Dropping the last handle kills the peer.
#[derive(Clone)]
pub struct Raft {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    stage: Arc<dyn SnapshotStage>,
    /// Whether this peer belongs to a `Replicated`. If so, only the state machine's interface may add entries and
    /// snapshots, and `Raft::start` and `Raft::snapshot` are refused.
    is_replicated: bool,
}

impl Raft {
    /// Starts a peer with the labs' options. `peers[i]` is the connection to peer `i`, and `me` is
    /// this peer's index. Committed commands arrive on `apply_ch`, which may be unbuffered.
    pub fn make(
        peers: Vec<Arc<dyn End>>,
        me: usize,
        persister: Box<dyn Persister>,
        apply_ch: Sender<ApplyMsg>,
    ) -> Result<Self, OpenError> {
        let peers = (0u64..).map(PeerId).zip(peers).collect();
        Self::make_with(PeerId(me as u64), peers, persister, apply_ch, Options::lab())
    }

    /// Starts a peer of a cluster of `me` and `peers`, all of them voters.
    ///
    /// A snapshot found on disk is not delivered on `apply_ch`. The service reads it from the
    /// persister before it calls this function.
    pub fn make_with(
        me: PeerId,
        peers: Peers,
        mut persister: Box<dyn Persister>,
        apply_ch: Sender<ApplyMsg>,
        options: Options,
    ) -> Result<Self, OpenError> {
        let recovered = persister.load();
        let cluster = Cluster::of(me, peers);
        Self::launch(me, cluster, recovered, persister, options, false, |shared| ChannelSink {
            apply_ch,
            stop_signal: shared.stop_signal(),
        })
    }

    /// Starts a peer and its threads. The applier passes committed entries and snapshots to the value that `sink`
    /// builds. `is_replicated` is true if that value runs a state machine, and false if it is the labs' apply channel.
    pub(crate) fn launch<S: Sink>(
        me: PeerId,
        cluster: Cluster,
        recovered: Recovered,
        persister: Box<dyn Persister>,
        options: Options,
        is_replicated: bool,
        sink: impl FnOnce(&Arc<Shared>) -> S,
    ) -> Result<Self, OpenError> {
        let Cluster { initial, connect } = cluster;
        let now = Shared::now();
        let mut rules = Rules::recovered(me, initial, recovered, options, now)?;
        rules.set_storage_id(persister.directory(), now);
        rules.set_instant_writes(persister.writes_instantly());

        let stage = persister.snapshot_stage();
        let writer = LogWriter::new(persister);
        let shared = Shared::new(rules);
        let inner = Inner { shared: Arc::clone(&shared), stage, is_replicated };
        let raft = Self { inner: Arc::new(inner) };

        // Connections may start threads of their own. Put those under the same thread supervisor as the peer's threads.
        let _entered = shared.supervisor.enter();
        let sink = sink(&shared);
        spawn(&shared, me, "log-writer", move |shared| log_writer_thread(shared, writer))?;
        spawn(&shared, me, APPLIER, move |shared| applier_thread(shared, sink))?;
        let members = Members::connect(&shared, connect);
        spawn(&shared, me, "members", move |shared| members.run(shared))?;
        spawn(&shared, me, "replication", replication_thread)?;
        spawn(&shared, me, "election", election_thread)?;
        Ok(raft)
    }

    /// Appends `command` to the log if this peer leads, and returns at once. The command may never
    /// be committed.
    ///
    /// If the log belongs to a state machine ([`Replicated::raft`](crate::Replicated::raft)),
    /// nothing is appended: the call logs an error and returns as if this peer did not lead.
    pub fn start(&self, command: impl Into<Arc<[u8]>>) -> Start {
        let refused = || Start { index: 0, term: self.get_state().0, is_leader: false };
        if self.inner.is_replicated {
            log::error!(target: "CLNT", "`Raft::start` appends nothing here: {OWNED_BY_STATE_MACHINE}; use `submit`");
            return refused();
        }

        let mut command = std::iter::once(Payload::from(command.into()));
        let started = self.inner.shared.step(|rules, now| {
            let id = rules.start(&mut command, now);
            let index = id.map_or(rules.log().last().index + 1, |id| id.index);
            Start { index, term: rules.current_term(), is_leader: id.is_some() }
        });
        started.unwrap_or_else(|_| refused())
    }

    /// The supervisor of the node's threads. It stops this peer if an essential thread of the node fails.
    #[doc(hidden)]
    pub fn thread_supervisor(&self) -> &ThreadSupervisor {
        &self.inner.shared.supervisor
    }

    /// The current term, and whether this peer believes it leads.
    pub fn get_state(&self) -> (Term, bool) {
        let state = |rules: &Rules, is_running| {
            (rules.current_term(), is_running && rules.is_known_leader())
        };
        self.inner.shared.look_while_running(state)
    }

    /// Saves `bytes`, the service's state up to and including `index`, and discards the log up to
    /// there. Returns once the snapshot is durable. Does nothing if a snapshot already covers
    /// `index`.
    ///
    /// The thread that reads the apply channel may call this. The call is refused for the peer of a
    /// [`Replicated`](crate::Replicated), whose state machine writes its own snapshots.
    pub fn snapshot(&self, index: Index, bytes: &[u8]) -> Result<(), SnapshotError> {
        if self.inner.is_replicated {
            return Err(SnapshotError::StateMachine(OWNED_BY_STATE_MACHINE.to_owned()));
        }
        let shared = &self.inner.shared;
        let Some(meta) = shared.step(|rules, _| rules.snapshot_meta(index))? else { return Ok(()) };
        let staged = self.inner.stage.write_all(meta, bytes)?;
        let compacted = shared.step(|rules, _| rules.compact(staged))?;
        drop(shared.wait_until_durable(compacted)?);
        Ok(())
    }

    /// Always returns true. In the labs of 2021 and 2022, a service calls this method to ask whether it should install
    /// a snapshot from the apply channel. This implementation delivers a snapshot only if it has delivered nothing
    /// newer, so the service always should.
    pub fn cond_install_snapshot(&self, _term: Term, _index: Index, _bytes: &[u8]) -> bool {
        true
    }

    /// Stops the peer and waits for all its threads. Its durable state can be opened again at once.
    /// A panic in one of its threads is raised again here.
    ///
    /// Must not be called on one of the peer's own threads, for example in a callback.
    pub fn kill(&self) {
        self.inner.end(true);
    }

    /// Like [`kill`](Self::kill), but does not raise a panic of the state machine.
    /// [`stopped`](Self::stopped) reports that.
    pub(crate) fn kill_quietly(&self) {
        self.inner.end(false);
    }

    /// The RPC service for the other peers, with the methods named `Raft.…`.
    pub fn service(&self) -> Arc<dyn Service> {
        Arc::new(RaftService { shared: Arc::clone(&self.inner.shared) })
    }

    /// This peer's current view of the cluster. A peer that has [stopped](Self::stopped) is a follower that knows no
    /// leader.
    pub fn status(&self) -> Status {
        self.inner.shared.look_while_running(|rules, is_running| {
            let status = status_of(rules, Shared::now());
            if is_running {
                return status;
            }
            Status { role: RoleName::Follower, leader: None, peers: Vec::new(), ..status }
        })
    }

    /// What has happened at this peer since its start, for monitoring.
    pub fn counters(&self) -> Counters {
        self.inner.shared.counters()
    }

    /// Whether this peer leads, or has heard from the leader within the shortest election timeout.
    pub fn hears_leader(&self) -> bool {
        self.inner.shared.look(Rules::has_live_leader)
    }

    /// Whether a large message is arriving from the leader's node. The leader's next heartbeat may be queued behind
    /// that message, so its absence does not mean that the leader is down.
    #[doc(hidden)]
    pub fn is_receiving_from_leader(&self) -> bool {
        self.inner.shared.look(Rules::is_receiving_from_leader)
    }

    /// Whether this peer leads, and has applied every write that an earlier leader acknowledged.
    #[doc(hidden)]
    pub fn is_established_leader(&self) -> bool {
        self.inner.shared.look(|rules, _| rules.is_established_leader())
    }

    /// If this follower lacks entries that its leader has committed, and its commit index is not advancing, returns how
    /// long that has lasted.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<crate::rules::Stall> {
        self.inner.shared.look(Rules::stall)
    }

    /// Why the peer stopped, if it has.
    pub fn stopped(&self) -> Option<Stopped> {
        self.inner.shared.stopped()
    }

    /// A channel that is disconnected once the peer has stopped. [`stopped`](Self::stopped) has the
    /// reason.
    pub fn stop_signal(&self) -> Receiver<()> {
        self.inner.shared.stop_signal()
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }
}

/// Why `start` and `snapshot` are refused for the log of a state machine.
const OWNED_BY_STATE_MACHINE: &str =
    "this log belongs to a state machine, which could not read these bytes";

impl fmt::Debug for Raft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Raft");
        if let Some((id, term, leader)) =
            self.inner.shared.try_look(|rules| (rules.me(), rules.current_term(), rules.leader()))
        {
            out.field("id", &id).field("term", &term).field("leader", &leader);
        }
        out.finish_non_exhaustive()
    }
}

impl Inner {
    /// Stops the peer and joins its threads. If one of the threads has panicked, the panic is raised again here. A
    /// panic in the state machine is raised again only if `raises_all` is true.
    fn end(&self, raises_all: bool) {
        self.shared.stop(Stopped::killed());
        let Some(panic) = self.shared.join_threads() else { return };
        match panic.downcast::<StateMachinePanic>() {
            _ if thread::panicking() => {}
            Ok(panic) if raises_all => resume_unwind(panic.0),
            Ok(_) => {}
            Err(panic) => resume_unwind(panic),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end(false);
    }
}

fn status_of(rules: &Rules, now: std::time::Instant) -> Status {
    let (role, peers) = match rules.role() {
        Role::Follower { .. } => (RoleName::Follower, Vec::new()),
        Role::PreCandidate { .. } => (RoleName::PreCandidate, Vec::new()),
        Role::Candidate { .. } => (RoleName::Candidate, Vec::new()),
        Role::Leader { progress } => {
            let peer_status = |(&id, progress): (&PeerId, &crate::rules::Progress)| PeerStatus {
                id,
                match_index: progress.match_index,
                last_contact: now.saturating_duration_since(progress.last_contact),
            };
            (RoleName::Leader, progress.iter().map(peer_status).collect())
        }
    };
    Status {
        id: rules.me(),
        role,
        term: rules.current_term(),
        leader: rules.leader(),
        commit_index: rules.commit_index(),
        last_applied: rules.last_applied(),
        last_index: rules.log().last().index,
        first_index: rules.log().base().index + 1,
        raft_state_bytes: rules.log().entries_bytes(),
        has_room: rules.has_room(),
        write_takes: rules.write_takes(now),
        configuration: rules.configuration().clone(),
        trouble: rules.health_issue(),
        peers,
    }
}

/// The RPC service for requests from other peers. It decodes each request, passes it to the rules, and replies once the
/// state that the reply reports is on disk.
struct RaftService {
    shared: Arc<Shared>,
}

impl Service for RaftService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        let Some((args, header)) = PeerHeader::split(args) else {
            log::warn!(target: "NETW", "ignored the call {method}, which came from an incompatible version");
            return Ok(());
        };

        let shared = &self.shared;
        let header = &header;
        if method == APPEND_ENTRIES.name {
            let args = decode::<AppendEntriesArgs>(method, args);
            if let Some(args) = args.filter(AppendEntriesArgs::is_well_formed) {
                shared.answer(reply, |rules, now| rules.answer_append_entries((args, header), now));
            }
        } else if method == REQUEST_VOTE.name {
            if let Some(args) = decode::<RequestVoteArgs>(method, args) {
                shared.answer(reply, |rules, now| rules.answer_request_vote((args, header), now));
            }
        } else if method == TIMEOUT_NOW.name {
            if let Some(args) = decode::<TimeoutNowArgs>(method, args) {
                shared.answer(reply, |rules, now| rules.answer_timeout_now((args, header), now));
            }
        } else if method == INSTALL_SNAPSHOT.name {
            let args = decode::<InstallSnapshotArgs>(method, args);
            if let Some(args) = args.filter(InstallSnapshotArgs::is_well_formed) {
                shared
                    .answer(reply, |rules, now| rules.answer_install_snapshot((args, header), now));
            }
        } else if method == APPLIED.name {
            let applied_index = shared.step(|rules, _| rules.last_applied()).ok();
            let answer = applied_index.map(|applied_index| AppliedReply { applied_index });
            reply.complete(answer.and_then(|it| codec::encode(&it).ok()));
        } else if method == DIGEST.name {
            if let Some(round) = decode(method, args) {
                let examination = shared.step(|rules, _| rules.handle_digest(round)).ok();
                reply.complete(examination.and_then(|it| codec::encode(&it).ok()));
            }
        } else if method == COMPARISON.name {
            if let Some(comparison) = decode(method, args) {
                let handled = shared.step(|rules, now| rules.handle_comparison(comparison, now));
                reply.complete(handled.ok().map(|()| Vec::new()));
            }
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    fn hung_up(&self, peer: u64) {
        // A stopped peer has no leader to lose.
        drop(self.shared.step(|rules, now| rules.on_hang_up(PeerId(peer), now)));
    }

    fn on_transfer_from(&self, peer: u64, sent_at: Duration) {
        // A stopped peer has no election to postpone.
        drop(self.shared.step(|rules, now| rules.on_transfer_from(PeerId(peer), sent_at, now)));
    }

    /// Returns true because no handler blocks. A handler only calls the rules once under the peer's lock. If its reply
    /// has to wait for the disk, the log writer sends the reply later.
    fn is_prompt(&self) -> bool {
        true
    }
}

/// Decodes a request. One that cannot be decoded comes from another build; it is logged and gets no
/// reply.
fn decode<T: Wire>(method: &str, args: &[u8]) -> Option<T> {
    codec::decode(args).map_err(|error| log::warn!(target: "NETW", "ignored the call {method}, which cannot be read: {error}")).ok()
}
