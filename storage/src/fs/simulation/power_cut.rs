//! The real file system with a simulated power cut, which undoes unsynced writes. Without it, a
//! test that crashes a peer would find all that peer's writes in the page cache.
//!
//! Every write, and every creation, rename or removal of a file, records how to undo it. A sync
//! deletes the undo records of the changes that it makes durable. [`PowerCut::forget`] undoes the
//! remaining changes, newest first.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::mem;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::SnapshotBytes;
use crate::fs::{Fs, FsFile, LockGuard, OpenMode, RealFs};

/// The suffix under which a removed file is kept until its removal is durable.
const REMOVED: &str = ".removed";

/// Undoes writes that were not synced.
#[derive(Clone)]
pub struct PowerCut(Arc<Mutex<UndoLog>>);

/// The real file system, with an undo log.
pub(crate) struct ForgetfulFs(Arc<Mutex<UndoLog>>);

#[derive(Default)]
struct UndoLog {
    /// Whether the power is cut, so that every operation fails.
    is_cut: bool,
    files: HashMap<PathBuf, Arc<TrackedFile>>,
    /// Changes of names that are not durable, oldest first.
    names: Vec<NameChange>,
    removed: u64,
}

enum NameChange {
    Made(PathBuf),
    Renamed { from: PathBuf, to: PathBuf, replaced: Option<PathBuf> },
    Removed { path: PathBuf, kept: PathBuf },
}

/// An open file, and the bytes that its unsynced writes have overwritten, oldest first.
struct TrackedFile {
    file: Arc<dyn FsFile>,
    /// A second handle for undoing writes; `None` if the file is read-only.
    undo: Option<File>,
    overwritten: Mutex<Vec<Overwritten>>,
}

struct Overwritten {
    offset: u64,
    bytes: Vec<u8>,
    /// The file's length before the write.
    len: u64,
}

impl TrackedFile {
    fn open(path: &Path, mode: OpenMode) -> io::Result<Arc<Self>> {
        // No direct I/O: each write first reads the old bytes, which should come from the page
        // cache.
        let mode = match mode {
            OpenMode::WriteLog => OpenMode::Write,
            OpenMode::CreateLog => OpenMode::Create,
            other => other,
        };
        let file = RealFs.open(path, mode)?;
        let is_written = mode != OpenMode::Read;
        let undo = is_written.then(|| OpenOptions::new().write(true).open(path)).transpose()?;
        Ok(Arc::new(Self { file, undo, overwritten: Mutex::default() }))
    }

    fn forget(&self) -> io::Result<()> {
        let Some(undo) = &self.undo else { return Ok(()) };
        for Overwritten { offset, bytes, len } in
            mem::take(&mut *self.overwritten.lock()).iter().rev()
        {
            undo.write_all_at(bytes, *offset)?;
            undo.set_len(*len)?;
        }
        Ok(())
    }
}

impl PowerCut {
    /// A file system, and the handle that cuts its power.
    pub(crate) fn new() -> (Self, ForgetfulFs) {
        let undo_log = Arc::<Mutex<UndoLog>>::default();
        (Self(Arc::clone(&undo_log)), ForgetfulFs(undo_log))
    }

    /// From here on every operation fails, and changes nothing.
    pub fn cut(&self) {
        self.0.lock().is_cut = true;
    }

    /// Undoes everything that was not synced before the [`cut`](Self::cut). The peer that wrote it
    /// must have stopped.
    pub fn forget(&self) -> io::Result<()> {
        let mut undo_log = self.0.lock();
        undo_log.is_cut = true;
        for change in mem::take(&mut undo_log.names).into_iter().rev() {
            change.undo()?;
        }
        mem::take(&mut undo_log.files).into_values().try_for_each(|tracked| tracked.forget())
    }
}

impl NameChange {
    fn undo(self) -> io::Result<()> {
        match self {
            Self::Made(path) => fs::remove_file(path),
            Self::Removed { path, kept } => fs::rename(kept, path),
            Self::Renamed { from, to, replaced } => {
                fs::rename(&to, from)?;
                replaced.map_or(Ok(()), |kept| fs::rename(kept, to))
            }
        }
    }

    /// Removes the file that was kept to undo this change, now that the change is durable.
    fn settle(self) -> io::Result<()> {
        match self {
            Self::Removed { kept, .. } | Self::Renamed { replaced: Some(kept), .. } => {
                fs::remove_file(kept)
            }
            Self::Made(_) | Self::Renamed { replaced: None, .. } => Ok(()),
        }
    }

