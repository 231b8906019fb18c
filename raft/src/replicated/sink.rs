//! The applier's work for a [`crate::Replicated`]: it applies commands, replies to callers, and
//! starts snapshots.
//!
//! A snapshot is due when the log has grown to four times the size of the last snapshot. Writing
//! snapshots then costs only a fraction of writing the log. If the last snapshot consists of
//! several files, only the largest file counts. `ReplicatedOptions` sets a lower and an upper bound
//! for this limit, and a nearly full disk lowers it.
//!
//! A snapshot is taken earlier if the changes since the last snapshot use too much memory or would
//! take too long to replay (`rules/state/unsaved.rs`), or if most of the state has been deleted.
//!
//! The applier only *freezes* the state, that is, takes an immutable view of it, and the snapshot
//! thread writes that view. The exception is a state whose serialised form is small, which the
//! applier writes itself.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use oarlock_rpc_core::codec;
use oarlock_sync::large_work;

use crate::comparison::{Outcome, Round};
use crate::error::{self, SnapshotError, Stopped};
use crate::log::memory_bytes;
use crate::memory::spill::{Spiller, spill_entries};
use crate::memory::{mappable_bytes, running_peers};
use crate::peer::Shared;
use crate::peer::applier::{ServiceGone, Sink, Taken};
use crate::peer::jobs::{FrozenState, Job, TakenView};
use crate::peer::snapshots::report_failed_snapshot;
use crate::peer::work_meter::WorkMeter;
use crate::replicated::applied_state::{AppliedState, Waiting};
use crate::replicated::disk_gauge::DiskGauge;
use crate::replicated::key_waiters::KeyWaiters;
use crate::replicated::state_machine::{Frozen, Room, StateMachine};
use crate::rules::{Allowance, ApplyWork, Bounds, Cost, Rules, SnapshotReason, WORK_MAX};
use crate::types::{Entry, EntryKind, Index, PeerId, Snapshot, SnapshotMeta};

/// The applier writes a snapshot of up to this many bytes itself. Waking the snapshot thread and
/// notifying the state machine would cost more.
const SMALL_SNAPSHOT_BYTES_MAX: usize = 64 << 10;

/// A snapshot is taken early when the state machine's changes since the last snapshot exceed three
/// times the log's size limit, plus this margin. Three times the limit is the longest log that a
/// leader keeps for a lagging follower.
const UNSAVED_MARGIN_BYTES: u64 = 32 << 20;

/// The applier ends a batch of entries after this time, to serve reads and to begin a snapshot.
const BATCH_TIME_MAX: Duration = Duration::from_millis(10);

/// A snapshot is due after a certain amount of CPU time has been spent on applying entries. If
/// snapshots are not incremental, they cost more, so that amount is raised by this many nanoseconds
/// per byte of the state. This is about ten times the cost of writing the byte.
const WORK_NANOS_PER_STATE_BYTE: u64 = 50;

/// The log grows to this many times the size of a snapshot, if the disk has room.
const LOG_PER_SNAPSHOT_BYTE: u64 = 4;

/// When disk space is short, the log's size limit is lowered towards this fraction (1/32) of the
/// peer's share of the free space. The fraction is small because storage also keeps the log of the
/// previous snapshot, and because a leader's log may grow to three times its limit.
const FREE_PER_LOG_BYTE: u64 = 32;

/// The state machine, with everything that the applier needs to serve it.
pub(crate) struct MachineSink<M: StateMachine> {
    pub(crate) me: PeerId,
    pub(crate) served: AppliedState<M>,
    /// The state machine has applied at least the entries up to this one. `None` after a panic.
    pub(crate) applied: Option<Index>,
    /// Receives the callbacks of the callers that wait for commands and reads. Each callback is
    /// sent under the peer's lock, so it is in the channel before its entry can be committed or its
    /// read confirmed.
    pub(crate) incoming: Receiver<Waiting<M>>,
    pub(crate) key_waiters: Arc<KeyWaiters>,
    pub(crate) spiller: Arc<Spiller>,
    /// The memory limits for the next batch, as the rules last computed them.
    pub(crate) allowance: Allowance,
    pub(crate) snapshot_log_bytes: Option<u64>,
    pub(crate) snapshot_log_bytes_max: u64,
    /// The approximate size of the state, from the last snapshot taken here or received.
    pub(crate) last_snapshot_bytes: u64,
    /// The highest [`StateMachine::state_bytes`] since the last large deletion.
    pub(crate) peak_state_bytes: u64,
    pub(crate) disk: DiskGauge,
    pub(crate) work_meter: WorkMeter,
}

