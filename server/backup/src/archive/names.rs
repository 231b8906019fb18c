//! The file names in an archive: `.archive-CLUSTER/group-N/FIRST-LAST-TIME-NODE.log`.
//!
//! The folder is hidden, because scripts treat every visible name in the backup directory as a backup.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const PREFIX: &str = ".archive-";

/// Replaces the last index in the name while the file is being written, or if its writer has crashed.
const OPEN: &str = "open";

/// No entry is appended to a file that is older than this.
pub(super) const FILE_AGE_MAX: Duration = Duration::from_secs(600);

/// The archive of a cluster in the directory for `backups`.
pub(crate) fn archive_of(backups: &Path, cluster_id: u64) -> PathBuf {
    backups.join(format!("{PREFIX}{cluster_id}"))
}

/// The cluster whose archive is at `path`, if it is one.
pub(crate) fn cluster_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}

pub(crate) fn folder_of(archive: &Path, group: u64) -> PathBuf {
    archive.join(format!("group-{group}"))
}

/// The groups that have a folder in `archive`.
pub(crate) fn groups_in(archive: &Path) -> io::Result<Vec<u64>> {
    let group_of =
        |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix("group-")?.parse().ok();
    Ok(paths_in(archive)?.iter().filter_map(group_of).collect())
}

/// What is in `dir`; nothing if it does not exist.
pub(crate) fn paths_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot list {}: {error}", dir.display()))
        }),
    }
}

/// The time since 1970, by this machine's clock.
pub(crate) fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// One file, with consecutive entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ArchiveFile {
    pub(crate) first: u64,
    /// `None` unless the file is *closed*: it is synced, and gets no more entries.
    pub(crate) last: Option<u64>,
    /// The Unix time at which the file was closed, or at which it was created if it is still open.
    pub(super) time: Duration,
    pub(super) node: u64,
    pub(super) folder: PathBuf,
}

impl ArchiveFile {
    /// The files in the `folders` of one group, by their first index.
    pub(crate) fn list(folders: &[PathBuf]) -> io::Result<Vec<Self>> {
        let mut files = Vec::new();
        for folder in folders {
            files.extend(paths_in(folder)?.iter().filter_map(|path| Self::at(path)));
        }
        files.sort();
        Ok(files)
    }

    fn at(path: &Path) -> Option<Self> {
        let fields: Vec<_> = path.file_name()?.to_str()?.strip_suffix(".log")?.split('-').collect();
        let [first, last, time, node] = fields[..] else { return None };
        Some(Self {
            first: first.parse().ok().filter(|first| *first > 0)?,
            last: (last != OPEN).then(|| last.parse()).transpose().ok()?,
            time: Duration::from_micros(time.parse().ok()?),
            node: node.parse().ok()?,
            folder: path.parent()?.to_owned(),
        })
    }

    pub(super) fn path(&self) -> PathBuf {
        let Self { first, last, time, node, folder } = self;
        let last = last.map_or(OPEN.to_owned(), |last| format!("{last:020}"));
        folder.join(format!("{first:020}-{last}-{}-{node}.log", time.as_micros()))
    }

    /// A Unix time by which all entries of the file were committed.
    pub(super) fn committed_by(&self) -> Duration {
        if self.last.is_some() { self.time } else { self.time + FILE_AGE_MAX }
    }
}