    fn is_in(&self, dir: &Path) -> bool {
        let (Self::Made(path) | Self::Renamed { to: path, .. } | Self::Removed { path, .. }) = self;
        path.parent() == Some(dir)
    }
}

impl UndoLog {
    fn check(&self) -> io::Result<()> {
        if self.is_cut { Err(io::Error::other("the power is cut")) } else { Ok(()) }
    }

    /// Links the file at `path`, if there is one, under a backup name, and returns that name.
    fn keep(&mut self, path: &Path) -> io::Result<Option<PathBuf>> {
        if !path.exists() {
            return Ok(None);
        }
        self.removed += 1;
        let mut kept = path.as_os_str().to_owned();
        kept.push(format!("{REMOVED}{}", self.removed));
        let kept = PathBuf::from(kept);
        fs::hard_link(path, &kept)?;
        Ok(Some(kept))
    }
}

impl Fs for ForgetfulFs {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.lock().check()?;
        RealFs.create_dir(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn FsFile>> {
        let mut undo_log = self.0.lock();
        undo_log.check()?;
        if mode.creates() {
            // Replace the file instead of truncating it, which is easier to undo.
            if let Some(kept) = undo_log.keep(path)? {
                fs::remove_file(path)?;
                undo_log.names.push(NameChange::Removed { path: path.to_owned(), kept });
            }
            let opened = TrackedFile::open(path, mode)?;
            undo_log.names.push(NameChange::Made(path.to_owned()));
            undo_log.files.insert(path.to_owned(), Arc::clone(&opened));
            return Ok(Arc::new(ForgetfulFile { undo_log: Arc::clone(&self.0), tracked: opened }));
        }

        let known = undo_log.files.get(path).cloned();
        let opened = match known.filter(|_| mode.rewrites()) {
            Some(known) => known,
            None => TrackedFile::open(path, mode)?,
        };
        if mode.rewrites() {
            undo_log.files.insert(path.to_owned(), Arc::clone(&opened));
        }
        Ok(Arc::new(ForgetfulFile { undo_log: Arc::clone(&self.0), tracked: opened }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut undo_log = self.0.lock();
        undo_log.check()?;
        let replaced = undo_log.keep(to)?;
        RealFs.rename(from, to)?;
        if let Some(tracked) = undo_log.files.remove(from) {
            undo_log.files.insert(to.to_owned(), tracked);
        }

        undo_log.names.push(NameChange::Renamed {
            from: from.to_owned(),
            to: to.to_owned(),
            replaced,
        });
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let mut undo_log = self.0.lock();
        undo_log.check()?;
        let kept = undo_log.keep(path)?.ok_or(io::ErrorKind::NotFound)?;
        RealFs.unlink(path)?;
        undo_log.names.push(NameChange::Removed { path: path.to_owned(), kept });
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.lock().check()?;
        let names = RealFs.list(dir)?;
        Ok(names.into_iter().filter(|name| !name.contains(REMOVED)).collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut undo_log = self.0.lock();
        undo_log.check()?;
        RealFs.sync_dir(dir)?;
        let (settled, left) =
            mem::take(&mut undo_log.names).into_iter().partition(|change| change.is_in(dir));
        undo_log.names = left;
        let settled: Vec<NameChange> = settled;
        for change in &settled {
            // A file that is durably removed has no writes to undo, and must not stay open.
            if let NameChange::Removed { path, .. } = change
                && !path.exists()
            {
                undo_log.files.remove(path);
            }
        }
        settled.into_iter().try_for_each(NameChange::settle)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.0.lock().check()?;
        RealFs.lock(path)
    }

    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        self.0.lock().check()?;
        RealFs.lock_to_read(path)
    }
}

struct ForgetfulFile {
    undo_log: Arc<Mutex<UndoLog>>,
    tracked: Arc<TrackedFile>,
}

impl ForgetfulFile {
    fn check(&self) -> io::Result<()> {
        self.undo_log.lock().check()
    }
}

impl FsFile for ForgetfulFile {
    fn len(&self) -> io::Result<u64> {
        self.check()?;
        self.tracked.file.len()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.check()?;
        self.tracked.file.read_exact_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.check()?;
        let file = &self.tracked.file;
        let len = file.len()?;
        let held = len.saturating_sub(offset).min(bytes.len() as u64);
        let mut before = vec![0; usize::try_from(held).expect("no longer than what is written")];
        file.read_exact_at(&mut before, offset)?;
        self.tracked.overwritten.lock().push(Overwritten { offset, bytes: before, len });
        file.write_all_at(bytes, offset)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.check()?;
        let file = &self.tracked.file;
        let undo = Overwritten { offset: 0, bytes: Vec::new(), len: file.len()? };
        self.tracked.overwritten.lock().push(undo);
        file.allocate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.check()?;
        let before = self.tracked.overwritten.lock().len();
        self.tracked.file.sync_data()?;
        // If the power was cut during the sync, the sync does not count.
        let undo_log = self.undo_log.lock();
        undo_log.check()?;
        self.tracked.overwritten.lock().drain(..before);
        Ok(())
    }

    fn set_read_only(&self) -> io::Result<()> {
        self.check()?;
        self.tracked.file.set_read_only()
    }

    fn map(&self, offset: u64, len: usize) -> io::Result<Arc<dyn SnapshotBytes>> {
        self.check()?;
        self.tracked.file.map(offset, len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> String {
        fs::read_to_string(path).unwrap()
    }

    #[test]
    fn an_allocation_that_was_not_synced_is_undone() {
        let dir = tempfile::tempdir().unwrap();
        let (power, disk) = PowerCut::new();
        let path = dir.path().join("f");
        let file = disk.open(&path, OpenMode::Create).unwrap();
        disk.sync_dir(dir.path()).unwrap();
        match file.allocate(8192) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return,
            result => result.unwrap(),
        }
        assert_eq!(file.len().unwrap(), 8192);

        power.forget().unwrap();
        assert_eq!(read(&path), "");
    }

    #[test]
    fn writes_stay_if_they_were_synced_and_are_undone_if_not() {
        let dir = tempfile::tempdir().unwrap();
        let (power, disk) = PowerCut::new();
        let path = dir.path().join("f");
        let file = disk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(b"abcdef", 0).unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(dir.path()).unwrap();
        file.write_all_at(b"XY", 1).unwrap();
        file.write_all_at(b"Z+longer", 2).unwrap();
        assert_eq!(read(&path), "aXZ+longer");
        power.cut();
        assert!(file.write_all_at(b"!", 0).is_err() && file.sync_data().is_err());
        power.forget().unwrap();
        assert_eq!(read(&path), "abcdef");
    }

    #[test]
    fn a_write_through_another_handle_or_name_is_also_undone() {
        let dir = tempfile::tempdir().unwrap();
        let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
        fs::write(&a, "old").unwrap();
        let (power, disk) = PowerCut::new();
        let file = disk.open(&a, OpenMode::Write).unwrap();
        disk.rename(&a, &b).unwrap();
        disk.sync_dir(dir.path()).unwrap();
        file.write_all_at(b"1", 0).unwrap();
        disk.open(&b, OpenMode::Write).unwrap().write_all_at(b"2", 1).unwrap();
        power.forget().unwrap();
        assert_eq!(read(&b), "old");
    }

    #[test]
    fn name_changes_are_undone_unless_the_directory_was_synced() {
        let dir = tempfile::tempdir().unwrap();
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| dir.path().join(name));
        for path in [&a, &b, &c] {
            fs::write(path, path.file_name().unwrap().as_encoded_bytes()).unwrap();
        }

        let (power, disk) = PowerCut::new();
        disk.unlink(&a).unwrap();
        disk.sync_dir(dir.path()).unwrap();
        disk.open(&d, OpenMode::Create).unwrap().write_all_at(b"d", 0).unwrap();
        disk.rename(&d, &b).unwrap();
        disk.unlink(&c).unwrap();
        assert_eq!(disk.list(dir.path()).unwrap(), ["b"]);
        power.forget().unwrap();
        let left = RealFs.list(dir.path()).unwrap();
        assert_eq!(left, ["b", "c"]);
        assert_eq!((read(&b), read(&c)), ("b".to_owned(), "c".to_owned()));
    }

    #[test]
    fn a_file_that_was_emptied_has_its_content_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "before").unwrap();
        let (power, disk) = PowerCut::new();
        disk.open(&path, OpenMode::Create).unwrap().write_all_at(b"after", 0).unwrap();
        power.forget().unwrap();
        assert_eq!(read(&path), "before");
    }
}
