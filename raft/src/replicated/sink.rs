//! The applier's work for a [`crate::Replicated`]: apply commands, answer callers, take snapshots.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crossbeam_channel::Receiver;
use oarlock_rpc::codec;
use oarlock_storage::SnapshotStage;

use crate::error::{self, SnapshotError, Stopped};
use crate::peer::Shared;
use crate::peer::applier::{ServiceGone, Sink};
use crate::peer::jobs::{FrozenState, Job};
use crate::replicated::applied_state::{AppliedState, Waiting};
use crate::replicated::state_machine::{Frozen, Room, StateMachine};
use crate::rules::{ApplyWork, SnapshotReason};
use crate::types::{Index, PeerId, Snapshot, SnapshotMeta};

/// The applier writes a snapshot of up to this many bytes itself. Waking the snapshot thread and
/// notifying the state machine would cost more.
const SMALL_SNAPSHOT_BYTES_MAX: usize = 64 << 10;

/// A snapshot is taken early when the state machine's unsaved bytes exceed, by this margin, the
/// longest log that a leader keeps for a follower.
const UNSAVED_MARGIN_BYTES: u64 = 32 << 20;

/// The state machine, with everything that the applier needs to serve it.
pub(crate) struct MachineSink<M: StateMachine> {
    pub(crate) me: PeerId,
    pub(crate) served: AppliedState<M>,
    /// The waiting callers. Each is sent under the peer's lock, so it is in the channel before its
    /// entry can be committed or its read confirmed.
    pub(crate) incoming: Receiver<Waiting<M>>,
    pub(crate) stage: Arc<dyn SnapshotStage>,
    pub(crate) snapshot_log_bytes: Option<u64>,
    pub(crate) snapshot_log_bytes_max: u64,
    /// The approximate size of the state, from the last snapshot taken here or received.
    pub(crate) last_snapshot_bytes: u64,
    /// [`StateMachine::state_bytes`] when the last snapshot was begun.
    pub(crate) last_state_bytes: u64,
}

impl<M: StateMachine> Sink for MachineSink<M> {
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<(), ServiceGone> {
        self.receive_waiting_callers();
        match work {
            ApplyWork::Entries(entries) => {
                let last = entries.last().expect("work has entries").id;
                self.served.apply_all(&entries).map_err(|why| stop(shared, &why))?;
                self.snapshot_if_log_is_long(last.index, shared);
            }
            ApplyWork::Restore(snapshot) => {
                self.last_snapshot_bytes = snapshot.len_of_longest_part() as u64;
                self.served.restore(&snapshot).map_err(|why| stop(shared, &why))?;
            }
            ApplyWork::Published(snapshot, applied) => {
                self.last_snapshot_bytes = snapshot.len_of_longest_part() as u64;
                let unwanted = self.served.machine.published(&snapshot);
                if let Some(unwanted) = unwanted {
                    shared.queue_job(Job::Drop(unwanted));
                }
                // The log may have passed the limit again while the snapshot was written.
                self.snapshot_if_log_is_long(applied, shared);
            }
            ApplyWork::Snapshot(applied, why) => {
                if why == SnapshotReason::Asked || self.snapshot_log_bytes.is_some() {
                    self.snapshot(applied, shared, why);
                }
            }
            ApplyWork::ServeReads { through } => self.served.serve_reads(through),
            ApplyWork::FailReads { through } => {
                let leader = shared.look(|rules, _| rules.leader());
                self.served.fail_reads(through, leader);
            }
        }
        Ok(())
    }

    fn end(&mut self, shared: &Shared) {
        self.receive_waiting_callers();
        let why = shared.stopped().unwrap_or_else(Stopped::killed);
        self.served.end(&why);
    }
}

impl<M: StateMachine> MachineSink<M> {
    fn receive_waiting_callers(&mut self) {
        self.incoming.try_iter().for_each(|caller| self.served.expect(caller));
    }

    /// The log size at which the next snapshot is due; `None` if automatic snapshots are off.
    fn log_bytes_max(&self) -> Option<u64> {
        let snapshot_bytes = self.last_snapshot_bytes;
        let limit_max = self.snapshot_log_bytes_max;
        let limit_min = self.snapshot_log_bytes?;
        let state_bytes = self.served.machine.state_bytes().unwrap_or(u64::MAX);
        if is_mostly_deleted(self.last_state_bytes, state_bytes, limit_min) {
            return Some(0);
        }
        let limit = log_limit(limit_min, snapshot_bytes, limit_max, self.me);
        let unsaved_max = limit.saturating_mul(3).saturating_add(UNSAVED_MARGIN_BYTES);
        Some(if self.served.machine.unsaved_bytes() > unsaved_max { 0 } else { limit })
    }

