//! The snapshot thread: writes down what the applier froze, burst by burst, while that goes on
//! applying; and drops what is so large that the applier would be late.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use oarlock_rpc::codec;
use oarlock_storage::{SnapshotStage, SnapshotWriter, StagedSnapshot, StorageError};

use crate::error::{self, SnapshotError};
use crate::peer::Shared;
use crate::peer::jobs::{FrozenState, Job};
use crate::peer::pace::Pace;

/// How much is written at a time.
const PIECE_BYTES: usize = 256 << 10;
/// After so many bytes the thread rests, and looks whether the snapshot is still wanted. As many as
/// the storage syncs at a time; after fewer, more of the work would be to begin again.
const BURST_BYTES_MAX: u64 = 2 << 20;
/// Of a smaller state there are so many bursts, unless they would be smaller than a piece.
const BURSTS_MIN: u64 = 64;

/// The thread's body: one job after the other, until the peer stops.
pub(crate) fn snapshots_thread(shared: &Arc<Shared>, stage: &dyn SnapshotStage) {
    while let Some(job) = shared.take_job() {
        match job {
            Job::Write(frozen) => write(shared, stage, frozen),
            Job::Drop(unwanted) => drop(unwanted),
        }
    }
}

fn write(shared: &Shared, stage: &dyn SnapshotStage, frozen: FrozenState) {
    let index = frozen.meta.last_included.index;
    let why = frozen.why;
    let mut pace = Pace::begin(shared, index, why, frozen.state.len_hint());
    let written = frozen.write_staged(stage, &mut |written| pace.go_on(shared, written));
    // The state may be as large as the snapshot, and must not be dropped under the lock.
    drop(frozen);
    match written {
        Ok(Some(staged)) => {
            // Not waited for: on a full disk that could take long.
            let unused = shared.step(|rules, _| rules.snapshot_written(staged, why, true));
            // A file is removed or memory given back, which is not for the lock either.
            drop(unused);
        }
        Ok(None) => shared.snapshot_failed(),
        Err(error @ SnapshotError::Damaged(_)) => shared.fail(&error),
        Err(error) => {
            log::warn!(target: "SNAP", "no snapshot at {index}: {error}");
            shared.snapshot_failed();
        }
    }
}

impl FrozenState {
    /// Writes the state aside; `None` if `goes_on`, which is asked before each burst but the first and
    /// told how much there is, says that it is not wanted any more.
    pub(crate) fn write_staged(
        &self,
        stage: &dyn SnapshotStage,
        goes_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<StagedSnapshot>, SnapshotError> {
        let writer = stage.begin(self.meta.clone(), self.state.below())?;
        let buffer = Vec::with_capacity(PIECE_BYTES);
        let burst = self.state.len_hint().unwrap_or(u64::MAX) / BURSTS_MIN;
        let burst_bytes = burst.clamp(PIECE_BYTES as u64, BURST_BYTES_MAX);
        let mut pieces =
            Pieces { writer, buffer, burst_bytes, burst_ends: burst_bytes, goes_on, end: None };
        // It is the embedder's code, and changes nothing here: the log stays, as after any other error.
        let write = AssertUnwindSafe(|| codec::of_state(|| self.state.write_to(&mut pieces)));
        let result = catch_unwind(write)
            .unwrap_or_else(|panic| Err(io::Error::other(error::text_of(&*panic).to_owned())))
            .and_then(|()| pieces.flush());
        match (pieces.end, result) {
            (Some(End::Unwanted), _) => Ok(None),
            (Some(End::Failed(error)), _) => Err(error.into()),
            (None, Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(SnapshotError::Damaged(error.to_string()))
            }
            (None, Err(error)) => Err(SnapshotError::StateMachine(error.to_string())),
            (None, Ok(())) => Ok(Some(pieces.writer.finish()?)),
        }
    }
}

/// Why there are to be no more pieces.
enum End {
    Unwanted,
    Failed(StorageError),
}

/// Gathers what is written, so that the storage sees large pieces.
struct Pieces<'a> {
    writer: Box<dyn SnapshotWriter>,
    buffer: Vec<u8>,
    burst_bytes: u64,
    /// How much is written when the burst ends.
    burst_ends: u64,
    goes_on: &'a mut dyn FnMut(u64) -> bool,
    end: Option<End>,
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(PIECE_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == PIECE_BYTES {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.end.is_none() && !self.buffer.is_empty() {
            // No rest behind the last piece: a small state is not to wait for nothing.
            let written = self.writer.len_bytes();
            let burst_is_over = written >= self.burst_ends;
            if burst_is_over {
                self.burst_ends = written + self.burst_bytes;
            }
            self.end = if burst_is_over && !(self.goes_on)(written) {
                Some(End::Unwanted)
            } else {
                self.writer.write(&self.buffer).err().map(End::Failed)
            };
            self.buffer.clear();
        }
        match self.end {
            None => Ok(()),
            Some(_) => Err(io::Error::other("the rest of this snapshot is not wanted")),
        }
    }
}

#[cfg(test)]
mod tests;
