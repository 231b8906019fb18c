//! Snapshot files: writing, publishing, opening and verifying them.
//!
//! A snapshot consists of one or more immutable files. An incremental snapshot writes only its last
//! file, and reuses the files of earlier snapshots for the others. The header of the new file
//! refers to those earlier files.
//!
//! Each such reference includes the CRC of the earlier file's footer, which depends on that file's
//! whole content. The log refers to the snapshot's newest file in the same way. One reference in
//! the log thus determines the content of all files, and recovery detects a file that was replaced
//! by another one with the same name.
//!
//! # Lifecycle of a file
//!
//! 1. **Staged.** Any thread writes the file under a temporary name, makes it read-only and syncs
//!    it. Nothing refers to it yet, so a failure does not affect the persister.
//! 2. **Published.** The log writer renames the file and syncs the directory.
//! 3. **Current.** The log writer syncs a log batch that refers to the snapshot (the *snapshot
//!    mark*). Only now does recovery use the snapshot.
//! 4. **Removed.** The file is deleted once neither the current nor the previous snapshot includes
//!    it. Existing memory mappings stay valid.
//!
//! # Compaction
//!
//! Compaction combines consecutive files into one. The layer above selects the files and produces
//! the content; this module only stores the result.
//!
//! The input files cannot be replaced in place, because the current and previous snapshots refer to
//! them by checksum. The output is instead a new file. Its name has the same index and term as that
//! of the last input file, and a counter (the *compaction count*) that is one higher.
//!
//! The output keeps its temporary name until it is published together with the first snapshot that
//! includes it. Compaction therefore needs no commit point of its own. A crash before then leaves
//! only a temporary file, which recovery deletes.
//!
//! A header normally refers only to the preceding file, so that the files form a chain. That does
//! not work after a compaction, because the headers of the later files still refer to the input
//! files and cannot be changed. A snapshot that includes a compacted file therefore lists all of
//! its earlier files in its own header.

mod content;
mod reader;
mod stage;
mod writer;

pub(crate) use reader::{open, open_alone, scrub, snapshot_files};
pub(crate) use stage::{DiskStage, publish, reused_files_and_new_bytes};

use crate::EntryId;
use crate::snapshot::SnapshotFileId;

/// The name of a snapshot file. If `file` is an [`EntryId`], this is the newest file of the
/// snapshot that ends at that entry.
pub(crate) fn name(file: impl Into<SnapshotFileId>) -> String {
    let SnapshotFileId { last_included: EntryId { index, term }, compaction_count } = file.into();
    match compaction_count {
        0 => format!("snapshot-{index:020}-{term:020}.snap"),
        _ => format!("snapshot-{index:020}-{term:020}-{compaction_count}.snap"),
    }
}

/// The id of the snapshot file with this name.
pub(crate) fn file_id_of(file_name: &str) -> Option<SnapshotFileId> {
    let mut numbers = file_name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split('-');
    let last_included = EntryId::new(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    let id = SnapshotFileId {
        last_included,
        compaction_count: numbers.next().unwrap_or("0").parse().ok()?,
    };
    (name(id) == file_name).then_some(id)
}

/// Parses the name of a snapshot's newest file, and returns the last log entry that the snapshot
/// covers. Returns `None` for other names, including the output of a compaction, which is not a
/// snapshot by itself.
pub(crate) fn id_of(name: &str) -> Option<EntryId> {
    file_id_of(name).filter(|id| !id.is_compacted()).map(|id| id.last_included)
}
