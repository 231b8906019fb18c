//! Finds every defect of a directory.

use std::path::Path;

use super::snapshot::defects_of_snapshot;
use super::walk::{Item, walk};
use super::{Defect, LockedDirectory};
use crate::disk::reading::log_reader::{self, ReadScope};
use crate::disk::reading::scan::End;
use crate::disk::recovery::{self, VerifiedDirectory};
use crate::disk::{DiskOptions, segment, snapshot, vote};
use crate::format::{BlockError, SLOT_BYTES, SLOT_STRIDE, VoteSlot, is_zero};
use crate::{EntryId, HardState, Identity, StorageError};

/// The state that a node would recover from a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last durable term and vote.
    pub hard_state: HardState,
    /// The last entry of the current snapshot, if there is one, and the length of its content.
    pub snapshot: Option<(EntryId, u64)>,
    /// The number of entries after the snapshot.
    pub entry_count: u64,
    /// The last entry of the log, or of the snapshot if the log is empty.
    pub last: EntryId,
    /// How many segments the log has.
    pub segment_count: usize,
}

/// The result of reading a directory.
#[derive(Debug)]
pub struct Report {
    /// The error with which a node would refuse to start, if it would.
    pub refusal: Option<StorageError>,
    /// All defects, including those that do not keep a node from starting.
    pub defects: Vec<Defect>,
    /// Harmless findings, such as a torn last write, or files that the next start removes.
    pub notes: Vec<String>,
    /// The state that a node would recover, unless it refuses to start.
    pub summary: Option<Summary>,
}

impl Report {
    /// Whether no defect was found and a node would start from the directory.
    pub fn is_clean(&self) -> bool {
        self.refusal.is_none() && self.defects.is_empty()
    }
}

/// Reads all of `dir` and reports every defect. Changes nothing, not even the lock file.
///
/// An error means that it could not be read, is in use, or that there is no log in it.
pub fn verify(dir: &Path) -> Result<Report, StorageError> {
    verify_in(&LockedDirectory::begin(dir)?)
}

/// [`verify`], on a simulated disk.
#[cfg(feature = "simulation")]
pub fn verify_simulated(disk: &crate::SimFs) -> Result<Report, StorageError> {
    verify_in(&LockedDirectory::begin_on(
        std::sync::Arc::new(disk.clone()),
        Path::new("simulated"),
    )?)
}

/// Like [`verify`], for a directory that is already locked.
pub(super) fn verify_in(reading: &LockedDirectory) -> Result<Report, StorageError> {
    let mut report =
        Report { refusal: None, defects: Vec::new(), notes: Vec::new(), summary: None };
    let identity = match reading.identity() {
        Ok(identity) => identity,
        Err(error @ StorageError::Damaged { .. }) => {
            report.refuse(error);
            return Ok(report);
        }
        Err(error) => return Err(error),
    };
    let segment_bytes = DiskOptions::new(identity.node_id).segment_bytes;
    match recovery::read_and_verify(&reading.files, identity, true, segment_bytes) {
        Ok(verified) => {
            report.summary = Some(summary(&verified));
            if !verified.log.standby.is_empty() {
                report.check_standby(reading, identity, segment_bytes)?;
            }
        }
        Err(error @ (StorageError::Damaged { .. } | StorageError::Foreign { .. })) => {
            report.refuse(error);
        }
        Err(error) => return Err(error),
    }

    report.check_segments(reading, identity)?;
    report.check_vote_slots(reading)?;
    report.check_other_files(reading, identity)?;
    Ok(report)
}

fn summary(verified: &VerifiedDirectory) -> Summary {
    let VerifiedDirectory { log, recovered, .. } = verified;
    let snapshot = recovered.snapshot.as_ref();
    let snapshot = snapshot.map(|found| (found.meta.last_included, found.len() as u64));
    let base = snapshot.map_or(EntryId::default(), |(last_included, _)| last_included);
    Summary {
        hard_state: recovered.hard_state,
        snapshot,
        entry_count: recovered.entries.len() as u64,
        last: recovered.entries.last().map_or(base, |entry| entry.id),
        segment_count: log.standby.len() + log.closed.len() + 1,
    }
}

