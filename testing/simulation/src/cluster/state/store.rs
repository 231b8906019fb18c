//! The state machine of a simulated peer: the real key-value store, which also records its events
//! for the checks.

use std::sync::Arc;

use oarlock_kvserver::{
    Answers, ApplyResult, KvMachine, Level, Limits, Listeners, Op, Request, Timestamp, Timing,
};
use oarlock_raft::{EntryId, Frozen, Index, RestoreError, Room, Snapshot, StateMachine};

use crate::cluster::trackers::levels::PROBE_CLIENT;
use crate::cluster::trackers::locks::LockState;
use crate::cluster::trackers::queues::QueueStates;
use crate::engine::fingerprint::{add_bytes, add_number};
use crate::mutant::ServiceMutant;
use crate::queues::action::Queue;
use crate::queues::observation::has_jobs;

/// The whole states of the peers are compared with each other at every log index that is a multiple of this number.
const STATE_COMPARED_EVERY: Index = 8;
/// One in this many snapshots is written *inline*, by the thread that applies entries instead of in the background.
/// Production does that for small states.
const INLINE_SNAPSHOT_EVERY: u64 = 3;

/// A command that a peer has applied.
#[derive(Debug)]
pub(crate) struct AppliedCommand {
    pub(crate) id: EntryId,
    pub(crate) request: Request,
    pub(crate) outcome: ApplyResult,
    /// The fingerprint of the state after the command, at some indexes only.
    pub(crate) state_fingerprint: Option<u64>,
    pub(crate) locks: LockState,
    /// `None` in a run without queues.
    pub(crate) queues: Option<Box<QueueStates>>,
    /// Whether the peer has been restarted, or has restored a snapshot.
    pub(crate) is_replay: bool,
}

#[derive(Debug)]
pub(crate) enum StoreEvent {
    Applied(AppliedCommand),
    /// The state was replaced by a snapshot.
    Restored,
    /// A snapshot of this state machine has become the peer's current snapshot.
    Published {
        /// Whether it reuses files of the previous snapshot.
        is_incremental: bool,
    },
}

/// The key-value state machine of a simulated peer.
#[derive(Debug)]
pub(crate) struct Store {
    machine: KvMachine,
    /// The events since the checks last took them.
    pub(crate) events: Vec<StoreEvent>,
    mutant: Option<ServiceMutant>,
    /// Whether each command records the job queues.
    pub(crate) watches_queues: bool,
    is_restarted: bool,
    restores: u64,
    snapshot_requests: u64,
}

impl Store {
    /// An empty store at `level`.
    pub(crate) fn new(level: Level, limits: Limits, mutant: Option<ServiceMutant>) -> Self {
        let mut machine = KvMachine::new(limits);
        if level > Level::ONE {
            machine.apply_at(0, Request::raise_level(level)).expect("a raise is not refused");
        }
        // A snapshot can reuse files of the previous snapshot, but in production only large states do so. Force the
        // small simulated states to reuse files too, and keep an arbitrary number of them.
        machine.set_keep(|files, new, whole| (new ^ whole) as usize % (files.len() + 1));
        Self {
            machine,
            events: Vec::new(),
            mutant,
            watches_queues: false,
            is_restarted: false,
            restores: 0,
            snapshot_requests: 0,
        }
    }

    /// Records that the node has restarted, so that the entries that this store applies may be replays. `level` is the
    /// highest feature level that the node's build supports.
    pub(crate) fn note_restart(&mut self, level: Level) {
        self.is_restarted = true;
        if self.mutant == Some(ServiceMutant::ReplaysByHighestLevel) && level > Level::ONE {
            self.machine.apply_at(1, Request::raise_level(level)).expect("a raise is not refused");
        }
    }

    pub(crate) fn level(&self) -> Level {
        self.machine.level()
    }

    pub(crate) fn listeners(&self) -> Arc<Listeners> {
        self.machine.listeners()
    }

