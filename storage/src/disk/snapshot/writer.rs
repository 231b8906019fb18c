//! Writes a snapshot to a temporary file, and publishes it under its final name.

use std::sync::Arc;

use super::reader::reference_to;
use super::{content, name};
use crate::disk::directory::TEMP_SUFFIX;
use crate::disk::files::{File, Files};
use crate::disk::segment_pool::{Loan, ReservedSpace};
use crate::disk::spill::Spills;
use crate::format::{CHUNK_BYTES, HEAD_BYTES, SnapshotFooter, SnapshotHead, SnapshotRef};
use crate::fs::OpenMode;
use crate::{
    Part, Payload, Snapshot, SnapshotBytes, SnapshotMeta, SnapshotStage, SnapshotWriter,
    StagedSnapshot, StorageError,
};

/// The number of chunks between two syncs: 2 MiB. Each such sync holds up the log's syncs for a few
/// milliseconds; one sync of a whole large snapshot would do so for seconds.
const CHUNKS_UNSYNCED: usize = (2 << 20) / CHUNK_BYTES;

/// Writes snapshots into files of their own, from any thread.
///
/// On a full disk a snapshot frees space, so it may borrow the space of the spare segments.
pub(crate) struct DiskStage {
    pub(crate) files: Arc<Files>,
    pub(crate) cluster_id: u64,
    pub(crate) reserved_space: ReservedSpace,
    /// Whether contents are mapped, or read into memory.
    pub(crate) map: bool,
    pub(crate) spills: Arc<Spills>,
}

impl SnapshotStage for DiskStage {
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[Part],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let below_ref = reference_to(&self.files, below)?;
        // The name is random because two snapshots of one entry may be under way, and an earlier
        // owner of the directory may still be writing one.
        let random = fastrand::u64(..);
        let temp = TempFile {
            name: format!("{}.{random:016x}{TEMP_SUFFIX}", name(meta.last_included)),
            files: Arc::clone(&self.files),
            is_published: false,
        };
        let mut space = BorrowableSpace { reserved: self.reserved_space.clone(), loan: None };
        let file = space.with(|| self.files.open(&temp.name, OpenMode::Create))?;
        let cluster_id = self.cluster_id;
        let last_included = meta.last_included;
        let head = SnapshotHead { cluster_id, last_included, below: below_ref };
        space.with(|| file.write_at(&head.encode(), 0))?;
        Ok(Box::new(DiskWriter {
            meta,
            head,
            below: below.to_vec(),
            temp,
            file,
            chunk: Vec::with_capacity(CHUNK_BYTES),
            crcs: Vec::new(),
            space,
            footer_crc: None,
            map: self.map,
            spills: Arc::clone(&self.spills),
            spilled_before: self.spills.count(),
        }))
    }

    fn spill(&self, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
        self.map.then(|| self.spills.spill(&self.files, pieces))?
    }

    fn verify_spilled(&self) -> Result<(), StorageError> {
        self.spills.verify_first(self.spills.count())
    }
}

/// The spare segments' space, which a snapshot borrows when the disk is full.
struct BorrowableSpace {
    reserved: ReservedSpace,
    /// The loan, which ends when the snapshot is written.
    loan: Option<Loan>,
}

impl BorrowableSpace {
    /// Runs `write`. If the disk is full, borrows the reserved space and runs it again.
    fn with<T>(&mut self, write: impl Fn() -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut result = write();
        if self.loan.is_none() && result.as_ref().is_err_and(StorageError::is_out_of_space) {
            self.loan = Some(self.reserved.lend());
            result = write();
        }
        result.map_err(StorageError::into_retryable)
    }
}

/// A file that is removed on drop, unless it has been published.
struct TempFile {
    name: String,
    files: Arc<Files>,
    is_published: bool,
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if !self.is_published
            && let Err(error) = self.files.unlink(&self.name)
        {
            log::warn!("an unused snapshot stays until the next opening: {error}");
        }
    }
}

struct DiskWriter {
    meta: SnapshotMeta,
    head: SnapshotHead,
    below: Vec<Part>,
    temp: TempFile,
    file: File,
    /// The content that is not written yet: less than a chunk.
    chunk: Vec<u8>,
    /// The CRCs of the chunks written so far.
    crcs: Vec<u32>,
    space: BorrowableSpace,
    /// The footer's CRC, once the file is complete.
    footer_crc: Option<u32>,
    map: bool,
    spills: Arc<Spills>,
    /// How many files were spilled before the snapshot began. Later ones hold nothing of its state.
    spilled_before: u64,
}

