//! What the applier of a [`crate::Replicated`] does: applies, answers, and takes snapshots.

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

/// A state of at most so many bytes is written by the applier itself: waking another thread, and
/// telling the state machine, would cost more.
const WRITTEN_HERE_MAX: usize = 64 << 10;

/// A state machine may hold so many unsaved bytes more than the longest log that a leader keeps for a follower.
const UNSAVED_BYTES: u64 = 32 << 20;

/// The state machine, and what the applier must know to serve it.
pub(crate) struct MachineSink<M: StateMachine> {
    pub(crate) me: PeerId,
    pub(crate) served: AppliedState<M>,
    /// The callers that wait. Sent under the peer's lock, so it is on its way before the entry or round it names
    /// can be committed.
    pub(crate) incoming: Receiver<Waiting<M>>,
    pub(crate) stage: Arc<dyn SnapshotStage>,
    pub(crate) snapshot_log_bytes: Option<u64>,
    pub(crate) snapshot_log_bytes_max: u64,
    /// About the size of the state, as the last snapshot has it that was taken here, or came from a leader.
    pub(crate) last_snapshot_bytes: u64,
    /// [`StateMachine::state_bytes`] when the last snapshot was begun.
    pub(crate) last_state_bytes: u64,
}

impl<M: StateMachine> Sink for MachineSink<M> {
    fn take(&mut self, work: ApplyWork, shared: &Shared) -> Result<(), ServiceGone> {
        self.learn_who_waits();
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
                // What came meanwhile may be too much already.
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
        self.learn_who_waits();
        let why = shared.stopped().unwrap_or_else(Stopped::killed);
        self.served.end(&why);
    }
}

impl<M: StateMachine> MachineSink<M> {
    fn learn_who_waits(&mut self) {
        self.incoming.try_iter().for_each(|who| self.served.expect(who));
    }

    /// How long the log may get before a snapshot is taken, if any ever is.
    fn log_bytes_max(&self) -> Option<u64> {
        let (snapshot_bytes, most) = (self.last_snapshot_bytes, self.snapshot_log_bytes_max);
        let least = self.snapshot_log_bytes?;
        let state_bytes = self.served.machine.state_bytes().unwrap_or(u64::MAX);
        if is_mostly_deleted(self.last_state_bytes, state_bytes, least) {
            return Some(0);
        }
        let limit = log_limit(least, snapshot_bytes, most, self.me);
        let unsaved_max = limit.saturating_mul(3).saturating_add(UNSAVED_BYTES);
        Some(if self.served.machine.unsaved_bytes() > unsaved_max { 0 } else { limit })
    }

    fn snapshot_if_log_is_long(&mut self, applied: Index, shared: &Shared) {
        // A peer that still applies what it had when it started has better things to do: clients wait.
        if let Some(limit) = self.log_bytes_max().filter(|_| !self.served.is_replaying()) {
            self.snapshot(applied, shared, SnapshotReason::LogIsLong { limit });
        }
    }

    /// Takes a snapshot of everything up to `applied`, if one is due: here if the state is small, else
    /// on the thread for that.
    fn snapshot(&mut self, applied: Index, shared: &Shared, why: SnapshotReason) {
        let begun = shared.step(|rules, now| rules.begin_snapshot(applied, why, now));
        // A peer that has stopped takes no snapshots; the applier is about to see it too.
        let Ok(Some((meta, current))) = begun else { return };
        self.last_state_bytes = self.served.machine.state_bytes().unwrap_or(0);
        match capture_state(&mut self.served.machine, current.as_ref(), why) {
            Ok(CapturedState::Small(content)) => self.write_here(meta, &content, shared, why),
            Ok(CapturedState::Large(state)) => {
                shared.queue_job(Job::Write(FrozenState { meta, why, state }));
            }
            Err(error) => no_snapshot(shared, &meta, &error),
        }
    }

    fn write_here(
        &mut self,
        meta: SnapshotMeta,
        content: &[u8],
        shared: &Shared,
        why: SnapshotReason,
    ) {
        match self.stage.write_all(meta.clone(), content) {
            Ok(staged) => {
                self.last_snapshot_bytes = content.len() as u64;
                // Not waited for: on a full disk that could take long, and reads come by here.
                let unused = shared.step(|rules, _| rules.snapshot_written(staged, why, false));
                // A file is removed or memory given back, which is not for the lock.
                drop(unused);
            }
            Err(error) => no_snapshot(shared, &meta, &error.into()),
        }
    }
}

/// The snapshot that was begun could not be written. The log stays, and the next attempt comes later.
fn no_snapshot(shared: &Shared, meta: &SnapshotMeta, error: &SnapshotError) {
    log::warn!(target: "SNAP", "no snapshot at {}: {error}; the log is kept", meta.last_included.index);
    shared.snapshot_failed();
}

/// Stops the peer, whose state machine cannot take what comes.
fn stop(shared: &Shared, why: &str) -> ServiceGone {
    shared.fail(&why);
    ServiceGone
}

/// The state of a machine, to be written.
pub(crate) enum CapturedState {
    /// It is here.
    Small(Vec<u8>),
    /// It is to be written burst by burst.
    Large(Box<dyn Frozen>),
}

/// Takes the state of `machine` as it is now; `current` is the newest snapshot. A panic in
/// [`StateMachine::snapshot`], which changes nothing, is an error like any other.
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
    Ok(if content.len() > WRITTEN_HERE_MAX {
        CapturedState::Large(Box::new(content))
    } else {
        CapturedState::Small(content)
    })
}

/// Whether a state that had `before` bytes in the last snapshot, and has `now`, is worth another one for the space that
/// it gives back: more than half of it, and several times `least`.
fn is_mostly_deleted(before: u64, now: u64, least: u64) -> bool {
    now.saturating_mul(2).saturating_add(least.saturating_mul(4)) < before
}

/// How large the log behind a snapshot of so many bytes gets at this peer before the next one is begun: half
/// of it at most, or `least`. So the log, with what a state machine keeps in memory of it, stays the
/// smaller part, and to write whole snapshots takes two to three times what writing the log does, until `most` counts.
///
/// All peers have the same log, and would write their snapshots at the same moments, for ever: no majority
/// would be quick, and a disk that they share would have all the work at once. So
/// no two of nine neighbours have the same limit, however small the state is, and those next to each other differ most.
fn log_limit(least: u64, snapshot_bytes: u64, most: u64, PeerId(me): PeerId) -> u64 {
    let percent = 100 - 15 * (me % 3) - 5 * (me / 3 % 3);
    (snapshot_bytes / 2).min(most).max(least) * percent / 100
}

#[cfg(test)]
mod tests;
