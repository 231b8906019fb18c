//! The snapshot thread. It writes the state that the applier has frozen, while the applier
//! continues with new commands.
//!
//! The thread writes in small pieces, and `pace.rs` spreads them evenly to limit the effect on clients. It also
//! compacts the files of an incremental snapshot (`compactions.rs`), and drops large values on behalf of the applier.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use oarlock_rpc_core::codec;
use oarlock_storage::{SnapshotStage, SnapshotWriter, StagedSnapshot};

use crate::error::{self, SnapshotError};
use crate::memory;
use crate::peer::Shared;
use crate::peer::compactions::{Compactions, READ_PER_WRITTEN_BYTE};
use crate::peer::jobs::{FrozenState, Job};
use crate::peer::pace::Pace;

/// The size of each write to the storage, and normally of each step of a compaction. The thread may pause after each
/// such piece, so that it never keeps the CPU or the disk from the clients' writes for long.
const PIECE_BYTES: usize = 256 << 10;

/// While no snapshot is being written, the thread advances the compactions a piece at a time. After each piece, it
/// pauses for this many times as long as the piece took.
const COMPACTION_PAUSE_PER_WORK: u32 = 3;

/// The thread's body: runs jobs in order until the peer stops.
pub(crate) fn snapshots_thread(shared: &Arc<Shared>, stage: &dyn SnapshotStage) {
    let mut compactions = Compactions::default();
    let mut compactions_due = Shared::now();
    while let Ok(job) = shared.take_job(compactions.is_running().then_some(compactions_due)) {
        match job {
            Some(Job::Write(frozen)) => write(shared, stage, frozen, &mut compactions),
            Some(Job::Drop(unwanted)) => drop(unwanted),
            Some(Job::DropCompactions) => compactions = Compactions::default(),
            None => {
                let began = Shared::now();
                compact_a_piece(shared, &mut compactions);
                let now = Shared::now();
                compactions_due =
                    now + now.saturating_duration_since(began) * COMPACTION_PAUSE_PER_WORK;
            }
        }
        if let freed_bytes @ 1.. = compactions.take_freed_bytes() {
            drop(shared.step(|rules, _| rules.on_compacted(freed_bytes)));
        }
    }
}

/// Advances the compactions while no snapshot is written.
fn compact_a_piece(shared: &Shared, compactions: &mut Compactions) {
    if !shared.look(|rules, _| rules.has_room()) {
        compactions.abandon_running();
    } else if let Err(damage) = compactions.advance_each(PIECE_BYTES as u64) {
        shared.fail(&damage);
    }
}

fn write(
    shared: &Shared,
    stage: &dyn SnapshotStage,
    frozen: FrozenState,
    compactions: &mut Compactions,
) {
    let index = frozen.meta.last_included.index;
    let why = frozen.why;
    let mut pace = Pace::begin(shared, index, why, frozen.state.len_hint());
    let mut has_yielded = false;
    let written = frozen.write_staged(stage, compactions, &mut |written| {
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
            compactions.abandon_running();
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
    /// `compactions` advance in proportion to the bytes that are written.
    ///
    /// Between pieces, `is_wanted` is called with the number of bytes written so far. If it returns
    /// false, the snapshot is abandoned and the result is `None`.
    pub(crate) fn write_staged(
        &self,
        stage: &dyn SnapshotStage,
        compactions: &mut Compactions,
        is_wanted: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<StagedSnapshot>, SnapshotError> {
        let writer = stage.begin(self.meta.clone(), &compactions.begin_snapshot(self, stage))?;
        let buffer = Vec::with_capacity(PIECE_BYTES);
        let mut out = PacedWriter { writer, buffer, is_wanted, compactions, interruption: None };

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

/// Buffers the state machine's output into large writes, and calls `is_wanted` between them.
struct PacedWriter<'a> {
    writer: Box<dyn SnapshotWriter>,
    buffer: Vec<u8>,
    is_wanted: &'a mut dyn FnMut(u64) -> bool,
    compactions: &'a mut Compactions,
    interruption: Option<Interruption>,
}

impl PacedWriter<'_> {
    /// Writes the buffer, and advances the compactions in proportion to its length.
    fn write_piece(&mut self) -> Result<(), Interruption> {
        self.pause()?;
        self.writer.write(&self.buffer).map_err(|error| Interruption::Failed(error.into()))?;
        for _ in 0..READ_PER_WRITTEN_BYTE {
            if !self.compactions.is_running() {
                break;
            }
            self.pause()?;
            self.compactions
                .advance_each(self.buffer.len() as u64)
                .map_err(Interruption::Failed)?;
        }
        Ok(())
    }

    /// This precedes each piece of work instead of following it, so that no pause delays the end of the snapshot. There
    /// is no pause within the first piece.
    fn pause(&mut self) -> Result<(), Interruption> {
        let written = self.writer.len_bytes();
        if written < PIECE_BYTES as u64 || (self.is_wanted)(written) {
            Ok(())
        } else {
            Err(Interruption::Unwanted)
        }
    }
}

impl Write for PacedWriter<'_> {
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
            self.interruption = self.write_piece().err();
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
