//! The snapshot thread. It writes the state that the applier has frozen, while the applier
//! continues with new commands.
//!
//! The thread writes in bursts, and `pace.rs` spreads the bursts evenly to limit the effect on clients. It also
//! compacts the files of an incremental snapshot (`merges.rs`), and drops large values on behalf of the applier.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use oarlock_rpc_core::codec;
use oarlock_storage::{SnapshotStage, SnapshotWriter, StagedSnapshot};

use crate::error::{self, SnapshotError};
use crate::memory;
use crate::peer::Shared;
use crate::peer::jobs::{FrozenState, Job};
use crate::peer::merges::Merges;
use crate::peer::pace::Pace;

/// The size of each write to the storage.
const PIECE_BYTES: usize = 256 << 10;
/// The maximum size of a burst. After each burst, the thread pauses and checks whether the snapshot is still needed.
/// The size equals the amount that the storage syncs at a time; smaller bursts would add overhead.
const BURST_BYTES_MAX: u64 = 2 << 20;
/// A small state is written in this many bursts, but no burst is smaller than [`PIECE_BYTES`].
const BURSTS_MIN: u64 = 64;

/// While no snapshot is being written, the thread advances the merges a piece at a time. After each piece, it pauses
/// for this many times as long as the piece took.
const MERGE_PAUSE_PER_WORK: u32 = 3;

/// The thread's body: runs jobs in order until the peer stops.
pub(crate) fn snapshots_thread(shared: &Arc<Shared>, stage: &dyn SnapshotStage) {
    let mut merges = Merges::default();
    let mut merges_due = Shared::now();
    while let Ok(job) = shared.take_job(merges.is_running().then_some(merges_due)) {
        match job {
            Some(Job::Write(frozen)) => write(shared, stage, frozen, &mut merges),
            Some(Job::Drop(unwanted)) => drop(unwanted),
            Some(Job::DropMerges) => merges = Merges::default(),
            None => {
                let began = Shared::now();
                merge_a_piece(shared, &mut merges);
                let now = Shared::now();
                merges_due = now + now.saturating_duration_since(began) * MERGE_PAUSE_PER_WORK;
            }
        }
        if let freed_bytes @ 1.. = merges.take_freed_bytes() {
            drop(shared.step(|rules, _| rules.on_merged(freed_bytes)));
        }
    }
}

/// Advances the merges while no snapshot is written.
fn merge_a_piece(shared: &Shared, merges: &mut Merges) {
    if !shared.look(|rules, _| rules.has_room()) {
        merges.abandon_running();
    } else if let Err(damage) = merges.keep_up_with(PIECE_BYTES as u64) {
        shared.fail(&damage);
    }
}

fn write(shared: &Shared, stage: &dyn SnapshotStage, frozen: FrozenState, merges: &mut Merges) {
    let index = frozen.meta.last_included.index;
    let why = frozen.why;
    let mut pace = Pace::begin(shared, index, why, frozen.state.len_hint());
    let mut has_yielded = false;
    let written = frozen.write_staged(stage, merges, &mut |written| {
        has_yielded = pace.holds_up_writers(shared, written) && frozen.state.try_yield();
        !has_yielded && pace.throttle(shared, written)
    });

    // The state may be as large as the snapshot, and must not be dropped under the lock.
    drop(frozen);
    match written {
        Ok(Some(staged)) => {
            log::info!(target: "SNAP", "wrote a snapshot of the data up to entry {index}");
            // Do not wait until the snapshot is durable: on a full disk that could take long.
            let garbage = shared.step(|rules, _| rules.snapshot_written(staged, why, true));
            // Removing a file or freeing the log is too slow to do under the lock.
            drop(garbage);
        }
        Ok(None) if has_yielded => {
            log::info!(target: "SNAP", "cancelled a full snapshot so that writes need not wait; compaction will reclaim the space of \
                 deleted data");
            drop(shared.step(|rules, _| rules.snapshot_yielded()));
        }
        Ok(None) => shared.snapshot_failed(),
        Err(error) => {
            merges.abandon_running();
            report_failed_snapshot(shared, &error);
        }
    }
}

