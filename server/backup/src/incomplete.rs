//! The staging directory `NAME.incomplete`, in which a backup or an export is built before it gets its final name.
//!
//! The process that builds the backup or export holds a lock on a file in the staging directory. If the lock is not
//! held, that process was killed, and the next backup or export of the same name reuses the directory.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

use super::error::Error;
use super::message::Pin;

pub(super) const SUFFIX: &str = ".incomplete";

/// The name of the lock file. The file also lists the states that nodes have pinned for this backup, so that they can
/// be released after a crash. Each record has two numbers: the pin's number, and the id of the node that holds the pin.
/// The id is 0 for the node that the backup calls directly.
const LOCK: &str = "oarlock-backup.lock";

/// Dropping this value removes the directory.
pub struct Incomplete {
    path: PathBuf,
    destination: PathBuf,
    lock: File,
}

impl Incomplete {
    /// Creates or empties the staging directory for `destination`. `destination` itself must not exist.
    pub fn begin(destination: &Path) -> Result<Self, Error> {
        let shown = destination.display();
        if destination.exists() {
            return Err(Error::Failed(format!("{shown} is there already; choose a new name")));
        }
        Self::begin_over(destination)
    }

    /// Like [`begin`](Self::begin), for a `destination` that may be an empty directory.
    pub fn begin_over(destination: &Path) -> Result<Self, Error> {
        let shown = destination.display();
        let name =
            destination.file_name().ok_or_else(|| Error::Failed(format!("{shown} has no name")))?;
        let path = destination.with_file_name(format!("{}{SUFFIX}", name.display()));

        // Only the owner may read what is built here: the data may be protected by a password.
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let is_ours = path.join(LOCK).exists() || fs::read_dir(&path)?.next().is_none();
                if !is_ours {
                    return Err(Error::Failed(format!(
                        "{} is in the way; if no backup is under way, remove it",
                        path.display()
                    )));
                }
            }
            made => {
                made.map_err(|reason| {
                    Error::io(format!("cannot make {}", path.display()), reason)
                })?;
            }
        }

        let Some(lock) = lock(&path)
            .map_err(|reason| Error::io(format!("cannot write in {}", path.display()), reason))?
        else {
            return Err(Error::Failed(format!(
                "{} is in use by a backup, export, restore or standby with the same destination",
                path.display()
            )));
        };
        for entry in fs::read_dir(&path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != LOCK {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { path, destination: destination.to_owned(), lock })
    }

    /// The path for something that is built here.
    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The states that a killed backup process has left pinned on nodes.
    pub fn pinned(&self) -> impl Iterator<Item = Pin> {
        let word_at = |position: u64| {
            let mut bytes = [0; size_of::<u64>()];
            let offset = position * bytes.len() as u64;
            self.lock.read_exact_at(&mut bytes, offset).ok().map(|()| u64::from_le_bytes(bytes))
        };
        (0..).step_by(2).map_while(move |position| {
            let donor = word_at(position + 1).filter(|&donor| donor != 0);
            Some(Pin { number: word_at(position)?, donor })
        })
    }

    fn note_pinned(&self, pins: &[Pin]) -> io::Result<()> {
        let words = pins.iter().flat_map(|pin| [pin.number, pin.donor.unwrap_or(0)]);
        let bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        self.lock.write_all_at(&bytes, 0)?;
        self.lock.set_len(bytes.len() as u64)
    }

    /// Renames `built`, which is durable, to the destination.
    pub fn put_in_place(self, built: &Path) -> Result<(), Error> {
        rename_durably(built, &self.destination)
    }

    /// Removes the directory while another thread may still add files to it.
    pub fn remove_in_use(&self) {
        const ATTEMPTS_MAX: usize = 10;

        for _ in 0..ATTEMPTS_MAX {
            self.empty();
            if fs::remove_dir_all(&self.path).is_ok() {
                break;
            }
        }
    }

    /// Removes everything except the lock file. If this process is killed, the next backup recognises the leftovers by
    /// that file.
    fn empty(&self) {
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            if entry.file_name() != LOCK {
                _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path()));
            }
        }
    }
}

impl Drop for Incomplete {
    fn drop(&mut self) {
        self.empty();
        // On NFS an open file keeps its directory from being removed.
        if let Ok(other) = File::open(&self.path) {
            self.lock = other;
        }
        _ = fs::remove_dir_all(&self.path);
    }
}

/// Records `pins` in the staging directory, if there is one, so that they can be released if this process is killed.
pub(super) fn note_pinned(incomplete: Option<&Incomplete>, pins: &[Pin]) -> Result<(), Error> {
    Ok(incomplete.map_or(Ok(()), |incomplete| incomplete.note_pinned(pins))?)
}

/// Takes the lock of the directory `dir`; `None` if another process has it.
fn lock(dir: &Path) -> io::Result<Option<File>> {
    let file =
        File::options().read(true).write(true).create(true).truncate(false).open(dir.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes the incomplete directory `dir`, unless it is in use.
pub(super) fn remove_if_abandoned(dir: &Path) -> io::Result<()> {
    if lock(dir)?.is_some() { fs::remove_dir_all(dir) } else { Ok(()) }
}

pub(super) fn rename_durably(from: &Path, to: &Path) -> Result<(), Error> {
    let renamed = fs::rename(from, to).and_then(|()| {
        let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    });
    renamed.map_err(|reason| {
        Error::io(format!("cannot rename {} to {}", from.display(), to.display()), reason)
    })
}

/// The length of all files in `dir` and below it.
pub(super) fn bytes_in(dir: &Path) -> u64 {
    oarlock_storage::inspect::bytes_in(dir).unwrap_or(0)
}