impl<M: StateMachine> Sink for MachineSink<M> {
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<Taken, ServiceGone> {
        let command_bytes = self.spiller.share.command_bytes_max();
        large_work::set_free_bytes(usize::try_from(command_bytes).unwrap_or(usize::MAX));

        let writes = matches!(work, ApplyWork::Entries(_));
        let applied = self.applied.take();
        let taken = self.perform(work, shared);
        self.applied = if let Ok(Taken::UpTo(index)) = taken { Some(index) } else { applied };
        large_work::finish(|was_kept| (writes || was_kept) && self.exceeds_share());
        taken
    }

    fn end(&mut self, shared: &Shared) {
        self.key_waiters.wake_all();
        self.receive_waiting_callers();
        let why = shared.stopped().unwrap_or_else(Stopped::killed);
        self.served.end(&why);
    }
}

impl<M: StateMachine> MachineSink<M> {
    fn perform(&mut self, work: ApplyWork, shared: &Shared) -> Result<Taken, ServiceGone> {
        self.receive_waiting_callers();
        match work {
            ApplyWork::Entries(entries) => {
                let (applied, cost) = self.apply(entries, shared)?;
                self.cancel_delays_if_watched(shared);
                self.snapshot_if_due(applied, cost, None, shared);
                return Ok(Taken::UpTo(applied));
            }
            ApplyWork::Restore(snapshot) => {
                self.measure(&snapshot);
                shared.queue_job(Job::DropCompactions);
                self.key_waiters.wake_all();
                self.served.restore(&snapshot).map_err(|why| stop(shared, &why))?;
                let index = snapshot.meta.last_included.index;
                log::info!(target: "SNAP", "loaded a snapshot of the data up to entry {index}");
            }
            ApplyWork::Published(snapshot, applied) => {
                self.measure(&snapshot);
                let unwanted = self.served.machine.published(&snapshot);
                if let Some(unwanted) = unwanted {
                    shared.queue_job(Job::Drop(unwanted));
                }
                // The log may have passed the limit again while the snapshot was written.
                self.snapshot_if_due(applied, Cost::default(), None, shared);
            }
            ApplyWork::Snapshot(applied, why) => {
                if why == SnapshotReason::Asked || self.snapshot_log_bytes.is_some() {
                    self.snapshot_if_due(applied, Cost::default(), Some(why), shared);
                }
            }
            ApplyWork::View(round) => self.take_view(round, shared),
            ApplyWork::ServeReads { through } => self.served.serve_reads(through),
            ApplyWork::FailReads { through } => {
                let leader = shared.look(|rules, _| rules.leader());
                self.served.fail_reads(through, leader);
            }
        }
        Ok(Taken::All)
    }

    /// Records the size of the new current `snapshot`, from which the log's limit is derived.
    fn measure(&mut self, snapshot: &Snapshot) {
        self.last_snapshot_bytes = snapshot.len_of_longest_file() as u64;
    }

    /// Takes a view of the state for a comparison of the replicas, and passes it to the verifier
    /// thread.
    ///
    /// During the replay after a restart, the round is reported as missed instead. An entry in the
    /// replayed log that starts a comparison belongs to an old round.
    fn take_view(&mut self, round: Round, shared: &Shared) {
        let is_current = !self.served.is_replaying();
        match is_current.then(|| codec::of_state(|| self.served.machine.view())).flatten() {
            Some(view) => shared.queue_view(TakenView { round, view }),
            None => drop(shared.step(|rules, _| rules.on_examined(round, Outcome::Missed.into()))),
        }
    }

    /// Whether a large command has left the state machine with more unsaved changes than this
    /// peer's share of memory allows.
    ///
    /// If so, the applier keeps the permit for large work, which a command needs in order to use a
    /// lot of memory. The process has only one such permit, so no other peer can run a large
    /// command until a snapshot has freed the memory.
    fn exceeds_share(&self) -> bool {
        let share = &self.spiller.share;
        let bytes_max = share.unsaved_bytes_max() + share.command_bytes_max();
        self.snapshot_log_bytes.is_some() && self.served.machine.unsaved_bytes() > bytes_max
    }

