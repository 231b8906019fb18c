//! Verifies the content of a snapshot file against the CRCs of its chunks.
//!
//! The whole content is verified when recovery opens the file. That is not enough for a mapped
//! file: a page can be evicted and read back months later, after the disk has corrupted it. The
//! CRCs are therefore kept in memory, so that a range can be verified again before it is sent to
//! another node or copied into a new snapshot. Either operation would give corrupt bytes a new,
//! valid checksum.

use std::ops::Range;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;

use oarlock_sync::threads::Thread;

use crate::disk::files::{CORRUPTION_ADVICE, File};
use crate::format::{CHUNK_BYTES, HEAD_BYTES};
use crate::{SnapshotBytes, StorageError};

/// How many chunks are read at a time. They total 256 KiB, which is small enough to stay in the
/// processor's cache until the checksums are verified.
const PIECE_CHUNKS: usize = (256 << 10) / CHUNK_BYTES;

/// Content of at least this size is verified by two threads.
const THREADED_BYTES_MIN: u64 = 32 << 20;

struct Content {
    /// The content, memory-mapped or in memory.
    bytes: Arc<dyn SnapshotBytes>,
    /// The CRC of each chunk.
    crcs: Box<[u32]>,
    path: PathBuf,
}

impl SnapshotBytes for Content {
    fn bytes(&self) -> &[u8] {
        self.bytes.bytes()
    }

    fn is_mapped(&self) -> bool {
        self.bytes.is_mapped()
    }

    fn expect_lookups(&self, range: Range<usize>) {
        self.bytes.expect_lookups(range);
    }

    fn prefetch(&self, range: Range<usize>) {
        self.bytes.prefetch(range);
    }

    fn check(&self, range: Range<usize>) -> Result<(), StorageError> {
        if range.is_empty() {
            return Ok(());
        }

        let first = range.start / CHUNK_BYTES;
        let end = range.end.div_ceil(CHUNK_BYTES).min(self.crcs.len());
        self.prefetch(first * CHUNK_BYTES..end * CHUNK_BYTES);

        let chunks = self.bytes().chunks(CHUNK_BYTES).zip(&self.crcs).enumerate();
        for (nth, (chunk, &crc)) in chunks.take(end).skip(first) {
            if crc32fast::hash(chunk) != crc {
                return Err(StorageError::Damaged {
                    path: self.path.clone(),
                    offset: (HEAD_BYTES + nth * CHUNK_BYTES) as u64,
                    what: "it has changed since it was opened".to_owned(),
                    cure: CORRUPTION_ADVICE,
                });
            }
        }
        Ok(())
    }
}

/// Maps or reads the content of `file`, whose length has been checked. `path` is the file's final
/// name, for errors; `crcs` are the CRCs of its chunks.
pub(super) fn open(
    file: &File,
    path: PathBuf,
    content_bytes: u64,
    crcs: Box<[u32]>,
    map: bool,
) -> Result<Arc<dyn SnapshotBytes>, StorageError> {
    let bytes = if map {
        let len = usize::try_from(content_bytes).expect("a file we wrote fits the address space");
        file.map(HEAD_BYTES as u64, len)?
    } else {
        Arc::new(file.read_at(HEAD_BYTES as u64, content_bytes)?)
    };
    Ok(Arc::new(Content { bytes, crcs, path }))
}

/// The content of a snapshot file, before verification.
pub(super) struct Unverified<'a> {
    pub(super) file: &'a File,
    pub(super) content_bytes: u64,
    /// The CRC of each chunk.
    pub(super) crcs: &'a [u32],
}