impl DiskWriter {
    /// Writes the buffered chunk, which is full.
    fn flush(&mut self) -> Result<(), StorageError> {
        let at = HEAD_BYTES + self.crcs.len() * CHUNK_BYTES;
        self.space.with(|| self.file.write_at(&self.chunk, at as u64))?;
        self.crcs.push(crc32fast::hash(&self.chunk));
        self.chunk.clear();
        if self.crcs.len().is_multiple_of(CHUNKS_UNSYNCED) {
            self.file.sync()?;
        }
        Ok(())
    }

    /// The CRCs of all chunks, including the buffered one.
    fn all_crcs(&self) -> impl Iterator<Item = u32> {
        let last = (!self.chunk.is_empty()).then(|| crc32fast::hash(&self.chunk));
        self.crcs.iter().copied().chain(last)
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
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
}

impl SnapshotWriter for DiskWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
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

    fn len_bytes(&self) -> u64 {
        (self.crcs.len() * CHUNK_BYTES + self.chunk.len()) as u64
    }

    fn complete(&mut self) -> Result<(), StorageError> {
        if self.footer_crc.is_some() {
            return Ok(());
        }

        let configuration = &self.meta.configuration;
        let mut table = configuration.to_vec();
        for crc in self.all_crcs() {
            table.extend_from_slice(&crc.to_le_bytes());
        }

        let footer = SnapshotFooter {
            last_included: self.meta.last_included,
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

    fn finish(mut self: Box<Self>) -> Result<StagedSnapshot, StorageError> {
        self.spills.verify_first(self.spilled_before)?;
        self.complete()?;
        self.file.set_read_only()?;
        self.file.sync()?;
        let content_bytes = self.len_bytes();
        let footer_crc = self.footer_crc.expect("it is complete");

        // Map the file now, so that the log writer does not have to when it publishes the snapshot.
        let crcs = self.all_crcs().collect();
        let path = self.temp.files.path(&name(self.meta.last_included));
        let content = content::open(&self.file, path, content_bytes, crcs, self.map)?;
        let Self { meta, below, temp, space, .. } = *self;
        let handle =
            Staged { below, temp, content, content_bytes, footer_crc, reserved: space.reserved };
        Ok(StagedSnapshot { meta, handle: Box::new(handle) })
    }
}

/// A complete, synced snapshot file under its temporary name.
pub(crate) struct Staged {
    below: Vec<Part>,
    temp: TempFile,
    content: Arc<dyn SnapshotBytes>,
    content_bytes: u64,
    footer_crc: u32,
    reserved: ReservedSpace,
}

/// The parts that a staged snapshot builds on, and the size of its own content.
pub(crate) fn extent_of(staged: &StagedSnapshot) -> (&[Part], u64) {
    let staged = staged.handle.downcast_ref::<Staged>().expect("staged by this persister");
    (&staged.below, staged.content_bytes)
}

/// Durably renames a staged snapshot to its final name. It becomes current only with a mark in the
/// log.
pub(crate) fn publish(
    files: &Arc<Files>,
    staged: StagedSnapshot,
    resets_log: bool,
) -> Result<(Snapshot, SnapshotRef), StorageError> {
    let StagedSnapshot { meta, handle } = staged;
    let mut staged = *handle.downcast::<Staged>().expect("staged by this persister");
    assert!(Arc::ptr_eq(files, &staged.temp.files), "staged by this persister");
    let name = name(meta.last_included);
    let rename = || files.rename(&staged.temp.name, &name);
    rename().or_else(|error| {
        if !error.is_out_of_space() {
            return Err(error);
        }
        // The new name may need another block in the directory.
        let _loan = staged.reserved.lend();
        rename()
    })?;
    staged.temp.is_published = true;
    files.sync_dir()?;
    let reference = SnapshotRef {
        last_included: meta.last_included,
        content_bytes: staged.content_bytes,
        footer_crc: staged.footer_crc,
        resets_log,
    };
    Ok((Snapshot::on(&staged.below, meta, staged.content), reference))
}
