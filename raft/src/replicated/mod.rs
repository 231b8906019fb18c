//! Replicates a state machine of your own. Most programs want this interface.
//!
//! [`Replicated::submit`] blocks until the command is committed and applied at this peer, and
//! returns the state machine's output. [`Replicated::read`] is linearizable and appends nothing to
//! the log. Both have a variant that returns at once and calls a callback.

pub(crate) mod applied_state;
mod disk_gauge;
mod history;
mod key_waiters;
mod leadership;
mod read;
pub(crate) mod sink;
pub(crate) mod state_machine;
pub(crate) mod submit;
mod take_snapshot;
mod verify;

#[doc(hidden)]
pub use history::{applied_max_at_fork, fork_marker};
pub use leadership::{EstablishError, Leadership};
#[doc(hidden)]
pub use state_machine::{COMMAND_ADVICE, ONCE_MAGIC};
pub use state_machine::{Frozen, Room, StateMachine};
pub use take_snapshot::TakeSnapshotError;
#[doc(hidden)]
pub use verify::VERIFY_INTERVAL;
pub use verify::VerifyError;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, unbounded};
use oarlock_rpc_core::Service;
use oarlock_storage::Persister;
use oarlock_sync::Mutex;
use oarlock_sync::deadline_in;

use self::disk_gauge::DiskGauge;
use self::key_waiters::KeyWaiters;
use crate::change::{Change, ChangeError};
use crate::cluster::{Cluster, Peers};
use crate::configuration::Configuration;
use crate::error::{OpenError, Stopped};
use crate::memory::Share;
use crate::memory::spill::Spiller;
use crate::options::Options;
use crate::peer::Shared;
use crate::peer::applier::SharedSink;
use crate::peer::snapshots::snapshots_thread;
use crate::peer::threads::spawn;
use crate::peer::verifier::Verifier;
use crate::peer::work_meter::WorkMeter;
use crate::raft::LeadershipTransferError;
use crate::raft::{Raft, Status};
use crate::replicated::applied_state::{AppliedState, Waiting};
use crate::replicated::sink::MachineSink;
use crate::rules::{Allowance, Due};
use crate::types::{PeerId, Term};

/// The settings of a replicated state machine.
#[derive(Clone, Debug)]
pub struct ReplicatedOptions {
    /// The settings of the Raft peer.
    pub raft: Options,
    /// The minimum log size at which a snapshot is taken, in bytes. Only the log after the last
    /// snapshot counts.
    ///
    /// With a large state, the limit is higher: four times the size of the last snapshot. If the
    /// disk is short of space, that factor shrinks to as little as one half. A snapshot is taken
    /// before the log reaches the limit if [memory](crate::memory) runs short, or if replaying the
    /// log at a restart would take long.
    ///
    /// `None` turns automatic snapshots off. Nothing then bounds the log's size, its memory use or
    /// the restart time.
    ///
    /// Each peer uses 60 to 100 % of the limit, depending on its id, so that the peers do not all
    /// write at the same time. A leader lets the log grow to three times the limit while a
    /// responsive follower still needs it.
    /// Default: 8 MiB.
    pub snapshot_log_bytes: Option<u64>,
    /// The log size at which a snapshot begins, however large the last snapshot is. If
    /// `snapshot_log_bytes` is higher, that value applies instead. The log grows by about 40 % more
    /// while the snapshot is written.
    ///
    /// With a higher value, a large state is written less often. With a lower one, the log takes
    /// less memory and a restart is quicker.
    /// Default: 512 MiB.
    pub snapshot_log_bytes_max: u64,
    /// How long [`Replicated::submit`] and [`Replicated::read`] wait.
    pub timeout: Duration,
}

impl Default for ReplicatedOptions {
    fn default() -> Self {
        Self {
            raft: Options::default(),
            snapshot_log_bytes: Some(8 << 20),
            snapshot_log_bytes_max: 512 << 20,
            timeout: Duration::from_secs(5),
        }
    }
}

