//! The real file system. It uses the standard library, plus `direct_io` for logs and `mmap` for
//! memory mappings.
//!
//! On macOS, a plain `fsync` leaves data in the drive's cache. The standard library implements both
//! `sync_data` and `sync_all` with `F_FULLFSYNC` there, so no special handling is needed.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

use super::direct_io::{DirectFile, DirectReader};
use super::release::{HoldsFile, ReleasedInBackground};
use super::{Fs, FsFile, LockGuard, OpenMode, mmap, space, writeback};
use crate::SnapshotBytes;

/// Only the owner may read what a peer stores.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The operating system's file system.
#[derive(Clone, Copy)]
pub(crate) struct RealFs;

impl Fs for RealFs {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        create_durably(dir, DIR_MODE)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn FsFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write | OpenMode::WriteLog => _ = options.write(true),
            OpenMode::Create | OpenMode::CreateLog => {
                _ = options.write(true).create(true).truncate(true);
            }
        }

        let file = options.open(path)?;
        let is_log = matches!(mode, OpenMode::WriteLog | OpenMode::CreateLog);
        let direct = if is_log { DirectFile::open(path) } else { None };
        Ok(Arc::new(RealFile {
            direct,
            direct_reader: None,
            file: released_in_background(file, path),
        }))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn FsFile>> {
        let file = released_in_background(File::open(path)?, path);
        Ok(Arc::new(RealFile { direct: None, direct_reader: DirectReader::open(path), file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in fs::read_dir(dir)? {
            names.push(item?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn file_id(&self, path: &Path) -> io::Result<(u64, u64)> {
        fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        space::free_bytes(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        // Do not truncate the file. Another process may hold the lock, and the text in the file
        // describes that process.
        let mut options = OpenOptions::new();
        options.mode(FILE_MODE);
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        locked(file, File::try_lock)
    }

    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        match File::open(path) {
            Ok(file) => locked(file, File::try_lock_shared).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Creates `dir` with permissions `mode`, and syncs its parent so that the new entry is durable.
/// Missing parents are created with the default permissions, because they may hold other files too.
fn create_durably(dir: &Path, mode: u32) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }

    // An empty parent means the working directory.
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or_else(|| Path::new("."));
    if parent != dir {
        create_durably(parent, 0o777)?;
    }

    match DirBuilder::new().mode(mode).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => RealFs.sync_dir(parent),
    }
}

fn locked(
    file: File,
    try_lock: impl FnOnce(&File) -> Result<(), TryLockError>,
) -> io::Result<Box<dyn LockGuard>> {
    match try_lock(&file) {
        Ok(()) => Ok(Box::new(RealLock(file))),
        Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

struct RealFile {
    /// A second handle to the file, for direct writes.
    direct: Option<DirectFile>,
    /// A second handle to the file, for direct reads.
    direct_reader: Option<DirectReader>,
    /// Declared last, so that it is closed after the other handles.
    file: ReleasedInBackground<File>,
}

fn released_in_background(file: File, path: &Path) -> ReleasedInBackground<File> {
    ReleasedInBackground::new(file, path.parent().unwrap_or(path).into())
}

impl HoldsFile for File {
    fn freed_bytes(&self) -> u64 {
        let deleted = self.metadata().ok().filter(|metadata| metadata.nlink() == 0);
        deleted.map_or(0, |metadata| metadata.len())
    }
}

impl FsFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.direct_reader {
            Some(direct) if direct.read(buffer, offset)? => Ok(()),
            _ => self.file.read_exact_at(buffer, offset),
        }
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match &self.direct {
            Some(direct) if direct.write(bytes, offset)? => Ok(()),
            _ => self.file.write_all_at(bytes, offset),
        }
    }

    /// On macOS, `rustix` implements this with `F_PREALLOCATE` and `ftruncate`.
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    fn allocate(&self, len: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(&*self.file, rustix::fs::FallocateFlags::empty(), 0, len)?)
    }

    fn start_writeback(&self, range: Range<u64>) {
        writeback::start(&self.file, range);
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_read_only(&self) -> io::Result<()> {
        let mut permissions = self.file.metadata()?.permissions();
        permissions.set_readonly(true);
        self.file.set_permissions(permissions)
    }

    fn map(&self, offset: u64, len: usize) -> io::Result<Arc<dyn SnapshotBytes>> {
        mmap::map(&self.file, offset, len)
    }
}

/// A held lock. The operating system releases it when the file is closed, however the process ends.
struct RealLock(File);

impl LockGuard for RealLock {
    fn describe(&self, text: &str) -> io::Result<()> {
        self.0.set_len(0)?;
        self.0.write_all_at(text.as_bytes(), 0)
    }
}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Unlock explicitly. A child process that is being started shares the open file until it
        // calls `exec`, and would keep the lock that long (flock(2)).
        drop(self.0.unlock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where locks are emulated by byte-range locks, as on NFS, an exclusive lock needs a file that
    /// is open for writing.
    #[test]
    fn readers_share_the_lock_and_an_owner_has_it_alone() {
        let dir = tempfile::tempdir().unwrap();
        let fs = RealFs;
        let path = dir.path().join("LOCK");
        assert!(fs.lock_to_read(&path).unwrap().is_none(), "there is no lock file");
        let is_in_use = |error: io::Error| error.kind() == io::ErrorKind::WouldBlock;
        let owner = fs.lock(&path).unwrap();
        assert!(fs.lock_to_read(&path).is_err_and(is_in_use));
        drop(owner);
        let readers = [fs.lock_to_read(&path).unwrap(), fs.lock_to_read(&path).unwrap()];
        assert!(fs.lock(&path).is_err_and(is_in_use));
        drop(readers);
        assert!(fs.lock(&path).is_ok());
    }
}