/// Reports that a snapshot could not be written. A damaged state stops the peer. Otherwise the log is
/// kept, and a later attempt follows.
pub(crate) fn report_failed_snapshot(shared: &Shared, error: &SnapshotError) {
    if matches!(error, SnapshotError::Damaged(_)) {
        return shared.fail(error);
    }
    log::warn!(target: "SNAP", "cannot write a snapshot, so the log keeps growing: {error}");
    shared.snapshot_failed();
}

impl FrozenState {
    /// Writes the state to a staged snapshot, that is, one that is not yet the peer's current snapshot. The running
    /// `merges` advance in proportion to the bytes that are written.
    ///
    /// Between bursts, `is_wanted` is called with the number of bytes written so far. If it returns
    /// false, the snapshot is abandoned and the result is `None`.
    pub(crate) fn write_staged(
        &self,
        stage: &dyn SnapshotStage,
        merges: &mut Merges,
        is_wanted: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<StagedSnapshot>, SnapshotError> {
        let writer = stage.begin(self.meta.clone(), &merges.begin_snapshot(self, stage))?;
        let buffer = Vec::with_capacity(PIECE_BYTES);
        let burst = self.state.len_hint().unwrap_or(u64::MAX) / BURSTS_MIN;
        let burst_bytes = burst.clamp(PIECE_BYTES as u64, BURST_BYTES_MAX);
        let mut out = BurstWriter {
            writer,
            buffer,
            burst_bytes,
            burst_ends: burst_bytes,
            is_wanted,
            merges,
            interruption: None,
        };

        // `write_to` is the embedding program's code and changes no state here. A panic in it is
        // treated like any other error: the log is kept.
        let write = AssertUnwindSafe(|| codec::of_state(|| self.state.write_to(&mut out)));
        let result = catch_unwind(write)
            .unwrap_or_else(|panic| Err(io::Error::other(error::text_of(&*panic).to_owned())))
            .and_then(|()| out.flush());
        match (out.interruption, result) {
            (Some(Interruption::Unwanted), _) => Ok(None),
            (Some(Interruption::Failed(error)), _) => Err(error),
            (None, Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(SnapshotError::Damaged(error.to_string()))
            }
            (None, Err(error)) => Err(SnapshotError::StateMachine(error.to_string())),
            (None, Ok(())) if !memory::can_map(out.writer.len_bytes()) => {
                Err(SnapshotError::StateMachine(memory::NO_ROOM_TO_MAP.to_owned()))
            }
            (None, Ok(())) => {
                out.writer.finish().map(Some).map_err(SnapshotError::from_finish_error)
            }
        }
    }
}

/// Why the writing ended early.
enum Interruption {
    Unwanted,
    Failed(SnapshotError),
}

/// Buffers the state machine's output into large writes, and calls `is_wanted` between bursts.
struct BurstWriter<'a> {
    writer: Box<dyn SnapshotWriter>,
    buffer: Vec<u8>,
    burst_bytes: u64,
    /// The number of written bytes at which the current burst ends.
    burst_ends: u64,
    is_wanted: &'a mut dyn FnMut(u64) -> bool,
    merges: &'a mut Merges,
    interruption: Option<Interruption>,
}

impl BurstWriter<'_> {
    fn write_piece(&mut self) -> Result<(), SnapshotError> {
        self.writer.write(&self.buffer)?;
        self.merges.keep_up_with(self.buffer.len() as u64)
    }
}

impl Write for BurstWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(PIECE_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == PIECE_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.interruption.is_none() && !self.buffer.is_empty() {
            // Pause before a write, not after it, so that no pause follows the last write.
            let written = self.writer.len_bytes();
            let burst_is_over = written >= self.burst_ends;
            if burst_is_over {
                self.burst_ends = written + self.burst_bytes;
            }
            self.interruption = if burst_is_over && !(self.is_wanted)(written) {
                Some(Interruption::Unwanted)
            } else {
                self.write_piece().err().map(Interruption::Failed)
            };
            self.buffer.clear();
        }

        match self.interruption {
            None => Ok(()),
            Some(_) => Err(io::Error::other("the rest of this snapshot is not wanted")),
        }
    }
}

#[cfg(test)]
mod tests;