impl Report {
    fn refuse(&mut self, error: StorageError) {
        if let StorageError::Damaged { path, offset, what, .. } = &error {
            self.add(Defect { path: path.clone(), offset: *offset, what: what.clone() });
        }
        self.refusal = Some(error);
    }

    /// Adds a defect, unless one is already known at the same offset.
    fn add(&mut self, defect: Defect) {
        let is_known = |known: &Defect| known.path == defect.path && known.offset == defect.offset;
        if !self.defects.iter().any(is_known) {
            self.defects.push(defect);
        }
    }

    /// Checks the oldest segments, whose entries are all in the current snapshot (*standby
    /// segments*). A starting node reads only their headers, so the recovery code has not verified
    /// them.
    fn check_standby(
        &mut self,
        reading: &LockedDirectory,
        identity: Identity,
        segment_bytes: u64,
    ) -> Result<(), StorageError> {
        let files = &reading.files;
        let how = (true, segment_bytes);
        match log_reader::read(files, identity, vote::read(files)?, how, ReadScope::All) {
            Ok(_) => Ok(()),
            Err(error) => {
                self.add(Defect::from_error(error)?);
                Ok(())
            }
        }
    }

    fn check_segments(
        &mut self,
        reading: &LockedDirectory,
        identity: Identity,
    ) -> Result<(), StorageError> {
        let numbers = reading.segments()?;
        for number in &numbers {
            walk(&reading.files, identity, *number, &mut |item| match item {
                Item::Defect(defect) => self.add(defect),
                Item::End(at, End::Torn) if Some(number) == numbers.last() => {
                    let path = reading.files.path(&segment::name(*number));
                    self.notes.push(format!(
                        "{}: at offset {at} is the rest of a write that a crash cut short; it was \
                         never acknowledged, and the next start drops it",
                        path.display()
                    ));
                }
                _ => {}
            })?;
        }
        Ok(())
    }

    fn check_vote_slots(&mut self, reading: &LockedDirectory) -> Result<(), StorageError> {
        let path = reading.files.path(vote::VOTE);
        let len_max = 2 * SLOT_STRIDE as u64;
        let Some(bytes) = reading.files.read_small(vote::VOTE, len_max)? else { return Ok(()) };
        for (nth, slot) in bytes.chunks(SLOT_STRIDE).enumerate() {
            let (slot, padding) = slot.split_at(SLOT_BYTES.min(slot.len()));
            if !is_zero(padding) {
                let offset = (nth * SLOT_STRIDE + SLOT_BYTES) as u64;
                let what = "there should be zeros only; nothing depends on it".to_owned();
                self.add(Defect { path: path.clone(), offset, what });
            }
            if let Err(BlockError::Damaged) = VoteSlot::decode(slot)
                && !is_zero(slot)
            {
                let offset = (nth * SLOT_STRIDE) as u64;
                let what = format!("slot {nth} of the hard state; the log has it too");
                self.add(Defect { path: path.clone(), offset, what });
            }
        }
        Ok(())
    }

    fn check_other_files(
        &mut self,
        reading: &LockedDirectory,
        identity: Identity,
    ) -> Result<(), StorageError> {
        for name in reading.files.list()? {
            if snapshot::file_id_of(&name).is_some() {
                for defect in defects_of_snapshot(&reading.files, &name, Some(identity.cluster_id))?
                {
                    self.add(defect);
                }
            } else if name == crate::disk::directory::DIVERGED {
                let path = reading.files.path(&name);
                self.notes.push(format!(
                    "{}: this data differed from that of the other replicas; prefer any other \
                     directory for a new cluster",
                    path.display()
                ));
            } else if name.ends_with(crate::disk::directory::TEMP_SUFFIX) {
                let path = reading.files.path(&name);
                self.notes.push(format!("{}: unfinished work, or a spare", path.display()));
            }
        }
        Ok(())
    }
}
