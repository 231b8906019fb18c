//! Writes one snapshot file under a temporary name, and publishes it under its final name.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{content, name};
use crate::disk::directory::TEMP_SUFFIX;
use crate::disk::files::{File, Files};
use crate::disk::segment_pool::{Loan, ReservedSpace};
use crate::format::{CHUNK_BYTES, HEAD_BYTES, SnapshotFileRef, SnapshotFooter, SnapshotHead};
use crate::fs::OpenMode;
use crate::{SnapshotBytes, StorageError};

/// The number of chunks written between two syncs: 2 MiB. A single sync at the end of a large
/// snapshot would delay the log's syncs for seconds.
const CHUNKS_UNSYNCED: usize = (2 << 20) / CHUNK_BYTES;

/// The writeback of the chunks is started in steps of this many: 256 KiB. If the sync had to write
/// all 2 MiB at once, the log's syncs would wait behind it for several milliseconds. Syncing each
/// step instead would limit the snapshot's speed on a disk whose syncs are slow.
const CHUNKS_PER_WRITEBACK: usize = (256 << 10) / CHUNK_BYTES;

/// The disk space of the preallocated spare log segments. When the disk is full, a snapshot borrows
/// that space by deleting the spares.
struct BorrowableSpace {
    /// `None` for a file that may not borrow.
    reserved: Option<ReservedSpace>,
    /// The loan, which ends when the snapshot is written, or when it has to wait.
    loan: Option<Loan>,
}

impl BorrowableSpace {
    /// Runs `write`. If the disk is full, borrows the reserved space and runs it again.
    fn with<T>(&mut self, write: impl Fn() -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut result = write();
        if self.loan.is_none()
            && result.as_ref().is_err_and(StorageError::is_out_of_space)
            && let Some(reserved) = &self.reserved
        {
            self.loan = Some(reserved.lend());
            result = write();
        }
        result.map_err(StorageError::into_retryable)
    }
}

/// A file that is removed on drop, unless it has been published.
struct TempFile {
    name: String,
    files: Arc<Files>,
    is_published: AtomicBool,
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if !*self.is_published.get_mut()
            && let Err(error) = self.files.unlink(&self.name)
        {
            log::warn!(
                "cannot delete an unused snapshot, so it stays until the next start: {error}"
            );
        }
    }
}

/// A file that is being written.
pub(super) struct FileWriter {
    head: SnapshotHead,
    configuration: Arc<[u8]>,
    temp: TempFile,
    file: File,
    /// The content that is not written yet: less than a chunk.
    chunk: Vec<u8>,
    /// The CRCs of the chunks written so far.
    crcs: Vec<u32>,
    space: BorrowableSpace,
    /// The footer's CRC, once the file is complete.
    footer_crc: Option<u32>,
}

impl FileWriter {
    /// Creates the file. On a full disk it may borrow the `reserved` space.
    pub(super) fn begin(
        files: &Arc<Files>,
        head: SnapshotHead,
        configuration: Arc<[u8]>,
        reserved: Option<ReservedSpace>,
    ) -> Result<Self, StorageError> {
        // The temporary name is random, to avoid two kinds of collision. Two snapshots that end at
        // the same log entry may be in progress. Also, a snapshot writer from an earlier opening of
        // this directory may still be running.
        let random = fastrand::u64(..);
        let temp = TempFile {
            name: format!("{}.{random:016x}{TEMP_SUFFIX}", name(head.id)),
            files: Arc::clone(files),
            is_published: false.into(),
        };
        let mut space = BorrowableSpace { reserved, loan: None };
        let file = space.with(|| files.open(&temp.name, OpenMode::Create))?;
        space.with(|| file.write_at(&head.encode(), 0))?;

        let chunk = Vec::with_capacity(CHUNK_BYTES);
        Ok(Self {
            head,
            configuration,
            temp,
            file,
            chunk,
            crcs: Vec::new(),
            space,
            footer_crc: None,
        })
    }

    /// Writes the buffered chunk, which is full.
    fn flush(&mut self) -> Result<(), StorageError> {
        let at = HEAD_BYTES + self.crcs.len() * CHUNK_BYTES;
        self.space.with(|| self.file.write_at(&self.chunk, at as u64))?;
        self.crcs.push(crc32fast::hash(&self.chunk));
        self.chunk.clear();
        if self.crcs.len().is_multiple_of(CHUNKS_UNSYNCED) {
            self.file.sync()?;
        } else if self.crcs.len().is_multiple_of(CHUNKS_PER_WRITEBACK) {
            let end = at + CHUNK_BYTES;
            let start = end - CHUNKS_PER_WRITEBACK * CHUNK_BYTES;
            self.file.start_writeback(start as u64..end as u64);
        }
        Ok(())
    }

