//! The folder that tasks write into, and the names there.
//!
//! A file appears by rename when it is whole. Each attempt has files of its own, so that a reduce task reads what one attempt
//! at each map task wrote, whatever others write meanwhile.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A file of a job that others may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FileName {
    /// Piece `piece` of the input of a map task.
    Input { map: u32, piece: u32 },
    /// What an attempt at a map task wrote for a reduce task.
    Intermediate { map: u32, attempt: u32, reduce: u32 },
    /// What an attempt at a reduce task wrote.
    Output { reduce: u32, attempt: u32 },
}

/// Where the tasks of a process write.
#[derive(Clone, Debug)]
pub(super) struct Folder(PathBuf);

impl Folder {
    /// The folder at `path`, which is made if it is not there.
    pub(super) fn new(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    /// Where it is.
    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Where an output file is once the job is done: `mr-out-Y`.
    pub(super) fn output(&self, reduce: u32) -> PathBuf {
        self.0.join(format!("mr-out-{reduce}"))
    }

    /// Where a file is that a task wrote here.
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

    /// A new file that [`publish`](Self::publish) gives its name.
    pub(super) fn begin(&self, name: FileName) -> io::Result<Unnamed> {
        let mut partial = self.file(name).into_os_string();
        partial.push(format!(".{}.partial", std::process::id()));
        let partial = PathBuf::from(partial);
        // A combined file is read before it is published.
        let mut options = File::options();
        let file = options.read(true).write(true).create(true).truncate(true).open(&partial)?;
        Ok(Unnamed { file, partial, path: self.file(name) })
    }
}

/// A file that is being written. Dropped, it is removed.
pub(super) struct Unnamed {
    pub(super) file: File,
    partial: PathBuf,
    path: PathBuf,
}

impl Unnamed {
    /// The file, to be read from its beginning. It is never published.
    pub(super) fn read_back(self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }

    /// Gives the file its name: it is whole.
    pub(super) fn publish(self) -> io::Result<PathBuf> {
        fs::rename(&self.partial, &self.path)?;
        Ok(self.path.clone())
    }
}

impl Drop for Unnamed {
    fn drop(&mut self) {
        // After a rename there is none.
        let _ = fs::remove_file(&self.partial);
    }
}

impl io::Write for Unnamed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
