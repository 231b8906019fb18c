//! Scrubbing: reads the files of a running peer and verifies their checksums, so that corruption is
//! found before a restart depends on those files.
//!
//! Reads bypass the page cache where the file system supports that, because the cache may hold a
//! correct copy of data that is corrupt on disk.
//!
//! The log writer keeps running during a scrub. It publishes which files are needed and how much of
//! the active segment is durable ([`NeededFiles`]), and the scrub verifies no batch beyond that
//! point. A file may still be removed while it is being read. A file is therefore reported only if
//! its verification fails twice, and it is still needed afterward.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::files::Files;
use super::reading::scan::Scan;
use super::reading::segment_reader::SegmentReader;
use super::reading::window::Window;
use super::{directory, segment, snapshot};
use crate::snapshot::SnapshotFileId;
use crate::{Identity, Scrubber, StorageError};

/// The files that a restart depends on: those that recovery reads, and those that it would read if
/// the current snapshot were corrupt.
#[derive(Clone, Debug, Default)]
pub(crate) struct NeededFiles {
    /// The numbers of the sealed segments. The active segment has the next number.
    pub(crate) sealed: Range<u64>,
    /// Where the durable batches of the active segment end.
    pub(crate) active_end: u64,
    /// The files of the snapshots.
    pub(crate) snapshots: BTreeSet<SnapshotFileId>,
}

/// A file that a scrub verifies. `VOTE` is not included, because recovery rewrites it from the log.
#[derive(Clone, Copy, PartialEq)]
enum Needed {
    Identity,
    Segment(u64),
    Snapshot(SnapshotFileId),
}

impl NeededFiles {
    fn all(&self) -> impl Iterator<Item = Needed> {
        let segments = (self.sealed.start..=self.sealed.end).map(Needed::Segment);
        self.snapshots
            .iter()
            .copied()
            .map(Needed::Snapshot)
            .chain(segments)
            .chain([Needed::Identity])
    }
}

/// The scrubber of one directory.
pub(super) struct DiskScrubber {
    /// Its reads bypass the page cache.
    pub(super) files: Files,
    pub(super) identity: Identity,
    pub(super) needed: Arc<Mutex<NeededFiles>>,
    pub(super) was_diverged: bool,
}

impl Scrubber for DiskScrubber {
    fn was_diverged(&self) -> bool {
        self.was_diverged
    }

    fn set_diverged(&self, is_diverged: bool) -> Result<(), StorageError> {
        directory::set_diverged(&self.files, is_diverged)
    }

    fn scrub(
        &self,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Vec<String>, StorageError> {
        let needed = self.needed.lock().clone();
        let mut damage = Vec::new();
        for file in needed.all() {
            if !should_continue(0) {
                break;
            }
            let verified =
                self.verify(file, should_continue).or_else(|_| self.verify(file, should_continue));
            if let Err(error) = verified
                && self.needed.lock().all().any(|it| it == file)
            {
                damage.push(describe_damage(error)?);
            }
        }
        Ok(damage)
    }
}

impl DiskScrubber {
    fn verify(
        &self,
        file: Needed,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), StorageError> {
        match file {
            Needed::Identity => directory::read_identity(&self.files).map(drop),
            Needed::Segment(number) => self.verify_segment(number, should_continue),
            Needed::Snapshot(id) => {
                snapshot::scrub(&self.files, id, self.identity.cluster_id, should_continue)
            }
        }
    }

    /// Verifies the batches of segment `number`. A closed segment is checked up to its closing
    /// record (seal). The active segment is checked up to the end of its durable batches.
    fn verify_segment(
        &self,
        number: u64,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), StorageError> {
        let active_end = {
            let needed = self.needed.lock();
            (needed.sealed.end == number).then_some(needed.active_end)
        };
        let reader = SegmentReader { files: &self.files, identity: self.identity, map: false };
        let (file, head) = reader.open_head(number)?;

        let end = active_end.unwrap_or(head.file_bytes) as usize;
        let mut window = Window::new(&file, end, false, Vec::new())?;
        let mut scan = Scan::new(&head);
        loop {
            let at = scan.at();
            let rest = window.rest(at);
            if scan.batch(rest).is_some() {
                if !should_continue((scan.at() - at) as u64) {
                    return Ok(());
                }
            } else if scan.needs_more(rest) && !window.is_complete() {
                window.read_more(at)?;
            } else if active_end.map_or_else(|| scan.is_seal(rest), |_| at >= end) {
                return Ok(());
            } else {
                let what = format!("the checksum of batch {} does not match", scan.number());
                return Err(self.files.damaged(&segment::name(number), at as u64, what));
            }
        }
    }
}

/// Converts `error` into a description of a corrupt file. If the error does not indicate
/// corruption, it is returned as `Err`.
fn describe_damage(error: StorageError) -> Result<String, StorageError> {
    match error {
        StorageError::Damaged { path, offset, what, .. } => {
            Ok(format!("{} is damaged at offset {offset}: {what}", path.display()))
        }
        StorageError::Foreign { path, what } => {
            Ok(format!("{} was replaced: {what}", path.display()))
        }
        StorageError::Io { path, source, .. } if !is_shortage(&source) => {
            Ok(format!("{} cannot be read: {source}", path.display()))
        }
        other => Err(other),
    }
}

/// Whether `error` means that the process ran out of memory or file descriptors. Such an error says
/// nothing about the state of the file.
fn is_shortage(error: &io::Error) -> bool {
    error.kind() == ErrorKind::OutOfMemory
        || matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}