    /// The CRCs of all chunks, including the buffered one.
    fn all_crcs(&self) -> impl Iterator<Item = u32> {
        let last = (!self.chunk.is_empty()).then(|| crc32fast::hash(&self.chunk));
        self.crcs.iter().copied().chain(last)
    }

    /// Appends `bytes` to the content.
    pub(super) fn write_all(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(now);
            if self.chunk.len() == CHUNK_BYTES {
                self.flush()?;
            }
            bytes = later;
        }
        Ok(())
    }

    /// Like [`write_all`](Self::write_all), but appends nothing if it fails.
    pub(super) fn write_or_nothing(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let chunk_before = self.chunk.clone();
        let chunk_count_before = self.crcs.len();
        let result = self.write_all(bytes);
        if result.is_err() {
            // Roll back. A retry overwrites the bytes that did reach the file.
            self.chunk = chunk_before;
            self.crcs.truncate(chunk_count_before);
        }
        result
    }

    pub(super) fn len_bytes(&self) -> u64 {
        (self.crcs.len() * CHUNK_BYTES + self.chunk.len()) as u64
    }

    /// Lets the log preallocate segments again, if this file has borrowed their space.
    pub(super) fn end_loan(&mut self) {
        self.space.loan = None;
    }

    /// Writes the rest of the file: the last partial chunk, the configuration, the checksum table
    /// and the footer. It may be retried after a failure, and does nothing after it has succeeded.
    pub(super) fn complete(&mut self) -> Result<(), StorageError> {
        if self.footer_crc.is_some() {
            return Ok(());
        }

        let configuration = &self.configuration;
        let mut table = configuration.to_vec();
        for crc in self.all_crcs() {
            table.extend_from_slice(&crc.to_le_bytes());
        }

        let footer = SnapshotFooter {
            last_included: self.head.id.last_included,
            content_bytes: self.len_bytes(),
            configuration_bytes: u32::try_from(configuration.len())
                .expect("a configuration is smaller than 4 GiB"),
            table_crc: self.head.table_crc(&table),
        };
        let (block, footer_crc) = footer.encode();
        let rest = [&*self.chunk, &table, &block].concat();
        let at = (HEAD_BYTES + self.crcs.len() * CHUNK_BYTES) as u64;
        self.space.with(|| self.file.write_at(&rest, at))?;
        self.footer_crc = Some(footer_crc);
        Ok(())
    }

    /// Completes the file, makes it read-only and syncs it. The content is also mapped or read
    /// here, on the calling thread, so that publishing the snapshot does not delay the log writer.
    pub(super) fn finish(
        mut self,
        map: bool,
    ) -> Result<(WrittenFile, Arc<dyn SnapshotBytes>), StorageError> {
        self.complete()?;
        self.file.set_read_only()?;
        self.file.sync()?;
        let reference = SnapshotFileRef {
            id: self.head.id,
            content_bytes: self.len_bytes(),
            footer_crc: self.footer_crc.expect("it is complete"),
        };

        let crcs = self.all_crcs().collect();
        let path = self.temp.files.path(&name(reference.id));
        let content = content::open(&self.file, path, reference.content_bytes, crcs, map)?;
        Ok((WrittenFile { temp: self.temp, reference }, content))
    }
}

/// A complete, synced file.
pub(super) struct WrittenFile {
    temp: TempFile,
    pub(super) reference: SnapshotFileRef,
}

impl WrittenFile {
    pub(super) fn is_published(&self) -> bool {
        self.temp.is_published.load(Ordering::Acquire)
    }

    /// Gives the file its final name. The caller syncs the directory.
    pub(super) fn publish(
        &self,
        files: &Arc<Files>,
        reserved: &ReservedSpace,
    ) -> Result<(), StorageError> {
        assert!(Arc::ptr_eq(files, &self.temp.files), "staged by this persister");
        let rename = || files.rename(&self.temp.name, &name(self.reference.id));
        rename().or_else(|error| {
            if !error.is_out_of_space() {
                return Err(error);
            }
            // The new name may need another block in the directory.
            let _loan = reserved.lend();
            rename()
        })?;
        self.temp.is_published.store(true, Ordering::Release);
        Ok(())
    }
}
