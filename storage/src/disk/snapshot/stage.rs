//! Writes new snapshots and the output of compactions under temporary names (*staging*), and later
//! renames them to their final names (*publishing*). The output of a compaction is published
//! together with the first snapshot that includes it. The parent module describes the lifecycle of
//! these files.

use std::io::{self, Write};
use std::sync::Arc;

use super::name;
use super::reader::reference_to;
use super::writer::{FileWriter, WrittenFile};
use crate::disk::files::Files;
use crate::disk::segment_pool::ReservedSpace;
use crate::disk::spill::Spills;
use crate::format::{EarlierFiles, LISTED_FILES_MAX, SnapshotFileRef, SnapshotHead, SnapshotRef};
use crate::snapshot::SnapshotFileId;
use crate::{
    CompactionWriter, Payload, Snapshot, SnapshotBytes, SnapshotFile, SnapshotMeta, SnapshotStage,
    SnapshotWriter, StagedSnapshot, StorageError,
};

/// Writes snapshots to temporary files. Any thread may use it.
///
/// On a full disk, a snapshot may use the space of the preallocated spare log segments, because
/// saving the snapshot allows old segments to be removed. A compaction may not use that space.
pub(crate) struct DiskStage {
    pub(crate) files: Arc<Files>,
    pub(crate) cluster_id: u64,
    pub(crate) reserved_space: ReservedSpace,
    /// Whether contents are mapped, or read into memory.
    pub(crate) map: bool,
    pub(crate) spills: Arc<Spills>,
}

impl DiskStage {
    /// Builds the references with which a new snapshot's header names the existing `files` that it
    /// reuses.
    ///
    /// Normally the header refers only to the preceding file, which in turn refers to its
    /// predecessor. If one of the files is the output of a compaction,
    /// the header lists all files instead.
    fn references_to(&self, files: &[SnapshotFile]) -> Result<EarlierFiles, StorageError> {
        if files.iter().any(|file| file.id().is_compacted()) {
            assert!(files.len() <= LISTED_FILES_MAX, "a head cannot list {} files", files.len());
            let reference = |file| match unpublished_file(file) {
                Some(written) => Ok(written.reference),
                None => reference_to(&self.files, file.id()).map(|(reference, _)| reference),
            };
            return files.iter().map(reference).collect::<Result<_, _>>().map(EarlierFiles::List);
        }

        files.iter().try_fold(EarlierFiles::Nothing, |expected, file| {
            let (reference, below) = reference_to(&self.files, file.id())?;
            if below != expected {
                let what = "it builds on a different snapshot than before";
                return Err(self.files.damaged(&name(file.id()), 0, what));
            }
            Ok(EarlierFiles::Chain(reference))
        })
    }
}

impl SnapshotStage for DiskStage {
    fn begin(
        &self,
        meta: SnapshotMeta,
        below: &[SnapshotFile],
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let head = SnapshotHead {
            cluster_id: self.cluster_id,
            id: meta.last_included.into(),
            below: self.references_to(below)?,
        };
        let reserved = Some(self.reserved_space.clone());
        Ok(Box::new(DiskWriter {
            file: FileWriter::begin(&self.files, head, Arc::clone(&meta.configuration), reserved)?,
            meta,
            below: below.to_vec(),
            map: self.map,
            spills: Arc::clone(&self.spills),
            spilled_before: self.spills.count(),
        }))
    }

    fn begin_compaction(
        &self,
        last: &SnapshotFile,
    ) -> Result<Option<Box<dyn CompactionWriter>>, StorageError> {
        let id = last.id().after_compaction();
        let head = SnapshotHead { cluster_id: self.cluster_id, id, below: EarlierFiles::Nothing };
        let file = FileWriter::begin(&self.files, head, Arc::default(), None)?;
        Ok(Some(Box::new(DiskCompactionWriter { file, map: self.map })))
    }

    fn free_bytes(&self) -> Option<u64> {
        self.files.free_bytes()
    }

