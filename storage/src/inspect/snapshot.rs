//! Checks one snapshot file, without the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Defect;
use crate::disk::files::{File, Files};
use crate::disk::snapshot;
use crate::format::{
    BlockError, CHUNK_BYTES, FOOTER_BYTES, HEAD_BYTES, SnapshotFooter, SnapshotHead,
};
use crate::fs::RealFs;
use crate::{EntryId, StorageError};

/// The content of a snapshot file, and its defects.
#[derive(Clone, Debug, Default)]
pub struct SnapshotReport {
    /// The cluster it was made in.
    pub cluster_id: Option<u64>,
    /// The last entry it covers.
    pub last_included: Option<EntryId>,
    /// For an incremental snapshot, the last log entry of the earlier snapshot on which it builds.
    /// The files of that earlier snapshot hold the first part of the content.
    pub below: Option<EntryId>,
    /// The length of its content.
    pub content_bytes: Option<u64>,
    /// The length of the configuration in it.
    pub configuration_bytes: Option<u32>,
    /// The CRC of the file's footer. The log stores it to identify this file. Equal files have the
    /// same checksum on every node.
    pub checksum: Option<u32>,
    /// The defects, with one for each corrupt chunk.
    pub defects: Vec<Defect>,
}

/// Reads all of the snapshot file at `path`.
pub fn inspect_snapshot(path: &Path) -> Result<SnapshotReport, StorageError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let files = Files::new(Arc::new(RealFs), dir.unwrap_or_else(|| Path::new(".")));
    check_file(&files, &name.unwrap_or_default())
}

/// The total size of the snapshot files in `dir`, including those that are still being written.
#[doc(hidden)]
pub fn snapshot_bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let snapshot_files =
        entries.filter(|entry| entry.file_name().to_string_lossy().contains(".snap"));
    snapshot_files.filter_map(|entry| Some(entry.metadata().ok()?.len())).sum()
}

/// The defects of the snapshot file `name`, which must belong to the cluster `cluster_id`.
pub(super) fn defects_of_snapshot(
    files: &Files,
    name: &str,
    cluster_id: Option<u64>,
) -> Result<Vec<Defect>, StorageError> {
    let mut report = check_file(files, name)?;
    let is_another = |found: u64| cluster_id.is_some_and(|expected| expected != found);
    if report.cluster_id.is_some_and(is_another) {
        let what = "it is of another cluster".to_owned();
        report.defects.push(Defect { path: files.path(name), offset: 0, what });
    }
    Ok(report.defects)
}

fn check_file(files: &Files, name: &str) -> Result<SnapshotReport, StorageError> {
    let path = files.path(name);
    let mut report = SnapshotReport::default();
    let file = files.open(name, crate::fs::OpenMode::Read)?;
    let len = file.len()?;
    if len < (HEAD_BYTES + FOOTER_BYTES) as u64 {
        report.add(&path, len, "it is cut short");
        return Ok(report);
    }

    let head = SnapshotHead::decode(&file.read_at(0, HEAD_BYTES as u64)?);
    match &head {
        Ok(head) => {
            report.below = head.below.references().last().map(|below| below.id.last_included);
            report.cluster_id = Some(head.cluster_id);
            report.last_included = Some(head.id.last_included);
            if snapshot::file_id_of(name).is_some_and(|named| named != head.id) {
                report.add(&path, 0, "it is another snapshot than its name says");
            }
        }
        Err(fault) => {
            report.add(&path, 0, format!("the head: {fault}"));
            if let BlockError::Newer(_) = fault {
                return Ok(report);
            }
        }
    }

    let footer_at = len - FOOTER_BYTES as u64;
    match SnapshotFooter::decode(&file.read_at(footer_at, FOOTER_BYTES as u64)?) {
        Ok((footer, checksum)) => {
            report.checksum = Some(checksum);
            report.check_table_and_content(&file, &path, len, (head.ok(), footer))?;
        }
        Err(fault) => report.add(&path, footer_at, format!("the footer: {fault}")),
    }
    Ok(report)
}

impl SnapshotReport {
    fn add(&mut self, path: &Path, offset: u64, what: impl Into<String>) {
        self.defects.push(Defect { path: PathBuf::from(path), offset, what: what.into() });
    }

    /// Checks the table and the content, whose lengths are in `footer`.
    fn check_table_and_content(
        &mut self,
        file: &File,
        path: &Path,
        len: u64,
        (head, footer): (Option<SnapshotHead>, SnapshotFooter),
    ) -> Result<(), StorageError> {
        self.content_bytes = Some(footer.content_bytes);
        self.configuration_bytes = Some(footer.configuration_bytes);
        let footer_at = len - FOOTER_BYTES as u64;
        if *self.last_included.get_or_insert(footer.last_included) != footer.last_included {
            self.add(path, footer_at, "head and footer are of two snapshots");
        }

        if footer.file_bytes() != Some(len) {
            self.add(path, footer_at, "the file is not as long as its footer says");
            return Ok(());
        }

        let table_at = footer.table_at().expect("it ends before the file does");
        let table = file.read_at(table_at, footer.table_bytes())?;
        if head.is_some_and(|head| head.table_crc(&table) != footer.table_crc) {
            self.add(path, table_at, "the table of checksums is wrong");
            return Ok(());
        }

        let crcs = &table[footer.configuration_bytes as usize..];
        let mut at = HEAD_BYTES as u64;
        for crc in crcs.as_chunks::<4>().0 {
            let piece = file.read_at(at, (table_at - at).min(CHUNK_BYTES as u64))?;
            if crc32fast::hash(&piece).to_le_bytes() != *crc {
                self.add(path, at, "the checksum of the content does not match");
            }
            at += piece.len() as u64;
        }
        Ok(())
    }
}
