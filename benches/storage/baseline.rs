//! The disk baseline: what a durable write costs on this disk and file system without any engine.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A file that was filled with zeros. Each batch takes one write and one `fdatasync`. At the end of
/// the file, writing starts over on the blocks that the file already has.
pub(crate) struct DiskBaseline {
    file: File,
    file_bytes: u64,
    at: u64,
}

impl DiskBaseline {
    pub(crate) fn new(dir: &Path, file_bytes: u64) -> Self {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(true);
        let file = file.open(dir.join("baseline")).expect("a file");

        let zeros = vec![0; 1 << 20];
        for at in (0..file_bytes).step_by(zeros.len()) {
            file.write_all_at(&zeros, at).expect("room for the baseline");
        }
        file.sync_all().expect("a disk that syncs");
        Self { file, file_bytes, at: 0 }
    }

    /// Makes one batch durable.
    pub(crate) fn append(&mut self, batch: &[u8]) {
        let len = batch.len() as u64;
        if self.at + len > self.file_bytes {
            self.at = 0;
        }
        self.file.write_all_at(batch, self.at).expect("room was made");
        self.file.sync_data().expect("a disk that syncs");
        self.at += len;
    }
}
