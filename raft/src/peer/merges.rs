//! Background merges (compactions) of a snapshot's files, which the snapshot thread runs during and
//! between snapshots.
//!
//! An incremental snapshot consists of several files, its *parts*, and each new snapshot adds one part. A merge
//! combines adjacent parts into one. The state machine chooses the parts to merge (`Frozen::next_merge`). A merge
//! begins together with a snapshot, and advances in small increments. Once the merge has finished, the next snapshot
//! uses the merged file in place of the input parts.
//!
//! Until a snapshot uses its result, nothing depends on a merge. A snapshot that must free memory does not wait for it.
//! The merge can be abandoned at any time, and a restart discards it.
//!
//! For each byte that a snapshot writes, each running merge reads [`READ_PER_WRITTEN_BYTE`] bytes.
//! Parts therefore cannot accumulate faster than they are merged. If clients write faster than the
//! disk can merge, snapshots take longer, which slows the clients evenly.

use std::io::{self, ErrorKind};
use std::mem::take;
use std::ops::Range;

use oarlock_storage::{PartMerge, PartWriter, SnapshotStage};

use crate::error::SnapshotError;
use crate::memory;
use crate::peer::jobs::FrozenState;
use crate::types::Part;

/// How many bytes each merge reads per byte that a snapshot writes. So the parts that snapshots add while a merge runs
/// total at most about a quarter of that merge's input.
pub(super) const READ_PER_WRITTEN_BYTE: u64 = 4;

/// The merges of one peer. No part is in two of them.
#[derive(Default)]
pub(crate) struct Merges {
    running: Vec<Running>,
    /// The input parts and the result of each finished merge.
    finished: Vec<(Vec<Part>, Part)>,
    freed_bytes: u64,
}

struct Running {
    inputs: Vec<Part>,
    merge: Box<dyn PartMerge>,
    writer: Box<dyn PartWriter>,
}

impl Merges {
    pub(crate) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// How many bytes the merges that have finished since the last call will save in the next
    /// snapshot.
    pub(crate) fn take_freed_bytes(&mut self) -> u64 {
        take(&mut self.freed_bytes)
    }

    /// Drops the merges that have not ended. If the disk is short of space, theirs is free when this returns.
    pub(crate) fn abandon_running(&mut self) {
        self.running.clear();
    }

    /// Prepares the merges for a new snapshot of `frozen`, and returns the existing parts that the new snapshot reuses.
    /// In that list, the result of each finished merge replaces the merge's inputs.
    ///
    /// Also abandons the running merges whose inputs are no longer in the list, and begins the next merge.
    pub(crate) fn begin_snapshot(
        &mut self,
        frozen: &FrozenState,
        stage: &dyn SnapshotStage,
    ) -> Vec<Part> {
        let mut parts = frozen.state.below().to_vec();
        for (inputs, result) in take(&mut self.finished) {
            if let Some(position) = position_of(&inputs, &parts) {
                parts.splice(position, [result]);
            }
        }
        if frozen.why.is_room_short() {
            self.abandon_running();
            return parts;
        }

        self.running.retain(|running| position_of(&running.inputs, &parts).is_some());
        let busy: Vec<_> = self
            .running
            .iter()
            .filter_map(|running| position_of(&running.inputs, &parts))
            .collect();
        if let Some((position, merge)) = frozen.state.next_merge(&parts, &busy) {
            let mut are_apart =
                busy.iter().map(|it| it.end <= position.start || position.end <= it.start);
            self.running.retain(|_| are_apart.next() == Some(true));
            let inputs = parts[position].to_vec();
            match stage.begin_merged(inputs.last().expect("a merge has a part")) {
                Ok(writer) => {
                    self.running.extend(writer.map(|writer| Running { inputs, merge, writer }));
                }
                Err(error) => warn_of_failure(&error),
            }
        }
        parts
    }

    /// Lets each running merge read about `bytes` more. Returns an error only if a part is damaged; other errors just
    /// abandon the merge.
    pub(crate) fn advance_each(&mut self, bytes: u64) -> Result<(), SnapshotError> {
        for running in take(&mut self.running) {
            match self.advance(running, bytes) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(SnapshotError::Damaged(error.to_string()));
                }
                Err(error) => warn_of_failure(&error),
            }
        }
        Ok(())
    }

    fn advance(&mut self, mut running: Running, bytes: u64) -> io::Result<()> {
        if !running.merge.advance(bytes, &mut running.writer)? {
            self.running.push(running);
            return Ok(());
        }

        if !memory::can_map(running.writer.len_bytes()) {
            return Err(io::Error::other(memory::NO_ROOM_TO_MAP));
        }
        let result = running.writer.finish_part().map_err(io::Error::other)?;
        let count = running.inputs.len();
        log::info!(target: "SNAP", "merged {count} parts of the snapshot into {} bytes", result.len());
        self.freed_bytes += len_of(&running.inputs).saturating_sub(result.len() as u64);
        self.finished.push((running.inputs, result));
        Ok(())
    }
}

/// The position of `inputs` in `parts`, if they occur there consecutively.
fn position_of(inputs: &[Part], parts: &[Part]) -> Option<Range<usize>> {
    let are_inputs = |run: &[Part]| run.iter().zip(inputs).all(|(part, input)| part.is(input));
    let first = parts.windows(inputs.len()).position(are_inputs)?;
    Some(first..first + inputs.len())
}

fn len_of(parts: &[Part]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

fn warn_of_failure(error: &dyn std::error::Error) {
    log::warn!(target: "SNAP", "cannot compact the snapshot files; will retry after the next snapshot: {error}");
}
