//! The state directory, from which an interrupted import resumes. It holds the copies of a running source, and a
//! checkpoint (the *bookmark*).
//!
//! The bookmark may lag behind the real progress, because importing a key twice is harmless.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, bail};
use oarlock_sync::display::Utc;
use serde::{Deserialize, Serialize};

const BOOKMARK: &str = "bookmark.json";
const NEW_BOOKMARK: &str = "bookmark.new";

/// An import that has begun to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bookmark {
    /// The file's full path, or the URL without its credentials.
    pub(super) source: String,
    pub(super) cluster_id: u64,
    /// When the import began, for the user.
    pub(super) began: String,
    /// The checksum of each file.
    pub(super) checksums: Vec<u64>,
    /// The number of keys, counted from the beginning of the RDB files, that have been imported. A resumed import skips
    /// them.
    pub(super) keys_done: u64,
    /// Present if the import follows its source.
    #[serde(default)]
    pub(super) following: Option<Following>,
    /// The data outside of keys that a following import has skipped. A resumed run does not read the snapshot again,
    /// so it reports these instead.
    #[serde(default)]
    pub(super) left_out: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Following {
    /// `None` until a copy is complete.
    pub(super) position: Option<Position>,
    /// When the source was last known to be in use.
    pub(super) active_at: SystemTime,
    /// The reading of the nodes' write counters by which a resumed import detects writes of other clients. `None` until
    /// the comparison of keys has begun, or if the nodes do not report their counters.
    #[serde(default)]
    pub(super) baseline: Option<Baseline>,
}

/// A reading of the nodes' write counters, taken while the import had no write in flight. Comparing it with a later
/// reading shows whether another client may have written to the cluster in between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// `None` for a member that has not answered.
    pub(super) run_ids: BTreeMap<u64, Option<u64>>,
    /// The sum of the nodes' counters minus the number of writes that the import has sent, modulo 2⁶⁴.
    pub(super) surplus: u64,
}

/// A position in the source's replication stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) replication_id: String,
    /// The replication offset: the number of bytes of the stream before this position.
    pub(super) offset: u64,
    /// The database that is selected there.
    pub(super) db: u64,
}

impl Bookmark {
    pub(super) fn new(source: String, cluster_id: u64, checksums: Vec<u64>) -> Self {
        let began = Utc(SystemTime::now()).to_string();
        Self {
            source,
            cluster_id,
            began,
            checksums,
            keys_done: 0,
            following: None,
            left_out: Vec::new(),
        }
    }
}

/// The state directory, locked against other imports. If it has no bookmark, dropping this value deletes it.
pub(super) struct StateDir {
    pub(super) path: PathBuf,
    _lock: File,
}

impl StateDir {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        // Only the owner may read the copies.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let lock = made.and_then(|()| File::open(path));
        let lock =
            lock.with_context(|| format!("cannot create {name}; name another --state-dir"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another import is running and uses {name}"),
            // A file system without locks is no reason to refuse.
            _ => Ok(Self { path: path.to_owned(), _lock: lock }),
        }
    }

    /// Where the copy of the source's `nth` master is.
    pub(super) fn copy_path(&self, nth: usize) -> PathBuf {
        self.path.join(format!("oarlock-copy-{}.rdb", nth + 1))
    }

    pub(super) fn bookmark(&self) -> anyhow::Result<Option<Bookmark>> {
        let path = self.path.join(BOOKMARK);
        let read = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        read.with_context(|| format!("cannot read {}; remove it to start over", path.display()))
    }

    pub(super) fn save(&self, bookmark: &Bookmark) -> anyhow::Result<()> {
        let new = self.path.join(NEW_BOOKMARK);
        let save = || -> io::Result<()> {
            let mut file = File::create(&new)?;
            file.write_all(&serde_json::to_vec(bookmark)?)?;
            file.sync_all()?;
            fs::rename(&new, self.path.join(BOOKMARK))
        };
        save().with_context(|| format!("cannot write {}", new.display()))
    }

    /// Finishes the import, so that the next one starts from scratch.
    pub(super) fn finish(self) -> io::Result<()> {
        fs::remove_file(self.path.join(BOOKMARK))
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        if self.path.join(BOOKMARK).exists() {
            return;
        }
        // The directory may have existed before. If it contains files of the user, they and the directory are kept.
        let mut nth = 0;
        while fs::remove_file(self.copy_path(nth)).is_ok() {
            nth += 1;
        }
        _ = fs::remove_file(self.path.join(NEW_BOOKMARK));
        _ = fs::remove_file(self.path.join(super::tally::FILE_NAME));
        _ = fs::remove_dir(&self.path);
    }
}
