//! Simulates disks and crashes: the duration of writes, which data survives a crash, and the
//! restart afterwards.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::simulation::{Peer, PeerOptions};
use oarlock_raft::{Configuration, Options, PeerId};
use oarlock_storage::{DiskPersister, Persister, SimFault, SimFs, StorageError};

use crate::cluster::event::Event;
use crate::cluster::state::node::Process;
use crate::cluster::state::store::Store;
use crate::cluster::trackers::witness::{DurableState, WitnessedPersister};
use crate::cluster::world::{Cluster, Outbox};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, micros, millis, secs};

const WRITE_MIN: Duration = micros(50);
const STALL_MIN: Duration = millis(1);
const HEALED_WRITE: Range<Duration> = micros(100)..micros(1_500);
const FAST_SNAPSHOT: Range<Duration> = Duration::ZERO..micros(1_500);
/// How long it takes to write a snapshot of a large state. In that time the log can grow, or a newer snapshot can
/// arrive from the leader.
const SLOW_SNAPSHOT: Range<Duration> = Duration::ZERO..secs(2);
const RESTART_DELAY: Range<Duration> = millis(1)..secs(4);
/// A planned crash comes within this many disk operations.
const CRASH_WITHIN_OPERATIONS: u64 = 24;

const SLOW_SNAPSHOT_PERMILLE: u64 = 300;
/// The share of crashes after which a backup of the disk is taken.
const BACKUP_PERMILLE: u64 = 300;
/// The share of starts that crash during or soon after recovery.
const CRASH_AT_START_PERMILLE: u64 = 100;
/// The possible shares, in permille, of unsynced writes that survive a power cut. Each power cut picks one of them at
/// random.
const SURVIVING_PERMILLE: [u64; 5] = [0, 100, 500, 900, 1000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The process dies. Its unsynced writes survive in the page cache.
    Kill,
    /// The machine loses power. Any part of the unsynced writes may be lost.
    PowerCut,
}

impl Cluster {
    /// Schedules the completion of the write that the node's log writer has begun.
    pub(crate) fn begin_log_write(&mut self, id: PeerId) {
        let config = &self.config.disk;
        let durations = if self.engine.healed {
            HEALED_WRITE
        } else if self.engine.random.permille(config.stall_permille) {
            STALL_MIN..config.stall_max
        } else {
            WRITE_MIN..config.write_max
        };

        let node = &self.nodes[id];
        let now = self.engine.now;
        let begins = node.disk.stalled_until.map_or(now, |until| until.max(now));
        let ends = begins + self.engine.random.duration(durations);
        self.engine.queue.push(ends, Event::LogWritten(node.process_id()));
    }

    pub(crate) fn finish_log_write(&mut self, id: PeerId) {
        let now = self.engine.now;
        match self.peer_mut(id).finish_write(now) {
            Ok(()) => self.after_step(id),
            Err(error) => self.on_disk_error(id, &error),
        }
    }

    /// Schedules the completion of the snapshot that the node's snapshot thread has begun.
    pub(crate) fn begin_snapshot(&mut self, id: PeerId) {
        let is_slow = !self.engine.healed && self.engine.random.permille(SLOW_SNAPSHOT_PERMILLE);
        let durations = if is_slow { SLOW_SNAPSHOT } else { FAST_SNAPSHOT };
        self.engine.schedule_within(durations, Event::SnapshotWritten(self.nodes[id].process_id()));
    }

    /// Completes the snapshot that the node is writing. A disk failure during this write does not stop the node
    /// immediately. The node stops at its next log write.
    pub(crate) fn finish_snapshot(&mut self, id: PeerId) {
        let now = self.engine.now;
        self.peer_mut(id).finish_snapshot(now);
        self.engine.count(Counter::SnapshotsFrozen);
        self.after_step(id);
    }

    /// Handles a failed log write. The cause is either a planned crash, or a disk error that stops
    /// the peer.
    fn on_disk_error(&mut self, id: PeerId, error: &StorageError) {
        if self.nodes[id].disk.is_crash_planned {
            self.engine.count(Counter::TornWrites);
            let kind = self.random_crash_kind();
            return self.crash(id, kind);
        }

        self.engine.count(Counter::DiskErrors);
        self.engine.record("DISK", &[id.0], format_args!("S{id} stops: {error}"));
        let process = self.nodes[id].process.take().expect("the node is running");
        // Unlike a crash, an orderly stop answers the requests that are waiting.
        process.peer.stop(error);
        let replies = std::mem::take(&mut self.outbox.lock().replies);
        for reply in replies {
            self.engine.send_reliably(Event::ClerkReply(reply));
        }
        self.after_stop(id, CrashKind::Kill);
    }

    fn random_crash_kind(&mut self) -> CrashKind {
        if self.engine.random.permille(500) { CrashKind::PowerCut } else { CrashKind::Kill }
    }

    /// Plans a crash of the node during one of its next disk operations.
    pub(crate) fn plan_crash(&mut self, id: PeerId) {
        let operations = self.cut_disk_short(id);
        self.nodes[id].disk.is_crash_planned = true;
        let text = format_args!("S{id} will crash in {operations} disk operations");
        self.engine.record("DOOM", &[id.0, operations], text);
    }

