//! The files of one directory. This wraps [`crate::fs`] to take names instead of paths, and to
//! return errors that name the operation and the file.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::fs::{Fs, FsFile, OpenMode};
use crate::{SnapshotBytes, StorageError};

/// The advice to the operator in an error about corruption.
pub(crate) const CORRUPTION_ADVICE: &str = "let a new node, with a number of its own and an empty directory, take \
                               its place, or, if no majority is left, begin a new cluster with what can be read here (oarlock log \
                               new-cluster); restore a copy only if the node has not run since it was made";

/// Names the operation and the file of a failed call.
pub(crate) fn io_error(operation: &'static str, path: &Path, source: io::Error) -> StorageError {
    StorageError::Io { operation, path: path.into(), source }
}

/// One directory.
pub(crate) struct Files {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    /// Whether files opened read-only bypass the page cache, so that reads come from the disk.
    bypasses_cache: bool,
}

impl Files {
    pub(crate) fn new(fs: Arc<dyn Fs>, dir: &Path) -> Self {
        Self { fs, dir: dir.into(), bypasses_cache: false }
    }

    /// The same directory, with reads that bypass the page cache.
    pub(crate) fn uncached(&self) -> Self {
        Self { fs: Arc::clone(&self.fs), dir: self.dir.clone(), bypasses_cache: true }
    }

    pub(crate) fn fs(&self) -> &dyn Fs {
        &*self.fs
    }

    /// See [`Fs::block_bytes`].
    pub(crate) fn block_bytes(&self) -> u64 {
        self.fs.block_bytes() as u64
    }

    /// The free space of the disk, if it is known.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.fs.free_bytes(self.dir())
    }

    /// `bytes`, rounded up to whole blocks.
    pub(crate) fn whole_blocks(&self, bytes: u64) -> u64 {
        bytes.next_multiple_of(self.block_bytes())
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The error for a failed operation on the directory itself.
    pub(crate) fn io(&self, operation: &'static str, source: io::Error) -> StorageError {
        io_error(operation, &self.dir, source)
    }

    /// The error for corruption at `offset` of the file `name`.
    pub(crate) fn damaged(&self, name: &str, offset: u64, what: impl Into<String>) -> StorageError {
        StorageError::Damaged {
            path: self.path(name),
            offset,
            what: what.into(),
            cure: CORRUPTION_ADVICE,
        }
    }

    /// The error for a file of another node or cluster, or of a newer format.
    pub(crate) fn foreign(&self, name: &str, what: impl Into<String>) -> StorageError {
        StorageError::Foreign { path: self.path(name), what: what.into() }
    }

    pub(crate) fn create_dir(&self) -> Result<(), StorageError> {
        self.fs.create_dir(&self.dir).map_err(|error| io_error("create", &self.dir, error))
    }

    pub(crate) fn list(&self) -> Result<Vec<String>, StorageError> {
        self.fs.list(&self.dir).map_err(|error| io_error("list", &self.dir, error))
    }

    pub(crate) fn sync_dir(&self) -> Result<(), StorageError> {
        self.fs.sync_dir(&self.dir).map_err(|error| io_error("sync", &self.dir, error))
    }

    pub(crate) fn open(&self, name: &str, mode: OpenMode) -> Result<File, StorageError> {
        let path = self.path(name);
        let operation = if mode.creates() { "create" } else { "open" };
        let is_uncached = self.bypasses_cache && mode == OpenMode::Read;
        let opened =
            if is_uncached { self.fs.open_uncached(&path) } else { self.fs.open(&path, mode) };
        match opened {
            Ok(file) => Ok(File { file, path }),
            Err(error) => Err(io_error(operation, &path, error)),
        }
    }

    /// Opens a file to read; `None` if there is no such name.
    pub(crate) fn open_existing(&self, name: &str) -> Result<Option<File>, StorageError> {
        match self.open(name, OpenMode::Read) {
            Ok(file) => Ok(Some(file)),
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The first `len_max` bytes of a file; `None` if there is no such name.
    pub(crate) fn read_small(
        &self,
        name: &str,
        len_max: u64,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(file) = self.open_existing(name)? else { return Ok(None) };
        let len = file.len()?.min(len_max);
        Ok(Some(file.read_at(0, len)?))
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let path = self.path(from);
        self.fs.rename(&path, &self.path(to)).map_err(|error| io_error("rename", &path, error))
    }

    pub(crate) fn unlink(&self, name: &str) -> Result<(), StorageError> {
        let path = self.path(name);
        self.fs.unlink(&path).map_err(|error| io_error("remove", &path, error))
    }

    /// Creates or replaces a file atomically: writes it under a temporary name, syncs it and
    /// renames it. The rename is durable only after [`sync_dir`](Self::sync_dir).
    ///
    /// The sync must precede the rename. Otherwise a power failure could preserve the rename and
    /// lose the content.
    pub(crate) fn write_atomically(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        let temp_name = format!("{name}.tmp");
        let file = self.open(&temp_name, OpenMode::Create)?;
        file.write_at(content, 0)?;
        file.sync()?;
        self.rename(&temp_name, name)
    }
}

/// An open file, with its path for error messages.
#[derive(Clone)]
pub(crate) struct File {
    file: Arc<dyn FsFile>,
    path: PathBuf,
}

impl File {
    /// Updates the name used in errors, after the caller has renamed the file.
    pub(crate) fn renamed(mut self, files: &Files, name: &str) -> Self {
        self.path = files.path(name);
        self
    }

    pub(crate) fn len(&self) -> Result<u64, StorageError> {
        self.file.len().map_err(|error| io_error("measure", &self.path, error))
    }

    /// Reads `len` bytes at `offset`. The caller has bounded `len` by the file's length.
    pub(crate) fn read_at(&self, offset: u64, len: u64) -> Result<Vec<u8>, StorageError> {
        let len = usize::try_from(len).expect("a file that was measured fits the address space");
        let mut buffer = vec![0; len];
        self.read_into(&mut buffer, offset)?;
        Ok(buffer)
    }

    /// Fills `buffer` from `offset`.
    pub(crate) fn read_into(&self, buffer: &mut [u8], offset: u64) -> Result<(), StorageError> {
        let result = self.file.read_exact_at(buffer, offset);
        result.map_err(|error| io_error("read", &self.path, error))
    }

    pub(crate) fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), StorageError> {
        let result = self.file.write_all_at(bytes, offset);
        result.map_err(|error| io_error("write", &self.path, error))
    }

    /// See [`FsFile::allocate`].
    pub(crate) fn allocate(&self, len: u64) -> Result<(), StorageError> {
        self.file.allocate(len).map_err(|error| io_error("allocate", &self.path, error))
    }

    /// Writes `bytes` and makes them durable.
    pub(crate) fn write_synced(&self, bytes: &[u8], offset: u64) -> Result<(), StorageError> {
        self.write_at(bytes, offset)?;
        self.sync()
    }

    /// See [`FsFile::start_writeback`].
    pub(crate) fn start_writeback(&self, range: Range<u64>) {
        self.file.start_writeback(range);
    }

    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.file.sync_data().map_err(|error| io_error("sync", &self.path, error))
    }

    pub(crate) fn set_read_only(&self) -> Result<(), StorageError> {
        self.file.set_read_only().map_err(|error| io_error("protect", &self.path, error))
    }

    pub(crate) fn map(
        &self,
        offset: u64,
        len: usize,
    ) -> Result<Arc<dyn SnapshotBytes>, StorageError> {
        self.file.map(offset, len).map_err(|error| io_error("map", &self.path, error))
    }
}