    fn snapshot_if_log_is_long(&mut self, applied: Index, shared: &Shared) {
        // No snapshot is taken during the replay after a start, because clients are waiting for it.
        if let Some(limit) = self.log_bytes_max().filter(|_| !self.served.is_replaying()) {
            self.snapshot(applied, shared, SnapshotReason::LogIsLong { limit });
        }
    }

    /// Takes a snapshot up to `applied`, if one is due. A small one is written at once, a large one
    /// by the snapshot thread.
    fn snapshot(&mut self, applied: Index, shared: &Shared, why: SnapshotReason) {
        let begun = shared.step(|rules, now| rules.begin_snapshot(applied, why, now));
        // If the peer has stopped, the applier finds out when it next asks for work.
        let Ok(Some((meta, current))) = begun else { return };
        self.last_state_bytes = self.served.machine.state_bytes().unwrap_or(0);
        match capture_state(&mut self.served.machine, current.as_ref(), why) {
            Ok(CapturedState::Small(content)) => {
                self.write_small_snapshot(meta, &content, shared, why);
            }
            Ok(CapturedState::Large(state)) => {
                shared.queue_job(Job::Write(FrozenState { meta, why, state }));
            }
            Err(error) => report_failed_snapshot(shared, &meta, &error),
        }
    }

    fn write_small_snapshot(
        &mut self,
        meta: SnapshotMeta,
        content: &[u8],
        shared: &Shared,
        why: SnapshotReason,
    ) {
        match self.stage.write_all(meta.clone(), content) {
            Ok(staged) => {
                self.last_snapshot_bytes = content.len() as u64;
                // Do not wait until the snapshot is durable: on a full disk that could block reads
                // for long.
                let garbage = shared.step(|rules, _| rules.snapshot_written(staged, why, false));
                // Removing a file or freeing the log is too slow to do under the lock.
                drop(garbage);
            }
            Err(error) => report_failed_snapshot(shared, &meta, &error.into()),
        }
    }
}

/// Reports that a snapshot could not be written. The log is kept, and a later attempt follows.
fn report_failed_snapshot(shared: &Shared, meta: &SnapshotMeta, error: &SnapshotError) {
    log::warn!(target: "SNAP", "no snapshot at {}: {error}; the log is kept", meta.last_included.index);
    shared.snapshot_failed();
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
    /// A frozen state, to be written in bursts by the snapshot thread.
    Large(Box<dyn Frozen>),
}

/// Captures the state of `machine`; `current` is the newest snapshot. [`StateMachine::snapshot`]
/// changes nothing, so a panic in it is treated as an ordinary error.
pub(crate) fn capture_state(
    machine: &mut impl StateMachine,
    current: Option<&Snapshot>,
    why: SnapshotReason,
) -> Result<CapturedState, SnapshotError> {
    let room = if why == SnapshotReason::DiskIsFull { Room::Short } else { Room::Enough };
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

/// Whether the state has shrunk so far, from `before` to `now` bytes, that a new snapshot is worth
/// the disk space it frees: more than half, plus several times `limit_min`.
fn is_mostly_deleted(before: u64, now: u64, limit_min: u64) -> bool {
    now.saturating_mul(2).saturating_add(limit_min.saturating_mul(4)) < before
}

/// The log size at which this peer begins the next snapshot: half of the last snapshot, kept
/// between `limit_min` and `limit_max`.
///
/// The log thus stays smaller than the state, and so does the part that a state machine keeps in
/// memory. Below `limit_max`, full snapshots cost two to three times the bytes written to the log.
///
/// All peers have the same log, so with equal limits they would always write their snapshots
/// together. No majority would be fast then, and a shared disk would get all the load at once. So
/// nine consecutive peer ids get nine different percentages of the limit, and neighbouring ids
/// differ most.
fn log_limit(limit_min: u64, snapshot_bytes: u64, limit_max: u64, PeerId(me): PeerId) -> u64 {
    let percent = 100 - 15 * (me % 3) - 5 * (me / 3 % 3);
    (snapshot_bytes / 2).min(limit_max).max(limit_min) * percent / 100
}

#[cfg(test)]
mod tests;
