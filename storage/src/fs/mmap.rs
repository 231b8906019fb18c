//! Memory-maps snapshot files, closed segments and spill files.
//!
//! A mapping is exposed as a `&[u8]`, so its bytes must not change for as long as it exists. The
//! compiler cannot check that for a file. The rule holds because this crate never modifies or
//! truncates a range that it has mapped, and discards a mapped file only by unlinking it. In
//! particular, it would be unsound to zero an obsolete segment and reuse it as a new one, because
//! entries that point into the old segment may still be in use.
#![expect(unsafe_code, reason = "mapping a file is unsafe by nature; the argument is at the call")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use memmap2::{Advice, Mmap, MmapOptions};

use super::release::{HoldsFile, ReleasedInBackground};
use crate::SnapshotBytes;

/// The size of each prefetch request. Linux limits a request to the device's read-ahead size, which
/// by default is at least this large.
const PREFETCH_BYTES: usize = 128 << 10;

impl HoldsFile for Mmap {
    /// A mapping cannot tell whether its file has been deleted, so this assumes that it has.
    fn freed_bytes(&self) -> u64 {
        self.len() as u64
    }
}

// Errors from `madvise` are ignored, because the advice affects only performance.
impl SnapshotBytes for Mmap {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn is_mapped(&self) -> bool {
        true
    }

    fn expect_lookups(&self, range: Range<usize>) {
        _ = self.advise_range(Advice::Random, range.start, range.len());
    }

    fn prefetch(&self, range: Range<usize>) {
        let end = range.end.min(self.len());
        for at in (range.start..end).step_by(PREFETCH_BYTES) {
            _ = self.advise_range(Advice::WillNeed, at, PREFETCH_BYTES.min(end - at));
        }
    }
}

impl SnapshotBytes for ReleasedInBackground<Mmap> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn is_mapped(&self) -> bool {
        true
    }

    fn expect_lookups(&self, range: Range<usize>) {
        Mmap::expect_lookups(self, range);
    }

    fn prefetch(&self, range: Range<usize>) {
        Mmap::prefetch(self, range);
    }
}

/// Maps `len` bytes of `file` from `offset`. A file that is already too short gives an error here,
/// not a signal later.
///
/// The caller must have just written the content, or verified it through `read`. The content must
/// never change again. That holds for a complete snapshot file, for the batches of a closed
/// segment, and for a spill file (a temporary file with values that were moved out of memory).
pub(super) fn map(
    file: &ReleasedInBackground<File>,
    offset: u64,
    len: usize,
) -> io::Result<Arc<dyn SnapshotBytes>> {
    if len == 0 {
        return Ok(Arc::new(Vec::new()));
    }

    let end = offset.checked_add(len as u64);
    if end.is_none_or(|end| file.metadata().is_ok_and(|metadata| metadata.len() < end)) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    // SAFETY: The mapped bytes must not change while they are borrowed.
    // - Only this crate writes the file, and the directory's lock keeps other Oarlock processes
    //   out.
    // - A snapshot file is mapped after its only writer has finished and made it read-only. After
    //   that it is only renamed and unlinked.
    // - A segment is mapped only up to the end of its last batch, and only if it is not the last
    //   segment read. Recovery may still write its seal, but the seal lies beyond the mapped range.
    //   After that the file is only renamed and unlinked.
    // - A spill or scratch file is already unlinked, and its only descriptor is closed once it is
    //   mapped.
    // - Unlinking leaves the mapping and its pages intact.
    // - The mapping is read-only, `offset + len` lies within the file (checked above), and the
    //   `Mmap` owns the address range until its last `Arc` is dropped.
    //
    // Two risks remain. Another program could modify or truncate the file, and the disk could fail
    // when an evicted page is read again. A truncation or a read failure raises SIGBUS on the next
    // access. Where that can happen, `DiskOptions::map_files` should be turned off.
    let map = unsafe { MmapOptions::new().offset(offset).len(len).map(&**file)? };
    Ok(Arc::new(ReleasedInBackground::new(map, Arc::clone(file.dir()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_map_has_the_content_of_the_file_and_survives_its_removal() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let mut file = File::create_new(&path).unwrap();
        file.write_all(&[7; 5000]).unwrap();
        let file = ReleasedInBackground::new(File::open(&path).unwrap(), dir.path().into());
        let bytes = map(&file, 4096, 904).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(bytes.bytes(), &[7; 904]);
        assert!(map(&file, 4096, 0).unwrap().bytes().is_empty());
    }

    #[test]
    fn a_file_that_is_too_short_is_an_error_not_a_signal() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = File::create_new(dir.path().join("f")).unwrap();
        file.write_all(&[7; 100]).unwrap();
        let file = File::open(dir.path().join("f")).unwrap();
        let file = ReleasedInBackground::new(file, dir.path().into());
        assert!(map(&file, 4096, 1 << 20).is_err());
    }
}