    /// Makes the disk stop working after a random number of operations, and returns that number.
    fn cut_disk_short(&mut self, id: PeerId) -> u64 {
        let operations = self.engine.random.below(CRASH_WITHIN_OPERATIONS);
        self.nodes[id].disk.fs.plan(operations, SimFault::Crash);
        operations
    }

    /// Stops a node now, unless it is down. Writes in progress may be partially completed.
    pub(crate) fn crash(&mut self, id: PeerId, kind: CrashKind) {
        let Some(mut process) = self.nodes[id].process.take() else { return };
        if process.peer.is_writing_log() {
            self.cut_disk_short(id);
            process.peer.abandon_write();
            self.engine.count(Counter::TornWrites);
        }
        if process.peer.is_writing_snapshot() && self.engine.random.permille(500) {
            self.cut_disk_short(id);
            process.peer.abandon_snapshot();
        }
        drop(process);
        self.after_stop(id, kind);
    }

    /// Discards the disk contents that do not survive this `kind` of crash, and schedules the node's restart.
    fn after_stop(&mut self, id: PeerId, kind: CrashKind) {
        *self.outbox.lock() = Outbox::default();
        self.engine.count(Counter::Crashes);

        let fs = self.surviving_files(id, kind);
        let node = &mut self.nodes[id];
        if self.engine.random.permille(BACKUP_PERMILLE) {
            node.disk.backup = Some(fs.after_kill());
        }
        // No node is started on a full disk.
        fs.set_capacity(None);
        node.disk.fs = fs;
        node.disk.is_crash_planned = false;
        node.incarnation += 1;

        self.engine.record("STOP", &[id.0, kind as u64], format_args!("S{id} {kind:?}"));
        if !node.disk.is_dead && !node.is_decommissioned {
            self.engine.schedule_within(RESTART_DELAY, Event::Start(id));
        }
    }

    fn surviving_files(&mut self, id: PeerId, kind: CrashKind) -> SimFs {
        let fs = &self.nodes[id].disk.fs;
        match kind {
            CrashKind::Kill => fs.after_kill(),
            CrashKind::PowerCut => {
                self.engine.count(Counter::PowerCuts);
                let random = &mut self.engine.random;
                let surviving = random.pick(&SURVIVING_PERMILLE);
                fs.after_power_cut(|| random.permille(surviving))
            }
        }
    }

    /// Starts a node from its disk, if it is down and can start.
    pub(crate) fn start_node(&mut self, id: PeerId) {
        let node = &self.nodes[id];
        if node.is_running() || node.disk.is_dead || node.is_decommissioned {
            return;
        }
        self.downgrade_if_wanted(id);
        self.try_foreign_directory(id);
        if !self.engine.is_calm() && self.engine.random.permille(CRASH_AT_START_PERMILLE) {
            self.plan_crash(id);
        }

        let node = &self.nodes[id];
        match node.open(&node.disk.fs, self.config.disk.segment_bytes) {
            Ok(persister) => {
                self.engine.checks.passed(Invariant::StartsAfterCrash);
                self.start_process(id, persister);
            }
            Err(error) => {
                let was_planned = node.disk.fs.has_failed();
                self.engine.require(Invariant::StartsAfterCrash, was_planned, || {
                    format!("S{id} cannot open its directory: {error}")
                });
                let kind = self.random_crash_kind();
                self.after_stop(id, kind);
            }
        }
    }

    fn start_process(&mut self, id: PeerId, mut persister: DiskPersister) {
        let recovered = persister.load();
        self.check_recovered(id, DurableState::of(&recovered));

        let initial = if id.0 <= self.config.size {
            Configuration::of_voters((1..=self.config.size).map(PeerId))
        } else {
            // A node that joins later knows no member.
            Configuration::default()
        };
        // Avoid the seed 0, which would make the peer pick a random seed and so break determinism.
        let seed = self.engine.random.next_u64() | 1;
        let options = PeerOptions {
            raft: Options { seed, ..self.config.raft.clone() },
            snapshot_log_bytes: Some(self.config.snapshot_log_bytes),
            order_seed: self.engine.random.next_u64(),
        };
        let mut store =
            Store::new(self.config.first_level(), self.config.session_limits, self.mutant);
        store.watches_queues = self.config.workload.has_queues;
        let node = &self.nodes[id];
        if node.incarnation > 0 {
            store.note_restart(node.build.level);
        }
        let witness = Arc::clone(&self.nodes[id].disk.witness);
        let persister = Box::new(WitnessedPersister::new(persister, recovered, witness));
        let peer = Peer::open(id, initial, persister, store, options, self.engine.now)
            .unwrap_or_else(|error| panic!("S{id} does not start: {error}"));

        self.terms.record_election_timeout(peer.election_timeout());
        let term = peer.current_term();
        let base = peer.base();
        let last = peer.last();
        let text = format_args!("S{id} T{term} base={base} last={last}");
        self.engine.record("START", &[id.0, term, base.index, last.index], text);

        self.nodes[id].incarnation += 1;
        self.nodes[id].process = Some(Process::new(peer));
        self.after_step(id);
    }
}
