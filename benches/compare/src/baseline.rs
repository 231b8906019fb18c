//! The baseline of logs: one write and one `fdatasync` a batch, into a file that was filled with zeros.
//!
//! At the end of its file, it either starts over on the same blocks, or grows by a new file of zeros.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::log::{Log, value};

/// The size of the file that is reused.
const REUSED_BYTES: u64 = 64 << 20;
/// The size of each file of a growing baseline, which is that of Oarlock's segments.
const GROWN_BYTES: u64 = 16 << 20;

/// One write and one sync a batch.
pub struct Baseline {
    dir: PathBuf,
    file: File,
    file_bytes: u64,
    /// The number of files filled so far, or `None` if the one file is reused.
    files: Option<u64>,
    at: u64,
    value_bytes: usize,
    batch: Vec<u8>,
}

impl Baseline {
    /// A baseline that reuses one file.
    pub fn reused(dir: &Path, value_bytes: usize) -> Self {
        Self::new(dir, value_bytes, REUSED_BYTES, None)
    }

    /// A baseline that fills one new file after another.
    pub fn growing(dir: &Path, value_bytes: usize) -> Self {
        Self::new(dir, value_bytes, GROWN_BYTES, Some(0))
    }

    fn new(dir: &Path, value_bytes: usize, file_bytes: u64, files: Option<u64>) -> Self {
        let name = if files.is_some() { "growing-0" } else { "baseline" };
        let file = zero_filled(&dir.join(name), file_bytes);
        let batch = Vec::new();
        Self { dir: dir.into(), file, file_bytes, files, at: 0, value_bytes, batch }
    }
}

fn zero_filled(path: &Path, file_bytes: u64) -> File {
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(path);
    let file = file.expect("a new file");
    let zeros = vec![0; 1 << 20];
    for at in (0..file_bytes).step_by(zeros.len()) {
        file.write_all_at(&zeros, at).expect("room for the baseline");
    }
    file.sync_all().expect("a disk that syncs");
    file
}

impl Log for Baseline {
    fn append(&mut self, count: u64) {
        let len = count as usize * self.value_bytes;
        if self.batch.len() != len {
            self.batch = value(len);
        }
        if self.at + len as u64 > self.file_bytes {
            self.at = 0;
            if let Some(files) = &mut self.files {
                *files += 1;
                let path = self.dir.join(format!("growing-{files}"));
                self.file = zero_filled(&path, self.file_bytes);
            }
        }
        self.file.write_all_at(&self.batch, self.at).expect("room was made");
        self.file.sync_data().expect("a disk that syncs");
        self.at += len as u64;
    }

    fn compact(&mut self) {}
}