    fn spill(&self, pieces: &[&[u8]]) -> Option<Vec<Payload>> {
        self.map.then(|| self.spills.spill(&self.files, pieces))?
    }

    fn verify_spilled(&self) -> Result<(), StorageError> {
        self.spills.verify_first(self.spills.count())
    }
}

struct DiskWriter {
    file: FileWriter,
    meta: SnapshotMeta,
    below: Vec<SnapshotFile>,
    map: bool,
    spills: Arc<Spills>,
    /// The number of spill files (temporary files that hold values moved out of memory) that had
    /// been created when the snapshot began. `finish` verifies only these, because later files
    /// cannot contain any of the snapshot's state.
    spilled_before: u64,
}

impl SnapshotWriter for DiskWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.file.write_or_nothing(bytes)
    }

    fn len_bytes(&self) -> u64 {
        self.file.len_bytes()
    }

    fn complete(&mut self) -> Result<(), StorageError> {
        self.file.complete()
    }

    fn return_borrowed_space(&mut self) {
        self.file.end_loan();
    }

    fn finish(self: Box<Self>) -> Result<StagedSnapshot, StorageError> {
        self.spills.verify_first(self.spilled_before)?;
        let (file, content) = self.file.finish(self.map)?;
        let handle = Box::new(Staged { below: self.below, file, content });
        Ok(StagedSnapshot { meta: self.meta, handle })
    }
}

struct DiskCompactionWriter {
    file: FileWriter,
    map: bool,
}

impl Write for DiskCompactionWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CompactionWriter for DiskCompactionWriter {
    fn len_bytes(&self) -> u64 {
        self.file.len_bytes()
    }

    fn finish(self: Box<Self>) -> Result<SnapshotFile, StorageError> {
        let (written, content) = self.file.finish(self.map)?;
        let mut file = SnapshotFile::with_id(written.reference.id, content);
        file.handle = Some(Arc::new(written));
        Ok(file)
    }
}

/// The handle to `file`, if it is the output of a compaction and still has its temporary name.
fn unpublished_file(file: &SnapshotFile) -> Option<&WrittenFile> {
    file.handle.as_ref()?.downcast_ref::<WrittenFile>().filter(|it| !it.is_published())
}

/// A snapshot whose file is complete.
struct Staged {
    below: Vec<SnapshotFile>,
    file: WrittenFile,
    content: Arc<dyn SnapshotBytes>,
}

/// Returns two values for a staged snapshot: the ids of the files that it reuses and that already
/// have their final names, and the total content size of its new files.
pub(crate) fn reused_files_and_new_bytes(staged: &StagedSnapshot) -> (Vec<SnapshotFileId>, u64) {
    let staged = staged.handle.downcast_ref::<Staged>().expect("staged by this persister");
    let reused = staged.below.iter().filter(|file| unpublished_file(file).is_none());
    let new_bytes = staged.new_files().map(|file| file.reference.content_bytes).sum();
    (reused.map(SnapshotFile::id).collect(), new_bytes)
}

impl Staged {
    fn new_files(&self) -> impl Iterator<Item = &WrittenFile> {
        self.below.iter().filter_map(unpublished_file).chain([&self.file])
    }
}

/// Durably renames the new files of a staged snapshot to their final names. The snapshot becomes
/// current only when the caller has also written the returned `SnapshotRef` to the log.
pub(crate) fn publish(
    stage: &DiskStage,
    staged: StagedSnapshot,
    resets_log: bool,
) -> Result<(Snapshot, SnapshotRef), StorageError> {
    let StagedSnapshot { meta, handle } = staged;
    let staged = *handle.downcast::<Staged>().expect("staged by this persister");
    staged.new_files().try_for_each(|file| file.publish(&stage.files, &stage.reserved_space))?;
    stage.files.sync_dir()?;

    let SnapshotFileRef { content_bytes, footer_crc, .. } = staged.file.reference;
    let last_included = meta.last_included;
    let reference = SnapshotRef { last_included, content_bytes, footer_crc, resets_log };
    Ok((Snapshot::on(&staged.below, meta, staged.content), reference))
}
