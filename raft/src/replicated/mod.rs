//! The interface most people want: a state machine of one's own, replicated.
//!
//! [`Replicated::submit`] blocks until the command is committed, applied here, and answered by the
//! state machine. [`Replicated::read`] is linearizable and never touches the log. Both have a form
//! that returns at once and calls back.

pub(crate) mod applied_state;
mod leadership;
mod read;
pub(crate) mod sink;
pub(crate) mod state_machine;
pub(crate) mod submit;
mod take_snapshot;

pub use leadership::Leadership;
#[doc(hidden)]
pub use state_machine::{COMMAND_ADVICE, ONCE_MAGIC};
pub use state_machine::{Frozen, Room, StateMachine};
pub use take_snapshot::TakeSnapshotError;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, unbounded};
use oarlock_rpc::Service;
use oarlock_storage::Persister;
use oarlock_sync::deadline_in;

use crate::change::{Change, ChangeError};
use crate::cluster::{Cluster, Peers};
use crate::configuration::Configuration;
use crate::error::{OpenError, Stopped};
use crate::options::Options;
use crate::peer::Shared;
use crate::peer::snapshots::snapshots_thread;
use crate::peer::threads::spawn;
use crate::raft::LeadershipTransferError;
use crate::raft::{Raft, Status};
use crate::replicated::applied_state::{AppliedState, Waiting};
use crate::replicated::sink::MachineSink;
use crate::rules::Due;
use crate::types::{PeerId, Term};

/// How a replicated state machine runs.
#[derive(Clone, Debug)]
pub struct ReplicatedOptions {
    /// The consensus under it.
    pub raft: Options,
    /// A new snapshot is taken once the log behind the last one has more bytes than this, and than half of that snapshot;
    /// `None` never takes one. Default: 8 MiB.
    ///
    /// So that the peers do not all write at the same time, each has 60 to 100 % of these limits, by its number. A leader lets the
    /// log become up to three times as long while a follower that answers still needs it.
    pub snapshot_log_bytes: Option<u64>,
    /// Behind a very large snapshot the log need not become half as long: with so many bytes (never fewer than
    /// `snapshot_log_bytes`) the next one is begun. While that is written, the log grows by some two
    /// fifths. More: a large state is written less often. Less: a shorter log, which is in memory too, and a quicker restart.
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

/// A handle on this peer of a replicated state machine. The peer is killed with its last handle.
///
/// That, and [`kill`](Self::kill), wait for its threads, and must not be done by them: callbacks may have handles only if
/// there are others, so give them a [`Weak`](std::sync::Weak) one.
pub struct Replicated<M: StateMachine> {
    raft: Raft,
    waiting: Sender<Waiting<M>>,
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
        Self { raft: self.raft.clone(), waiting: self.waiting.clone(), ..*self }
    }
}

impl<M: StateMachine> Replicated<M> {
    /// Starts this peer of a cluster of `me` and `peers`, all of them voters, from what `persister`
    /// holds. See [`open_in`](Self::open_in) for clusters whose members change.
    pub fn open(
        me: PeerId,
        peers: Peers,
        persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        Self::open_in(me, Cluster::of(me, peers), persister, machine, options)
    }

    /// Starts this peer of `cluster`, from what `persister` holds.
    ///
    /// `machine` is in its initial state: it is restored from the last snapshot, and the log behind
    /// it is applied as it is found to be committed.
    pub fn open_in(
        me: PeerId,
        cluster: Cluster,
        mut persister: Box<dyn Persister>,
        machine: M,
        options: ReplicatedOptions,
    ) -> Result<Self, OpenError> {
        let recovered = persister.load();
        let last_snapshot_bytes =
            recovered.snapshot.as_ref().map_or(0, |s| s.len_of_longest_part() as u64);
        let served = AppliedState::start(machine, &recovered)?;
        let (waiting, incoming) = unbounded();
        let stage = persister.snapshot_stage();
        let sink = MachineSink {
            me,
            served,
            incoming,
            stage: Arc::clone(&stage),
            snapshot_log_bytes: options.snapshot_log_bytes,
            snapshot_log_bytes_max: options.snapshot_log_bytes_max,
            last_snapshot_bytes,
            last_state_bytes: recovered.snapshot.as_ref().map_or(0, |s| s.len() as u64),
        };
        let command_bytes_max = options.raft.command_bytes_max;
        let raft = Raft::launch(me, cluster, recovered, persister, options.raft, true, |_| sink)?;
        let body = move |shared: &Arc<Shared>| snapshots_thread(shared, &*stage);
        spawn(raft.shared(), me, "snapshots", body)?;
        let timeout = options.timeout;
        Ok(Self { raft, waiting, timeout, command_bytes_max })
    }

    /// The term, and its leader as far as this peer knows; no leader once this peer has stopped.
    pub fn leader(&self) -> (Term, Option<PeerId>) {
        let shared = self.raft.shared();
        shared.look_while_running(|rules, runs| {
            (rules.current_term(), rules.leader().filter(|_| runs))
        })
    }

    /// Waits until a leader is known that is not `other_than` (a term and its leader), at the
    /// latest until `deadline`; returns what is known then.
    pub fn wait_for_leader(
        &self,
        other_than: (Term, Option<PeerId>),
        deadline: Instant,
    ) -> (Term, Option<PeerId>) {
        self.wait_for_leader_or(other_than, || false, deadline)
    }

    /// [`wait_for_leader`](Self::wait_for_leader), or for any leader at all while `anyone` says so.
    /// It is asked whenever another leader is known, or none, and before other threads learn of that
    /// by [`leader`](Self::leader); it must not wait, nor ask this peer anything.
    pub fn wait_for_leader_or(
        &self,
        other_than: (Term, Option<PeerId>),
        anyone: impl Fn() -> bool,
        deadline: Instant,
    ) -> (Term, Option<PeerId>) {
        let shared = self.raft.shared();
        let found = shared.take(&shared.leader, |rules, now| {
            let known = (rules.current_term(), rules.leader());
            let is_found = known.1.is_some() && (known != other_than || anyone());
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

    /// Passes leadership on: see [`Raft::transfer_leadership`].
    pub fn transfer_leadership(
        &self,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.raft.transfer_leadership(timeout)
    }

    /// Passes leadership to a chosen voter: see [`Raft::transfer_leadership_to`].
    pub fn transfer_leadership_to(
        &self,
        successor: PeerId,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.raft.transfer_leadership_to(successor, timeout)
    }

    /// What this peer knows of the cluster now.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// The peer underneath: for its state, its members and why it stopped. Its log belongs to the state machine, so
    /// [`Raft::start`] and [`Raft::snapshot`] are refused.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// What answers the other peers: the methods named `Raft.…`.
    pub fn service(&self) -> Arc<dyn Service> {
        self.raft.service()
    }

    /// Stops this peer and waits for all its threads; every caller that waits gets an error. Not to be called from a
    /// callback, which would wait for itself. If the state machine had panicked, [`Raft::stopped`] says so.
    pub fn kill(&self) {
        self.raft.kill_quietly();
    }

    fn expect(&self, waiting: Waiting<M>) {
        // The channel is unbounded, so this does not wait; if the applier is gone, dropping the
        // callback is what tells the caller.
        drop(self.waiting.send(waiting));
    }

    fn why_stopped(&self) -> Stopped {
        self.raft.stopped().unwrap_or_else(Stopped::killed)
    }
}