impl Unverified<'_> {
    /// Verifies the CRCs of all chunks. It reads the file with `read` and not through a memory
    /// mapping, so that a disk failure produces an error instead of `SIGBUS`.
    ///
    /// The inner error is the file offset of the first bad chunk. `report` is called repeatedly
    /// with the approximate number of bytes verified.
    pub(super) fn verify(
        &self,
        mut report: impl FnMut(u64),
    ) -> Result<Result<(), u64>, StorageError> {
        let end = self.crcs.len();
        if self.content_bytes < THREADED_BYTES_MIN {
            return self.verify_chunks(0..end, report);
        }

        let half = (end / 2).next_multiple_of(PIECE_CHUNKS);
        let second_half = || self.verify_chunks(half..end, |_| {});
        Thread::scope(|scope| {
            let other = Thread::optional("oarlock-open").spawn_scoped(scope, second_half);
            let first_result = self.verify_chunks(0..half, |done| report(2 * done))?;
            let second = match other {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => second_half(),
            };
            if first_result.is_err() { Ok(first_result) } else { second }
        })
    }

    /// Like [`verify`](Self::verify), but on the calling thread only. `should_continue` is called
    /// with the buffer size after each read, and stops the verification by returning false.
    pub(super) fn verify_while(
        &self,
        should_continue: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Result<(), u64>, StorageError> {
        for first in (0..self.crcs.len()).step_by(PIECE_CHUNKS) {
            let verified = self.verify_chunks(first..first + 1, |_| {})?;
            if verified.is_err() || !should_continue((PIECE_CHUNKS * CHUNK_BYTES) as u64) {
                return Ok(verified);
            }
        }
        Ok(Ok(()))
    }

    /// Verifies the range `chunks`, rounded up to whole reads of [`PIECE_CHUNKS`] chunks.
    fn verify_chunks(
        &self,
        chunks: Range<usize>,
        mut report: impl FnMut(u64),
    ) -> Result<Result<(), u64>, StorageError> {
        let mut buffer = vec![0; PIECE_CHUNKS * CHUNK_BYTES];
        for first in chunks.step_by(PIECE_CHUNKS) {
            let mut at = (first * CHUNK_BYTES) as u64;
            let len = (self.content_bytes - at).min(buffer.len() as u64) as usize;
            self.file.read_into(&mut buffer[..len], HEAD_BYTES as u64 + at)?;
            for (chunk, crc) in buffer[..len].chunks(CHUNK_BYTES).zip(&self.crcs[first..]) {
                if crc32fast::hash(chunk) != *crc {
                    return Ok(Err(HEAD_BYTES as u64 + at));
                }
                at += chunk.len() as u64;
            }
            report(at);
        }
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::Files;
    use crate::fs::{OpenMode, RealFs};

    /// Verifies content of the given size, in which two bytes are wrong or the file is too short.
    #[test]
    fn the_first_wrong_chunk_is_found_on_one_thread_and_on_two() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(Arc::new(RealFs), dir.path());
        for len in [3 * CHUNK_BYTES + 7, THREADED_BYTES_MIN as usize + (5 << 20) + 7] {
            let mut content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let crcs: Vec<u32> = content.chunks(CHUNK_BYTES).map(crc32fast::hash).collect();
            let file = files.open("f", OpenMode::Create).unwrap();
            let head = HEAD_BYTES as u64;
            file.write_at(&content, head).unwrap();
            let unverified = Unverified { file: &file, content_bytes: len as u64, crcs: &crcs };
            let mut told = 0;
            unverified.verify(|done| told = told.max(done)).unwrap().unwrap();
            assert!(told > len as u64 / 2, "{told} of {len} bytes are read");
            for wrong in [len - 1, len / 3] {
                content[wrong] ^= 1;
                file.write_at(&content, head).unwrap();
                let chunk = wrong / CHUNK_BYTES * CHUNK_BYTES;
                assert_eq!(unverified.verify(|_| {}).unwrap(), Err(head + chunk as u64));
            }
            let file = files.open("f", OpenMode::Create).unwrap();
            file.write_at(&content[..len - 1], head).unwrap();
            let unverified = Unverified { file: &file, ..unverified };
            assert!(!matches!(unverified.verify(|_| {}), Ok(Ok(()))), "it is too short");
        }
    }
}