    fn receive_waiting_callers(&mut self) {
        self.incoming.try_iter().for_each(|caller| self.served.expect(caller));
    }

    /// Applies the first of `entries`, and more of them until the batch's time or memory limit is
    /// reached. Returns the index of the last applied entry, and the total cost.
    fn apply(
        &mut self,
        mut entries: Vec<Entry>,
        shared: &Shared,
    ) -> Result<(Index, Cost), ServiceGone> {
        if self.allowance.spills && spill_entries(&*self.spiller.stage, &mut entries) {
            drop(shared.step(|rules, _| rules.replace_by_spilled(&entries)));
        }

        let began = Shared::now();
        let mut cost = Cost::default();
        let mut busy = Duration::ZERO;
        let mut applied = 0;
        let has_key_waiters = !self.key_waiters.is_empty();
        for entry in &entries {
            if has_key_waiters {
                self.wake_key_waiters(entry);
            }
            self.served.apply_all(slice::from_ref(entry)).map_err(|why| stop(shared, &why))?;
            applied = entry.id.index;
            cost.log_bytes += memory_bytes(entry);
            busy = Shared::now().saturating_duration_since(began);

            let bytes = self.served.machine.unsaved_bytes().saturating_add(cost.log_bytes);
            if bytes >= self.allowance.bytes || busy >= BATCH_TIME_MAX {
                break;
            }
        }
        cost.work = self.work_meter.count(busy);

        let count = entries.partition_point(|entry| entry.id.index <= applied);
        self.served.machine.observe_applied_entries(&entries[..count]);
        Ok((applied, cost))
    }

    /// Wakes the callers that wait for a key which `entry` is about to change. They see the change,
    /// because they need the state machine's lock, which the applier holds for the whole batch.
    fn wake_key_waiters(&self, entry: &Entry) {
        if entry.tag != EntryKind::Command.tag() || self.served.is_ahead() {
            return;
        }
        let command = codec::decode::<M::Command>(&entry.data).ok();
        match command.and_then(|command| self.served.machine.changed_keys(&command)) {
            Some(keys) => self.key_waiters.wake(&keys),
            None => self.key_waiters.wake_all(),
        }
    }

    /// Cancels two batching delays if clients are waiting for the state to change. A leader sends
    /// its commit index at once, instead of with the next entries. A follower applies the next
    /// entries at once, instead of pausing between batches.
    fn cancel_delays_if_watched(&mut self, shared: &Shared) {
        if self.served.machine.take_events() {
            drop(shared.step(Rules::announce_commit));
        }
        if self.served.machine.is_watched() {
            drop(shared.step(|rules, _| rules.end_applier_pause()));
        }
    }

    /// The log size at which the next snapshot is due; `None` if automatic snapshots are off.
    fn log_bytes_max(&self) -> Option<u64> {
        let limit_max = self.snapshot_log_bytes_max;
        let limit_min = self.snapshot_log_bytes.filter(|_| !self.served.is_ahead())?;
        let worth_bytes = log_worth_a_snapshot(self.last_snapshot_bytes, self.disk.own_bytes());
        Some(log_limit(limit_min, worth_bytes, limit_max, self.me).min(self.disk_bytes_max() / 2))
    }

    /// The size that the changes since the last snapshot may reach before the free disk space
    /// requires a new snapshot. There is such a limit only if snapshots are incremental, because
    /// frequent full snapshots would not save space.
    fn disk_bytes_max(&self) -> u64 {
        let is_bounded =
            self.served.machine.has_incremental_snapshots() && !self.served.is_replaying();
        if is_bounded { self.disk.unsaved_bytes_max() } else { u64::MAX }
    }

    /// Whether so much has been deleted since the state's peak size that an early snapshot should
    /// free the space. Returns true once for each such deletion.
    fn take_shrinkage(&mut self) -> bool {
        let sizes = self.served.machine.state_bytes().zip(self.snapshot_log_bytes);
        let Some((now, limit_min)) = sizes.filter(|_| !self.served.is_replaying()) else {
            return false;
        };
        let has_shrunk = is_mostly_deleted(self.peak_state_bytes, now, limit_min)
            || self.peak_state_bytes.saturating_sub(now) > self.disk_bytes_max();
        if has_shrunk || now > self.peak_state_bytes {
            self.peak_state_bytes = now;
        }
        has_shrunk
    }

