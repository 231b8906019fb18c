//! Background compactions of a snapshot's files, which the snapshot thread runs during and between snapshots.
//!
//! An incremental snapshot consists of several files, and each new snapshot adds one file. A compaction combines
//! adjacent files into one. The state machine chooses the files to compact (`Frozen::next_compaction`). A compaction
//! begins together with a snapshot, and advances in small increments. Once the compaction has finished, the next
//! snapshot uses the compacted file in place of the input files.
//!
//! Until a snapshot uses its result, nothing depends on a compaction. A snapshot that must free memory does not wait
//! for it. The compaction can be abandoned at any time, and a restart discards it.
//!
//! For each byte that a snapshot writes, each running compaction reads [`READ_PER_WRITTEN_BYTE`] bytes.
//! Files therefore cannot accumulate faster than they are compacted. If clients write faster than the
//! disk can compact, snapshots take longer, which slows the clients evenly.

use std::io::{self, ErrorKind};
use std::mem::take;
use std::ops::Range;

use oarlock_storage::{Compaction, CompactionWriter, SnapshotStage};

use crate::error::SnapshotError;
use crate::memory;
use crate::peer::jobs::FrozenState;
use crate::types::SnapshotFile;

/// How many bytes each compaction reads per byte that a snapshot writes. So the files that snapshots add while a
/// compaction runs total at most about a quarter of that compaction's input.
pub(super) const READ_PER_WRITTEN_BYTE: u64 = 4;

/// The compactions of one peer. No file is in two of them.
#[derive(Default)]
pub(crate) struct Compactions {
    running: Vec<Running>,
    /// The input files and the result of each finished compaction.
    finished: Vec<(Vec<SnapshotFile>, SnapshotFile)>,
    freed_bytes: u64,
}

struct Running {
    inputs: Vec<SnapshotFile>,
    compaction: Box<dyn Compaction>,
    writer: Box<dyn CompactionWriter>,
}

impl Compactions {
    pub(crate) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// How many bytes the compactions that have finished since the last call will save in the next
    /// snapshot.
    pub(crate) fn take_freed_bytes(&mut self) -> u64 {
        take(&mut self.freed_bytes)
    }

    /// Drops the compactions that have not ended. If the disk is short of space, their space is free on return.
    pub(crate) fn abandon_running(&mut self) {
        self.running.clear();
    }

    /// Prepares the compactions for a new snapshot of `frozen`, and returns the existing files that the new snapshot
    /// reuses. In that list, the result of each finished compaction replaces the compaction's inputs.
    ///
    /// Also abandons the running compactions whose inputs are no longer in the list, and begins the next compaction.
    pub(crate) fn begin_snapshot(
        &mut self,
        frozen: &FrozenState,
        stage: &dyn SnapshotStage,
    ) -> Vec<SnapshotFile> {
        let mut files = frozen.state.below().to_vec();
        for (inputs, result) in take(&mut self.finished) {
            if let Some(position) = position_of(&inputs, &files) {
                files.splice(position, [result]);
            }
        }
        if frozen.why.is_room_short() {
            self.abandon_running();
            return files;
        }

        self.running.retain(|running| position_of(&running.inputs, &files).is_some());
        let busy: Vec<_> = self
            .running
            .iter()
            .filter_map(|running| position_of(&running.inputs, &files))
            .collect();
        if let Some((position, compaction)) = frozen.state.next_compaction(&files, &busy) {
            let mut are_apart =
                busy.iter().map(|it| it.end <= position.start || position.end <= it.start);
            self.running.retain(|_| are_apart.next() == Some(true));
            let inputs = files[position].to_vec();
            match stage.begin_compaction(inputs.last().expect("a compaction has an input")) {
                Ok(writer) => {
                    self.running.extend(writer.map(|writer| Running {
                        inputs,
                        compaction,
                        writer,
                    }));
                }
                Err(error) => warn_of_failure(&error),
            }
        }
        files
    }

    /// Lets each running compaction read about `bytes` more. Returns an error only if a file is damaged; other errors
    /// just abandon the compaction.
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
        if !running.compaction.advance(bytes, &mut running.writer)? {
            self.running.push(running);
            return Ok(());
        }

        if !memory::can_map(running.writer.len_bytes()) {
            return Err(io::Error::other(memory::NO_ROOM_TO_MAP));
        }
        let result = running.writer.finish().map_err(io::Error::other)?;
        let count = running.inputs.len();
        log::info!(target: "SNAP", "compacted {count} files of the snapshot into {} bytes", result.len());
        self.freed_bytes += len_of(&running.inputs).saturating_sub(result.len() as u64);
        self.finished.push((running.inputs, result));
        Ok(())
    }
}

/// The position of `inputs` in `files`, if they occur there consecutively.
fn position_of(inputs: &[SnapshotFile], files: &[SnapshotFile]) -> Option<Range<usize>> {
    let are_inputs =
        |run: &[SnapshotFile]| run.iter().zip(inputs).all(|(file, input)| file.is(input));
    let first = files.windows(inputs.len()).position(are_inputs)?;
    Some(first..first + inputs.len())
}

fn len_of(files: &[SnapshotFile]) -> u64 {
    files.iter().map(|file| file.len() as u64).sum()
}

fn warn_of_failure(error: &dyn std::error::Error) {
    log::warn!(target: "SNAP", "cannot compact the snapshot files; will retry after the next snapshot: {error}");
}
