//! The folder that tasks write into, and the names of the files in it.
//!
//! A file is written under a temporary name, and renamed once it is complete. A task may be run several times, even
//! concurrently, and each such *attempt* has its own file names. A reduce task therefore reads the output of exactly
//! one attempt of each map task, even while other attempts are still writing.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A file of a job that other processes may fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FileName {
    /// The input file that holds piece number `piece` of a map task.
    Input { map: u32, piece: u32 },
    /// The records that an attempt at a map task wrote for one reduce task.
    Intermediate { map: u32, attempt: u32, reduce: u32 },
    /// The output of an attempt at a reduce task.
    Output { reduce: u32, attempt: u32 },
}

/// The folder that the tasks of one process write into.
#[derive(Clone, Debug)]
pub(super) struct Folder(PathBuf);

impl Folder {
    /// Opens the folder at `path`, and creates it if it is missing.
    pub(super) fn new(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// The path of a reduce task's output once the job is done: `mr-out-Y`.
    pub(super) fn output(&self, reduce: u32) -> PathBuf {
        self.0.join(format!("mr-out-{reduce}"))
    }

    /// The path of a file that a task has published in this folder.
    pub(super) fn file(&self, name: FileName) -> PathBuf {
        let name = match name {
            FileName::Intermediate { map, attempt: 0, reduce } => format!("mr-{map}-{reduce}"),
            FileName::Intermediate { map, attempt, reduce } => {
                format!("mr-{map}-{reduce}.{attempt}")
            }
            FileName::Output { reduce, attempt } => format!(".mr-out-{reduce}.{attempt}"),
            FileName::Input { map, piece } => format!(".input-{map}-{piece}"),
        };
        self.0.join(name)
    }

    /// Creates a file under a temporary name. [`PartialFile::publish`] renames it to `name`.
    pub(super) fn create(&self, name: FileName) -> io::Result<PartialFile> {
        let final_path = self.file(name);
        let mut temporary_path = final_path.clone().into_os_string();
        temporary_path.push(format!(".{}.partial", std::process::id()));

        // Opened for reading too, because a combiner reads the file before it is published.
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        let file = options.open(&temporary_path)?;

        Ok(PartialFile { file, temporary_path: temporary_path.into(), final_path })
    }
}

/// A file that is being written. It is removed if it is dropped before it is published.
pub(super) struct PartialFile {
    pub(super) file: File,
    temporary_path: PathBuf,
    final_path: PathBuf,
}

impl PartialFile {
    /// Removes the file's name and returns the open file, positioned at its start.
    pub(super) fn read_back(self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }

    /// Gives the complete file its final name.
    pub(super) fn publish(self) -> io::Result<()> {
        fs::rename(&self.temporary_path, &self.final_path)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Fails if the file was published, which is fine.
        let _ = fs::remove_file(&self.temporary_path);
    }
}

impl io::Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