    pub(crate) fn has_jobs(&self, queue: Queue) -> bool {
        has_jobs(queue, self.machine.keyspace())
    }

    pub(crate) fn read(&self, ops: &[Op]) -> Answers {
        self.machine.read(ops)
    }

    pub(crate) fn read_at(&self, ops: &[Op], timestamp: &Timestamp) -> Answers {
        self.machine.read_at(ops, timestamp)
    }

    pub(crate) fn timing(&self) -> Timing {
        self.machine.timing()
    }

    /// The fingerprint of the whole state.
    pub(crate) fn fingerprint(&self) -> u64 {
        add_bytes(0, &self.machine.to_bytes())
    }

    /// If a mutant (a planted bug) that loses sessions is active, gives the request a different client id. The store
    /// then fails to recognise a retry. Otherwise returns the request unchanged.
    fn mutate(&self, id: EntryId, mut request: Request) -> Request {
        let salt = match self.mutant {
            // Every entry is from a new client.
            Some(ServiceMutant::AppliesDuplicates) => id.index,
            // Every client is new after a restore.
            Some(ServiceMutant::SnapshotWithoutSessions) => self.restores,
            _ => return request,
        };
        request.client.nonce = add_number(request.client.nonce, salt);
        request
    }

    fn is_last_snapshot_inline(&self) -> bool {
        self.snapshot_requests.is_multiple_of(INLINE_SNAPSHOT_EVERY)
    }

    fn record_restore(&mut self) {
        self.restores += 1;
        self.events.push(StoreEvent::Restored);
    }
}

impl StateMachine for Store {
    type Command = Request;
    type Output = ApplyResult;

    fn apply(&mut self, id: EntryId, request: Request) -> ApplyResult {
        let mut outcome = self.machine.apply_at(id.index, self.mutate(id, request.clone()));
        // Imitate the planted bug in which a snapshot loses the feature level. The level of a real state cannot be
        // lowered, so the result is computed on a new, empty state instead, which is at level 1.
        let has_lost_level =
            self.mutant == Some(ServiceMutant::SnapshotWithoutLevel) && self.restores > 0;
        if has_lost_level && request.client == PROBE_CLIENT && outcome.is_ok() {
            outcome = KvMachine::default().apply_at(id.index, request.clone());
        }

        let is_compared = id.index.is_multiple_of(STATE_COMPARED_EVERY);
        self.events.push(StoreEvent::Applied(AppliedCommand {
            id,
            request,
            outcome: outcome.clone(),
            state_fingerprint: is_compared.then(|| self.fingerprint()),
            locks: LockState::of(&self.machine),
            queues: self.watches_queues.then(|| Box::new(QueueStates::of(&self.machine))),
            is_replay: self.is_restarted || self.restores > 0,
        }));
        outcome
    }

    fn snapshot(&self) -> Vec<u8> {
        self.machine.to_bytes()
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        self.snapshot_requests += 1;
        if self.is_last_snapshot_inline() {
            return None;
        }
        Some(Box::new(self.machine.freeze_state(current, room)))
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        // There is nothing to do for a snapshot that was written inline, by the thread that applies entries. A large
        // one is also reported here, but the store has made no frozen copy of its state for it.
        if self.is_last_snapshot_inline() {
            return None;
        }

        let before = self.fingerprint();
        let garbage = self.machine.rebase(snapshot);
        assert!(garbage.is_some(), "the store does not recognise its last frozen state");
        assert_eq!(self.fingerprint(), before, "rebasing on the snapshot changed the state");

        self.events.push(StoreEvent::Published { is_incremental: snapshot.files().len() > 1 });
        garbage
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.machine.replace_by_snapshot(snapshot).map_err(RestoreError)?;
        self.record_restore();
        Ok(())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.machine.replace_by(snapshot).map_err(RestoreError)?;
        self.record_restore();
        Ok(())
    }
}
