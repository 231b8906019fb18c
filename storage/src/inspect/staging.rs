//! Replaces a data directory `DIR` in a crash-safe way.
//!
//! The new directory is built as `DIR.unfinished`. The old one is then renamed to `DIR.old-N`, and
//! finally the new one is renamed to `DIR`. The names that exist show how far an interrupted repair
//! got, so no separate progress record is needed. If `DIR` is missing while the other two exist,
//! the repair stopped between the two renames, and the next attempt reads from `DIR.old-N`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::directory;
use crate::disk::files::{Files, io_error};
use crate::disk::lock_file::LockFile;
use crate::fs::Fs;
use crate::{Identity, StorageError};

/// The identity file, which is removed last.
const IDENTITY: &str = "IDENTITY";

/// The paths involved in the repair of one directory.
pub(super) struct Staging {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    /// Where the new directory is staged.
    pub(super) new_dir: PathBuf,
    /// Where the old directory is kept.
    pub(super) evidence: PathBuf,
    /// Whether a repair was interrupted between its two renames, so that the old directory is
    /// already at `evidence`.
    pub(super) is_moved: bool,
    /// Whether an interrupted repair has left a staging directory.
    has_unfinished: bool,
}

impl Staging {
    pub(super) fn new(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self, StorageError> {
        let name = dir.file_name().unwrap_or(dir.as_os_str()).to_string_lossy().into_owned();
        let parent = parent_of(dir);
        let siblings = fs.list(parent).map_err(|error| io_error("list", parent, error))?;
        let exists = |name: &String| siblings.contains(name);
        let old = |nth: u64| format!("{name}.old-{nth}");
        let nth = |other: &String| other.strip_prefix(&format!("{name}.old-"))?.parse().ok();
        let last = siblings.iter().filter_map(nth).max().unwrap_or(0);
        let new = format!("{name}.unfinished");
        let has_unfinished = exists(&new);
        let is_moved = !exists(&name) && has_unfinished && last > 0;
        let evidence = old(if is_moved { last } else { last + 1 });
        Ok(Self {
            fs,
            dir: dir.into(),
            new_dir: dir.with_file_name(new),
            evidence: dir.with_file_name(evidence),
            is_moved,
            has_unfinished,
        })
    }

    /// Where the old directory is now.
    pub(super) fn old(&self) -> &Path {
        if self.is_moved { &self.evidence } else { &self.dir }
    }

    /// Empties the staging directory that an interrupted repair has left. Fails if that repair was
    /// for another node.
    pub(super) fn clear_unfinished(&self, identity: Identity) -> Result<(), StorageError> {
        if !self.has_unfinished {
            return Ok(());
        }

        let files = Files::new(Arc::clone(&self.fs), &self.new_dir);
        let _lock = LockFile::acquire(&files)?;
        match directory::read_identity(&files)? {
            Some(found) if found.node_id != identity.node_id => {
                let id = found.node_id;
                let what = format!("left by a repair for node {id}, not {}", identity.node_id);
                return Err(files.foreign("", what));
            }
            Some(_) => {}
            None => directory::check_has_no_data(&files)?,
        }

        let names = files.list()?;
        for name in names.iter().filter(|name| *name != IDENTITY && !LockFile::is_name(name)) {
            files.unlink(name)?;
        }

        // Make these removals durable before the identity file is removed. Otherwise a crash could
        // leave data files without an identity file, and such a directory is rejected as corrupt.
        files.sync_dir()?;
        if names.iter().any(|name| name == IDENTITY) {
            files.unlink(IDENTITY)?;
        }
        files.sync_dir()
    }

    /// Renames the old directory to `evidence`, unless an interrupted repair has already done so.
    /// Then moves the new directory into its place.
    ///
    /// The parent directory is synced between the two renames. Otherwise a crash could preserve the
    /// second rename and undo the first, and the old directory would be lost.
    pub(super) fn exchange(&self) -> Result<(), StorageError> {
        if !self.is_moved {
            self.rename(&self.dir, &self.evidence)?;
        }
        self.publish()
    }

    /// Renames the new directory to `DIR`. That path must either not exist, or be an empty
    /// directory.
    pub(super) fn publish(&self) -> Result<(), StorageError> {
        self.rename(&self.new_dir, &self.dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.fs.rename(from, to).map_err(|error| io_error("rename", from, error))?;
        let parent = parent_of(from);
        self.fs.sync_dir(parent).map_err(|error| io_error("sync", parent, error))
    }
}

/// The directory that `path` is in.
pub(super) fn parent_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or_else(|| Path::new("."))
}
