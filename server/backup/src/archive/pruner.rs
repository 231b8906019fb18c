//! Removes archive files that no backup needs, that are duplicates, or that the disk has no space for.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::chain::Chain;
use super::names::{ArchiveFile, folder_of, groups_in, paths_in};
use crate::incomplete::{SUFFIX, bytes_in};

/// The archive keeps a safety margin free on its disk, in addition to the space reserved for the next backup and for
/// the node's data. The margin is the disk's size divided by this number, and at most [`MARGIN_BYTES_MAX`].
const MARGIN_FRACTION: u64 = 20;
const MARGIN_BYTES_MAX: u64 = 1 << 30;

/// A pass stops comparing files for duplicates after this long.
const COMPARING_TIME_MAX: Duration = Duration::from_secs(2);

/// How much disk space the archive has left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Enough,
    /// Space is low: the oldest files must be removed.
    Short,
    /// No space is left: the archive must not grow.
    None,
}

impl Room {
    pub(crate) fn at(archive: &Path, reserve_bytes: u64) -> Self {
        let system = archive.parent().and_then(|backups| rustix::fs::statvfs(backups).ok());
        let Some(system) = system.filter(|it| it.f_blocks > 0) else { return Self::Enough };
        let margin = (system.f_blocks.saturating_mul(system.f_frsize) / MARGIN_FRACTION)
            .min(MARGIN_BYTES_MAX);
        let free_bytes = system.f_bavail.saturating_mul(system.f_frsize);
        if free_bytes.saturating_sub(reserve_bytes) >= 2 * margin {
            return Self::Enough;
        }

        // The reserved space is meant for the next backup. If that backup is already being written, deduct the bytes
        // that it occupies so far, so that they are not counted twice.
        let beside =
            archive.parent().and_then(|backups| paths_in(backups).ok()).unwrap_or_default();
        let taken_bytes = beside
            .iter()
            .filter(|it| it.to_string_lossy().ends_with(SUFFIX))
            .map(|it| bytes_in(it))
            .sum();
        match free_bytes.saturating_sub(reserve_bytes.saturating_sub(taken_bytes)) {
            spare if spare < margin => Self::None,
            spare if spare < 2 * margin => Self::Short,
            _ => Self::Enough,
        }
    }
}

/// What an archive must keep. The times are Unix times.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    /// Entries older than this time are removed, except those within the time range `of_own_backups`.
    pub(crate) oldest: Duration,
    pub(crate) of_own_backups: (Duration, Duration),
    /// Entries since this time are kept even if space is low.
    pub(crate) newest: Duration,
    pub(crate) reserve_bytes: u64,
}

pub(crate) struct Pruner {
    archive: PathBuf,
    node: u64,
    /// This node's files that looked like duplicates but are not: other nodes' files cover the same index range, but a
    /// comparison of the entries failed. They are remembered so that they are not compared again.
    unmatched: BTreeSet<ArchiveFile>,
}

impl Pruner {
    pub(crate) fn new(archive: PathBuf, node: u64) -> Self {
        Self { archive, node, unmatched: BTreeSet::new() }
    }

    /// Runs one pass. Returns whether lack of space forced it to remove files that a backup needs.
    pub(crate) fn prune(&mut self, retention: Retention) -> io::Result<bool> {
        let deadline = Instant::now() + COMPARING_TIME_MAX;
        let mut groups = groups_in(&self.archive)?;
        fastrand::shuffle(&mut groups);

        let (first, last) = retention.of_own_backups;
        let is_old = |file: &ArchiveFile| {
            file.committed_by() < retention.oldest && !(first..=last).contains(&file.committed_by())
        };
        let mut dispensable = Vec::new();
        for group in groups {
            let files = ArchiveFile::list(&[folder_of(&self.archive, group)])?;
            let (old, files): (Vec<_>, Vec<_>) = files.into_iter().partition(is_old);
            old.iter().try_for_each(remove)?;
            self.remove_doubles(&files, deadline)?;
            dispensable.extend(files.into_iter().filter(|it| it.committed_by() < retention.newest));
        }

        dispensable.sort_by_key(ArchiveFile::committed_by);
        let is_short =
            |_: &&ArchiveFile| Room::at(&self.archive, retention.reserve_bytes) != Room::Enough;
        dispensable
            .iter()
            .take_while(is_short)
            .try_fold(false, |_, file| remove(file).map(|()| true))
    }

    /// Removes this node's files whose entries are also in closed files of nodes with lower ids.
    ///
    /// Only the node with the higher id deletes its copy. Otherwise two nodes could each delete their copy because the
    /// other node has one.
    fn remove_doubles(&mut self, files: &[ArchiveFile], deadline: Instant) -> io::Result<()> {
        let lower: Vec<_> =
            files.iter().filter(|it| it.node < self.node && it.last.is_some()).cloned().collect();
        let covered = ranges_of(&lower);

        for file in
            files.iter().filter(|it| it.node == self.node).take_while(|_| Instant::now() < deadline)
        {
            let Some(last) = file.last else { continue };
            let is_covered =
                covered.iter().any(|range| range.contains(&file.first) && range.contains(&last));
            if !is_covered || self.unmatched.contains(file) {
                continue;
            }

            let count = (file.first..=last).count();
            let [own, others] =
                [vec![file.clone()], lower.clone()].map(|files| Chain::within(files, file.first));
            if own.zip(others).take(count).take_while(|(own, other)| own == other).count() == count
            {
                remove(file)?;
            } else if lower.iter().all(|it| it.path().exists()) {
                self.unmatched.insert(file.clone());
            }
        }
        Ok(())
    }
}

/// Removes the oldest closed files of `archive`, even those that backups need, until `bytes` of its disk are free.
/// Returns the last removed file of each group.
pub(super) fn give_way(archive: &Path, bytes: u64) -> io::Result<BTreeMap<u64, ArchiveFile>> {
    let mut closed = Vec::new();
    for group in groups_in(archive)? {
        let files = ArchiveFile::list(&[folder_of(archive, group)])?;
        closed.extend(files.into_iter().filter(|it| it.last.is_some()).map(|it| (group, it)));
    }
    closed.sort_by_key(|(_, file)| file.committed_by());

    let doomed = closed.into_iter().take_while(|_| Room::at(archive, bytes) == Room::None);
    doomed.map(|(group, file)| remove(&file).map(|()| (group, file))).collect()
}

/// The index ranges that the closed `files` cover. `files` must be sorted.
fn ranges_of(files: &[ArchiveFile]) -> Vec<RangeInclusive<u64>> {
    let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
    for (first, last) in files.iter().filter_map(|file| Some((file.first, file.last?))) {
        match ranges.last_mut() {
            Some(range) if first - 1 <= *range.end() => {
                *range = *range.start()..=last.max(*range.end());
            }
            _ => ranges.push(first..=last),
        }
    }
    ranges
}

/// Removes `file`. It is not an error if another node has already removed it.
fn remove(file: &ArchiveFile) -> io::Result<()> {
    match fs::remove_file(file.path()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
