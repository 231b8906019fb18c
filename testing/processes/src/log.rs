//! The file that captures the output of a process.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::wait::wait_for;

/// A log file. Its contents are printed if this value is dropped during a panic, so drop it before
/// its directory is removed.
pub struct Log(PathBuf);

impl Log {
    /// Names the file, which need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Opens the file for appending, so that a restart keeps the earlier output.
    pub fn open(&self) -> anyhow::Result<File> {
        let file = OpenOptions::new().create(true).append(true).open(&self.0);
        file.with_context(|| format!("cannot open {}", self.0.display()))
    }

    /// Redirects the standard output and standard error of `command` to the file.
    pub(crate) fn capture(&self, command: &mut Command) -> anyhow::Result<()> {
        command.stdout(self.open()?).stderr(self.open()?);
        Ok(())
    }

    /// Empties the file.
    pub fn clear(&self) -> anyhow::Result<()> {
        Ok(self.open()?.set_len(0)?)
    }

    /// The text so far. It is empty if no process has been started.
    pub fn text(&self) -> String {
        match fs::read(&self.0) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => panic!("cannot read {}: {error}", self.0.display()),
        }
    }

    /// Waits until the text contains `words`.
    #[track_caller]
    pub fn wait_for(&self, words: &str) {
        wait_for(words, || self.text().contains(words).then_some(()));
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(bytes) = fs::read(&self.0)
        {
            eprintln!("--- {}\n{}", self.0.display(), String::from_utf8_lossy(&bytes));
        }
    }
}