/// A handle on this peer of a replicated state machine. Dropping the last handle kills the peer.
///
/// Killing the peer joins its threads, so it must not happen on one of them. A callback must
/// therefore never hold the last handle: give it a [`Weak`](std::sync::Weak) one.
pub struct Replicated<M: StateMachine> {
    raft: Raft,
    waiting: Sender<Waiting<M>>,
    /// The state machine, for reads that bypass the applier. The applier owns it.
    sink: Arc<Mutex<Option<MachineSink<M>>>>,
    key_waiters: Arc<KeyWaiters>,
    timeout: Duration,
    command_bytes_max: usize,
}

impl<M: StateMachine> fmt::Debug for Replicated<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("raft", &self.raft).finish_non_exhaustive()
    }
}

impl<M: StateMachine> Clone for Replicated<M> {
    fn clone(&self) -> Self {
        Self {
            raft: self.raft.clone(),
            waiting: self.waiting.clone(),
            sink: Arc::clone(&self.sink),
            key_waiters: Arc::clone(&self.key_waiters),
            ..*self
        }
    }
}

impl<M: StateMachine> Replicated<M> {
    /// Starts this peer from the state in `persister`, in a cluster whose voters are `me` and
    /// `peers`. For clusters whose members change, see [`open_in`](Self::open_in).
    pub fn open(
        me: PeerId,
        peers: Peers,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        Self::open_in(me, Cluster::of(me, peers), persister, machine, options)
    }

    /// Starts this peer of `cluster` from the state in `persister`.
    ///
    /// `machine` must be in its initial state, unless it [persists its own
    /// state](StateMachine::applied_index). It is restored from the last snapshot, and later
    /// entries are applied as the peer learns that they are committed.
    pub fn open_in(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        Self::open_within(Share::new(None), me, cluster, persister, machine, options)
    }

    /// [`open_in`](Self::open_in), with this `share` of the memory.
    pub(crate) fn open_within(
        share: Share,
        me: PeerId,
        cluster: Cluster,
        mut persister: Box<dyn Persister>,
        mut machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let recovered = persister.load();
        let last_snapshot_bytes =
            recovered.snapshot.as_ref().map_or(0, |s| s.len_of_longest_file() as u64);
        let stage = persister.snapshot_stage();
        let spiller = Arc::new(Spiller::new(share, Arc::clone(&stage)));
        machine.set_spill(Arc::clone(&spiller) as _);
        let is_verifying = machine.view().is_some();
        let keeps_state = machine.applied_index().is_some();
        let served = AppliedState::start(machine, &recovered)?;
        let (waiting, incoming) = unbounded();
        let key_waiters = Arc::new(KeyWaiters::default());
        let sink = MachineSink {
            me,
            served,
            applied: Some(0),
            incoming,
            key_waiters: Arc::clone(&key_waiters),
            spiller,
            allowance: Allowance::default(),
            snapshot_log_bytes: options.snapshot_log_bytes,
            snapshot_log_bytes_max: options.snapshot_log_bytes_max,
            last_snapshot_bytes,
            disk: DiskGauge::new(stage.free_bytes()),
            work_meter: WorkMeter::default(),
            peak_state_bytes: recovered.snapshot.as_ref().map_or(0, |s| s.len() as u64),
        };
        let sink = Arc::new(Mutex::new(Some(sink)));
        let owned_sink = SharedSink(Arc::clone(&sink));
        let command_bytes_max = options.raft.command_bytes_max;
        let scrubber = persister.scrubber();
        let prepare = |shared: &Arc<Shared>| {
            // Load the stored divergence flag before the election thread starts. A peer whose state
            // has diverged from the majority's must not campaign.
            if is_verifying {
                let was_diverged = scrubber.as_ref().is_some_and(|it| it.was_diverged());
                drop(shared.step(|rules, now| rules.begin_verifying(was_diverged, now)));
            }
            if keeps_state {
                drop(shared.step(|rules, _| rules.apply_only_durable_entries()));
            }
            owned_sink
        };
        let raft = Raft::launch(me, cluster, recovered, persister, options.raft, true, prepare)?;
        let body = move |shared: &Arc<Shared>| snapshots_thread(shared, &*stage);
        spawn(raft.shared(), me, "snapshots", body)?;
        if is_verifying {
            spawn(raft.shared(), me, "verifier", |shared| Verifier { shared, scrubber }.run())?;
        }
        let timeout = options.timeout;
        Ok(Self { raft, waiting, sink, key_waiters, timeout, command_bytes_max })
    }

