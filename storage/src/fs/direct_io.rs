//! Direct I/O (`O_DIRECT`) for log writes and for scrubbing, on Linux file systems that support it.
//!
//! A segment that is being written is not read through the page cache until the next recovery, so
//! caching it only wastes memory. Copying the data into the cache also costs CPU time in the
//! kernel: a third of the total for a 4 KiB write and its sync, and half for a 1 MiB write.
//!
//! A direct write must consist of whole sectors, and come from page-aligned memory (see
//! `write_buffer`). All other writes go through the page cache, as do all writes on a file system
//! without direct I/O. The two kinds can be mixed. Both need a sync to become durable, because a
//! direct write may still be in the drive's cache.
//!
//! A scrub (the background check of all checksums) reads with direct I/O, because it must see what
//! is on the disk and not a cached copy. Evicting the file from the page cache first would not
//! work, because the kernel keeps pages that are memory-mapped.

use std::fs::{File, OpenOptions};
use std::io;
use std::io::ErrorKind::{Interrupted, InvalidInput};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::PAGE_BYTES;

/// The alignment of a direct write's offset and length. A disk with larger sectors refuses the
/// write, and gets ordinary writes from then on.
const SECTOR_BYTES: usize = 512;

#[cfg(target_os = "linux")]
const DIRECT_FLAG: Option<i32> = Some(rustix::fs::OFlags::DIRECT.bits().cast_signed());
#[cfg(not(target_os = "linux"))]
const DIRECT_FLAG: Option<i32> = None;

/// A file opened for direct I/O.
pub(super) struct DirectFile {
    file: File,
    /// Whether the disk has refused a direct write. No more are tried then.
    is_refused: AtomicBool,
}

impl DirectFile {
    /// Opens a second handle to an existing file. Returns `None` if the file system has no direct
    /// I/O.
    pub(super) fn open(path: &Path) -> Option<Self> {
        let file = OpenOptions::new().write(true).custom_flags(DIRECT_FLAG?).open(path).ok()?;
        Some(Self { file, is_refused: AtomicBool::new(false) })
    }

    /// Writes all of `bytes` at `offset`. Returns false if direct I/O cannot do it; the caller then
    /// uses an ordinary write.
    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> io::Result<bool> {
        self.write_with(bytes, offset, |bytes, offset| self.file.write_all_at(bytes, offset))
    }

    fn write_with(
        &self,
        bytes: &[u8],
        offset: u64,
        write: impl Fn(&[u8], u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let is_aligned = !bytes.is_empty()
            && bytes.len().is_multiple_of(SECTOR_BYTES)
            && offset.is_multiple_of(SECTOR_BYTES as u64)
            && bytes.as_ptr().addr().is_multiple_of(PAGE_BYTES);
        if !is_aligned || self.is_refused.load(Ordering::Relaxed) {
            return Ok(false);
        }

        match write(bytes, offset) {
            Err(error) if error.kind() == InvalidInput => {
                self.is_refused.store(true, Ordering::Relaxed);
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }
}

/// A file opened for direct reads.
pub(super) struct DirectReader(File);

impl DirectReader {
    /// The number of bytes that one system call fetches, not counting the padding to whole pages.
    const PIECE_BYTES: usize = 256 << 10;

    /// Opens a second handle to an existing file. Returns `None` if the file system has no direct
    /// I/O.
    pub(super) fn open(path: &Path) -> Option<Self> {
        OpenOptions::new().read(true).custom_flags(DIRECT_FLAG?).open(path).ok().map(Self)
    }

    /// Fills `buffer` from `offset`, by reading whole pages into an aligned buffer and copying from
    /// there. Returns false if direct I/O cannot do it; the caller then uses an ordinary read.
    pub(super) fn read(&self, buffer: &mut [u8], mut offset: u64) -> io::Result<bool> {
        let mut memory = vec![0; buffer.len().min(Self::PIECE_BYTES) + 3 * PAGE_BYTES];
        let aligned_at = memory.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        for piece in buffer.chunks_mut(Self::PIECE_BYTES) {
            let skipped = (offset % PAGE_BYTES as u64) as usize;
            let end = skipped + piece.len();
            let pages = &mut memory[aligned_at..][..end.next_multiple_of(PAGE_BYTES)];
            match self.0.read_at(pages, offset - skipped as u64) {
                Ok(len) if len >= end => piece.copy_from_slice(&pages[skipped..end]),
                Ok(_) => return Ok(false),
                Err(error) if matches!(error.kind(), InvalidInput | Interrupted) => {
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
            offset += piece.len() as u64;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tempfile::TempDir;

    use super::*;
    use crate::fs::WriteBuffer;

    /// A file of `len` ones, in a directory of its own.
    fn file_of_ones(len: usize) -> (TempDir, PathBuf, DirectFile) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, vec![1; len]).unwrap();
        let file = DirectFile::open(&path).expect("the file system allows direct I/O");
        (dir, path, file)
    }

    #[test]
    #[ignore = "needs direct I/O"]
    fn only_whole_sectors_from_page_aligned_memory_are_written_directly() {
        let (_dir, path, file) = file_of_ones(4 << 20);
        let mut buffer = WriteBuffer::default();
        for len in [512, 64 << 10, (1 << 20) - 512, 3 << 20] {
            let bytes = buffer.next_region(len).unwrap();
            bytes.iter_mut().zip(0_usize..).for_each(|(byte, at)| *byte = (at % 251) as u8);
            assert!(file.write(bytes, 1024).unwrap(), "{len}");
            let found = std::fs::read(&path).unwrap();
            assert!(found[1024..][..len] == *bytes, "the bytes that were written: {len}");
            assert!(found[..1024].iter().all(|byte| *byte == 1));
        }

        let before = std::fs::read(&path).unwrap();
        let bytes = buffer.next_region(1024).unwrap();
        assert!(!file.write(bytes, 1000).unwrap(), "not at a sector's border");
        assert!(!file.write(&bytes[..1000], 1024).unwrap(), "the end is not");
        assert!(!file.write(&bytes[512..], 1024).unwrap(), "not at a page's border in memory");
        assert!(!file.write(&[], 1024).unwrap(), "nothing");
        assert!(std::fs::read(&path).unwrap() == before, "nothing was written");
    }

    #[test]
    #[ignore = "needs direct I/O"]
    fn any_range_of_a_file_is_read_directly() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let content: Vec<u8> = (0..600_001_usize).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &content).unwrap();
        let reader = DirectReader::open(&path).expect("the file system allows direct I/O");
        for range in [0..4096, 1..2, 4095..4097, 77..content.len(), 600_000..600_001] {
            let mut found = vec![0; range.len()];
            assert!(reader.read(&mut found, range.start as u64).unwrap(), "{range:?}");
            assert!(found == content[range.clone()], "{range:?}");
        }
        assert!(!reader.read(&mut [0; 2], 600_000).unwrap(), "beyond the end");
    }

    #[test]
    #[ignore = "needs direct I/O"]
    fn a_disk_that_refuses_a_write_gets_ordinary_writes_from_then_on() {
        let (_dir, _path, file) = file_of_ones(64 << 10);
        let mut buffer = WriteBuffer::default();
        let bytes = buffer.next_region(4096).unwrap();
        let write =
            |write: fn(&[u8], u64) -> io::Result<()>| file.write_with(bytes, 4096, write).unwrap();
        assert!(write(|_, _| Ok(())));
        assert!(!write(|_, _| Err(io::ErrorKind::InvalidInput.into())));
        assert!(!write(|_, _| panic!("it is not asked again")));
    }
}
