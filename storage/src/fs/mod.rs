//! The file system interface. The persister does all of its I/O through [`Fs`], so that tests can
//! substitute a disk that loses writes, tears them, or fails on command.
//!
//! The persister assumes only the following about durability:
//!
//! - Written data is durable after a successful [`FsFile::sync_data`]. Until then, a power failure
//!   may preserve any subset of the written sectors, or destroy a block that is being written
//!   ([`Fs::block_bytes`]).
//! - A file's creation, renaming or removal is durable after a successful [`Fs::sync_dir`]. Until
//!   then, a power failure may preserve any subset of those changes. A single rename is atomic.
//! - After a failed sync, the affected data may remain readable but never reach the disk, even if a
//!   later sync succeeds.

mod direct_io;
mod mmap;
mod real;
mod release;
#[cfg(any(test, feature = "simulation", feature = "power-cut"))]
pub(crate) mod simulation;
mod space;
mod write_buffer;
mod writeback;

use std::any::Any;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::SnapshotBytes;

pub(crate) use real::RealFs;
pub(crate) use write_buffer::{PAGE_BYTES, WriteBuffer};

/// An aligned page of memory, suitable for direct I/O.
#[repr(align(4096))]
pub(crate) struct Page(pub(crate) [u8; PAGE_BYTES]);

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenMode {
    /// An existing file, to read.
    Read,
    /// An existing file, to read and write.
    Write,
    /// A new or truncated file, to read and write.
    Create,
    /// Like `Write`, for a log segment. A segment is not read until the next recovery, so it may
    /// bypass the page cache.
    WriteLog,
    /// Like `Create`, for a log segment.
    CreateLog,
}

impl OpenMode {
    /// Whether this mode creates or truncates the file.
    pub(crate) fn creates(self) -> bool {
        matches!(self, Self::Create | Self::CreateLog)
    }

    /// Whether this mode writes to an existing file.
    #[cfg(any(test, feature = "power-cut"))]
    pub(crate) fn rewrites(self) -> bool {
        matches!(self, Self::Write | Self::WriteLog)
    }
}

/// The file system operations that the storage uses.
pub(crate) trait Fs: Send + Sync {
    /// The size of a physical sector: the aligned block that a power failure can destroy while any
    /// part of it is being written.
    ///
    /// This is the largest size that disks use, and the actual device is deliberately not queried.
    /// Virtual disks, loop devices and USB adapters report 512 bytes regardless of the hardware.
    /// File systems such as tmpfs, NFS, overlayfs and btrfs have no single device to query. A
    /// directory can also be moved to another disk.
    fn block_bytes(&self) -> usize {
        4096
    }
    /// Durably creates `dir` and its parents. Does nothing if it exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn FsFile>>;
    /// Opens a file for reads that bypass the page cache, where the file system supports that.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn FsFile>> {
        self.open(path, OpenMode::Read)
    }
    /// Renames a file atomically, replacing any file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a name.
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// The names in `dir`, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// The device and inode of the file at `path`.
    fn file_id(&self, path: &Path) -> io::Result<(u64, u64)> {
        let _ = path;
        Ok((0, 0))
    }
    /// The free space for files in `dir`, if it is known.
    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let _ = dir;
        None
    }
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Takes the exclusive lock on the file at `path`, creating the file if needed. Fails with
    /// [`io::ErrorKind::WouldBlock`] if another process holds it. Dropping the guard releases the
    /// lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>>;
    /// Takes a shared lock for a tool that only reads. It prevents any process from taking the
    /// exclusive lock. The file is neither created nor written. Returns `None` if the file does not
    /// exist.
    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>>;
}

/// An open file. Positions are bytes from its start.
pub(crate) trait FsFile: Send + Sync {
    /// Its length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset`; an error of kind `UnexpectedEof` if the file is too short.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Extends an empty file to `len` bytes, and reserves their disk space without writing them. Not
    /// every file system supports this. After a failure, part of the space may be reserved.
    fn allocate(&self, len: u64) -> io::Result<()> {
        let _ = len;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Starts writing the bytes in `range` to the disk, so that a later sync has less to do. It
    /// neither waits nor makes anything durable.
    fn start_writeback(&self, range: Range<u64>) {
        let _ = range;
    }
    /// Makes content and length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Removes the file's write permission. Open handles can still write.
    fn set_read_only(&self) -> io::Result<()>;
    /// Memory-maps `len` bytes from `offset`. From now on they must not be changed or truncated.
    fn map(&self, offset: u64, len: usize) -> io::Result<Arc<dyn SnapshotBytes>>;
}

/// A held lock.
pub(crate) trait LockGuard: Any + Send {
    /// Replaces the text in the lock file. Another process that fails to take the lock shows this
    /// text in its error message.
    fn describe(&self, text: &str) -> io::Result<()>;
}