    /// The limits at which this peer takes a snapshot.
    ///
    /// During the replay after a restart, only the memory limit applies, because clients are
    /// waiting for the replay to end.
    fn bounds(&self) -> Bounds {
        let Some(log_bytes_max) = self.log_bytes_max() else { return Bounds::default() };
        let mut bounds = Bounds {
            unsaved_bytes_max: self.spiller.share.unsaved_bytes_max(),
            unapplied_bytes_max: self.spiller.share.unapplied_bytes_max(),
            log_bytes_max,
            disk_bytes_max: self.disk_bytes_max(),
            ..Bounds::default()
        };
        if !self.served.is_replaying() {
            let is_incremental = self.served.machine.has_incremental_snapshots();
            let rewritten_bytes = if is_incremental { 0 } else { self.last_snapshot_bytes };
            let put_off = Duration::from_nanos(rewritten_bytes * WORK_NANOS_PER_STATE_BYTE);
            bounds.work_max = WORK_MAX + put_off;
            bounds.is_incremental = is_incremental;
        }
        bounds
    }

    /// Reports the `cost` of the entries that were just applied to the rules, and takes a snapshot
    /// up to `applied` if one is due. `why` is the caller's reason for a snapshot, if it has one.
    /// Otherwise a snapshot is due when one of the limits in `bounds` is reached.
    ///
    /// A small snapshot is written at once, a large one by the snapshot thread.
    fn snapshot_if_due(
        &mut self,
        applied: Index,
        cost: Cost,
        why: Option<SnapshotReason>,
        shared: &Shared,
    ) {
        self.disk.review(&*self.spiller.stage, Shared::now());
        let has_shrunk = self.take_shrinkage();
        let bounds = self.bounds();
        let state_bytes = self.served.machine.unsaved_bytes();
        let watches_log = self.snapshot_log_bytes.is_some() && !self.served.is_replaying();
        let log_is_long = log_is_long(bounds.log_bytes_max, state_bytes);
        // A snapshot transfer to a follower keeps old snapshot files from being deleted, so it is
        // aborted if those take too much of the free space. This applies only with incremental
        // snapshots, because only then can the state fill most of the disk.
        let free_bytes =
            self.disk.free_bytes().filter(|_| bounds.is_incremental).unwrap_or(u64::MAX);
        let step = shared.step(|rules, now| {
            rules.on_applied(applied);
            rules.count_applied(cost, state_bytes, bounds, now);
            if has_shrunk {
                rules.on_shrunk();
            }
            let why = why.or(rules.costly_reason()).or(watches_log.then_some(log_is_long));
            let begun = why.and_then(|why| Some((rules.begin_snapshot(applied, why, now)?, why)));
            (begun, rules.allowance(), rules.abort_oversized_transfers(free_bytes, now))
        });

        // If the peer has stopped, the applier finds out when it next asks for work.
        let Ok((begun, allowance, garbage)) = step else { return };
        drop(garbage);
        self.allowance = allowance;
        self.spiller.set_state_bytes_max(allowance.state_bytes_max);
        let Some(((meta, current), why)) = begun else { return };
        if let Some(free_bytes) = self.disk.free_bytes() {
            // Every snapshot file is mapped, so address space limits compaction in the same way as disk space does.
            let mappable_bytes = mappable_bytes();
            let own_bytes = self.disk.own_bytes().min(mappable_bytes / running_peers());
            self.served.machine.set_free_disk_bytes(free_bytes.min(mappable_bytes), own_bytes);
        }
        match capture_state(&mut self.served, current.as_ref(), why) {
            Ok(CapturedState::Small(content)) => {
                self.write_small_snapshot(meta, &content, shared, why);
            }
            Ok(CapturedState::Large(state)) => {
                shared.queue_job(Job::Write(FrozenState { meta, why, state }));
            }
            Err(error) => report_failed_snapshot(shared, &error),
        }
    }

    fn write_small_snapshot(
        &mut self,
        meta: SnapshotMeta,
        content: &[u8],
        shared: &Shared,
        why: SnapshotReason,
    ) {
        let index = meta.last_included.index;
        match self.spiller.stage.write_all(meta, content) {
            Ok(staged) => {
                log::info!(target: "SNAP", "wrote a snapshot of the data up to entry {index}");
                self.last_snapshot_bytes = content.len() as u64;
                // Do not wait until the snapshot is durable: on a full disk that could block reads
                // for long.
                let garbage = shared.step(|rules, _| rules.snapshot_written(staged, why, false));
                // Removing a file or freeing the log is too slow to do under the lock.
                drop(garbage);
            }
            Err(error) => report_failed_snapshot(shared, &SnapshotError::from_finish_error(error)),
        }
    }
}