    /// The term, and its leader as far as this peer knows; no leader once this peer has stopped.
    pub fn leader(&self) -> (Term, Option<PeerId>) {
        let shared = self.raft.shared();
        shared.look_while_running(|rules, is_running| {
            (rules.current_term(), rules.leader().filter(|_| is_running))
        })
    }

    /// Waits until this peer knows a leader, and the pair of term and leader differs from
    /// `other_than`, or until `deadline`. Returns the term and the leader at that time.
    pub fn wait_for_leader(
        &self,
        other_than: (Term, Option<PeerId>),
        deadline: Instant,
    ) -> (Term, Option<PeerId>) {
        self.wait_for_leader_or(other_than, || false, deadline)
    }

    /// Like [`wait_for_leader`](Self::wait_for_leader), but also returns when a leader is lost:
    /// that is, when `other_than` names a leader and this peer no longer knows any.
    pub fn wait_for_leader_change(
        &self,
        other_than: (Term, Option<PeerId>),
        deadline: Instant,
    ) -> (Term, Option<PeerId>) {
        let shared = self.raft.shared();
        let found = shared.take(&shared.leader, |rules, now| {
            let known = (rules.current_term(), rules.leader());
            let is_changed = known != other_than && known.1.or(other_than.1).is_some();
            Due::by(deadline, now, is_changed.then_some(known))
        });
        found.ok().flatten().unwrap_or_else(|| self.leader())
    }

    /// Like [`wait_for_leader`](Self::wait_for_leader), but while `accepts_any` returns true, any
    /// known leader ends the wait, even the one in `other_than`.
    ///
    /// `accepts_any` is called whenever the known leader changes, before other threads can see the
    /// change through [`leader`](Self::leader). It runs under the peer's lock, so it must neither
    /// block nor call this peer.
    pub fn wait_for_leader_or(
        &self,
        other_than: (Term, Option<PeerId>),
        accepts_any: impl Fn() -> bool,
        deadline: Instant,
    ) -> (Term, Option<PeerId>) {
        let shared = self.raft.shared();
        let found = shared.take(&shared.leader, |rules, now| {
            let known = (rules.current_term(), rules.leader());
            let is_found = known.1.is_some() && (known != other_than || accepts_any());
            Due::by(deadline, now, is_found.then_some(known))
        });
        found.ok().flatten().unwrap_or_else(|| self.leader())
    }

    /// Changes the members: see [`Raft::change_membership`].
    pub fn change_membership(
        &self,
        change: &Change,
        timeout: Duration,
    ) -> Result<Configuration, ChangeError> {
        self.raft.change_membership(change, timeout)
    }

    /// Transfers leadership: see [`Raft::transfer_leadership`].
    pub fn transfer_leadership(
        &self,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.raft.transfer_leadership(timeout)
    }

    /// Transfers leadership to a chosen voter: see [`Raft::transfer_leadership_to`].
    pub fn transfer_leadership_to(
        &self,
        successor: PeerId,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.raft.transfer_leadership_to(successor, timeout)
    }

    /// This peer's current view of the cluster.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// The underlying Raft peer, for its status, its members and the reason why it stopped. Its log
    /// belongs to the state machine, so [`Raft::start`] and [`Raft::snapshot`] are refused.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The RPC service for the other peers, with the methods named `Raft.…`.
    pub fn service(&self) -> Arc<dyn Service> {
        self.raft.service()
    }

    /// Stops this peer and joins its threads. Every waiting caller gets an error. If the state
    /// machine has panicked, [`Raft::stopped`] reports it.
    ///
    /// Must not be called from a callback, whose thread would wait for itself.
    pub fn kill(&self) {
        self.raft.kill_quietly();
    }

    /// Tells the applier that a caller waits.
    fn expect(&self, waiting: Waiting<M>) {
        // The channel is unbounded, so sending never blocks. If the applier has ended, the callback
        // is dropped, which tells the caller.
        drop(self.waiting.send(waiting));
    }

    fn why_stopped(&self) -> Stopped {
        self.raft.stopped().unwrap_or_else(Stopped::killed)
    }
}