/// Builds the snapshot reason `LogIsLong` for the log size `limit`.
///
/// Short commands can create large values, so the state can grow much faster than the log. If the
/// state's changes since the last snapshot, `unsaved_bytes`, far exceed `limit`, the reason gets a
/// limit of 0, which makes a snapshot due at once.
fn log_is_long(limit: u64, unsaved_bytes: u64) -> SnapshotReason {
    let unsaved_max = limit.saturating_mul(3).saturating_add(UNSAVED_MARGIN_BYTES);
    SnapshotReason::LogIsLong { limit: if unsaved_bytes > unsaved_max { 0 } else { limit } }
}

/// Stops the peer, because its state machine cannot handle an entry or a snapshot.
fn stop(shared: &Shared, why: &str) -> ServiceGone {
    shared.fail(&why);
    ServiceGone
}

/// A state machine's state, ready to be written as a snapshot.
pub(crate) enum CapturedState {
    /// The serialised state, to be written at once.
    Small(Vec<u8>),
    /// A frozen state, to be written in pieces by the snapshot thread.
    Large(Box<dyn Frozen>),
}

/// Captures the state of the machine in `served` for a new snapshot, by freezing or serialising it.
/// `current` is the peer's newest snapshot, whose files the new one may reuse.
///
/// [`StateMachine::snapshot`] does not modify the state, so a panic in it is treated as an ordinary
/// error.
pub(crate) fn capture_state(
    served: &mut AppliedState<impl StateMachine>,
    current: Option<&Snapshot>,
    why: SnapshotReason,
) -> Result<CapturedState, SnapshotError> {
    if served.is_ahead() {
        return Err(SnapshotError::StateMachine(
            "the peer has yet to reach its applied index".to_owned(),
        ));
    }

    let machine = &mut served.machine;
    let room = if why.is_room_short() { Room::Short } else { Room::Enough };
    if let Some(state) = machine.freeze(current, room) {
        return Ok(CapturedState::Large(state));
    }

    let snapshot = AssertUnwindSafe(|| codec::of_state(|| machine.snapshot()));
    let content = catch_unwind(snapshot)
        .map_err(|panic| SnapshotError::StateMachine(error::text_of(&*panic).to_owned()))?;
    Ok(if content.len() > SMALL_SNAPSHOT_BYTES_MAX {
        CapturedState::Large(Box::new(content))
    } else {
        CapturedState::Small(content)
    })
}

/// Whether the state has shrunk so much, from `before` to `now` bytes, that a new snapshot is
/// worthwhile just to free disk space. The state must have lost half of its size, plus twice
/// `limit_min`, the minimum log size for a snapshot.
fn is_mostly_deleted(before: u64, now: u64, limit_min: u64) -> bool {
    now.saturating_mul(2).saturating_add(limit_min.saturating_mul(4)) < before
}

/// The log size that justifies writing a snapshot of `snapshot_bytes`. It is normally four times
/// the snapshot's size. If `free_bytes` is low, it falls to as little as half of the snapshot's
/// size.
fn log_worth_a_snapshot(snapshot_bytes: u64, free_bytes: u64) -> u64 {
    (free_bytes / FREE_PER_LOG_BYTE)
        .clamp(snapshot_bytes / 2, snapshot_bytes * LOG_PER_SNAPSHOT_BYTE)
}

/// The log size at which this peer begins its next snapshot. It is `worth_bytes`, clamped to the
/// range from `limit_min` to `limit_max`, and then scaled to between 60 and 100 % depending on the
/// peer's id.
///
/// The scaling staggers the peers' snapshots. All peers have the same log, so with equal limits
/// they would always write their snapshots at the same time. Every majority would then be slow, and
/// a shared disk would get all the load at once. Nine consecutive peer ids get nine different
/// percentages, and adjacent ids get percentages that are far apart.
fn log_limit(limit_min: u64, worth_bytes: u64, limit_max: u64, PeerId(me): PeerId) -> u64 {
    let percent = 100 - 15 * (me % 3) - 5 * (me / 3 % 3);
    worth_bytes.min(limit_max).max(limit_min) * percent / 100
}

#[cfg(test)]
mod tests;
