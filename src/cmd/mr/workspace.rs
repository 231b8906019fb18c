//! The folders of a job: one for its files while it runs, and the one that it writes.
//!
//! `--output DIR` appears by rename when all of it is there. Until then the job's files are in `.DIR.job` beside it, so that the
//! same command goes on where an earlier one was stopped.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use crate::cmd::shared::process::output;

/// Says which job a folder belongs to.
const JOB: &str = "job";
/// Locked by the process whose job it is.
const LOCK: &str = "lock";
const LOG: &str = "log";

/// Where a job's files are, and where its output goes.
pub(super) struct Workspace {
    folder: PathBuf,
    /// `None`: to standard output.
    target: Option<PathBuf>,
    /// Removed in the end: without a target there is nothing to go on with.
    _temporary: Option<tempfile::TempDir>,
    _lock: Option<File>,
}

impl Workspace {
    /// Checks that `target` can be written.
    pub(super) fn new(target: Option<&Path>, force: bool) -> anyhow::Result<Self> {
        let Some(target) = target else {
            let temporary = tempfile::Builder::new().prefix("oarlock-mr-").tempdir();
            let temporary = temporary.context("there is no room for temporary files")?;
            let folder = temporary.path().to_owned();
            return Ok(Self { folder, target: None, _temporary: Some(temporary), _lock: None });
        };
        let shown = target.display();
        let name =
            target.file_name().with_context(|| format!("{shown} is no name for a folder"))?;
        if fs::symlink_metadata(target).is_ok() {
            ensure!(
                force,
                "{shown} is there already: choose another folder, or replace it with --force"
            );
            check_is_output(target)?;
        }
        let mut own = std::ffi::OsString::from(".");
        own.push(name);
        own.push(".job");
        let folder = target.with_file_name(own);
        fs::create_dir_all(&folder).with_context(|| format!("{shown} cannot be written"))?;
        let lock = File::create(folder.join(LOCK))?;
        ensure!(lock.try_lock().is_ok(), "another job is writing {shown}");
        Ok(Self { folder, target: Some(target.to_owned()), _temporary: None, _lock: Some(lock) })
    }

    /// The folder of the job's files.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder of its log, if it has one on disk. What an earlier job has left is removed, unless it was the same: `job` tells
    /// them apart.
    pub(super) fn log(&self, job: u64) -> io::Result<Option<PathBuf>> {
        if self.target.is_none() {
            return Ok(None);
        }
        let (note, job) = (self.folder.join(JOB), job.to_string());
        if fs::read_to_string(&note).ok().as_deref() != Some(&job) {
            for entry in fs::read_dir(&self.folder)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())?;
                } else if entry.file_name() != LOCK {
                    fs::remove_file(entry.path())?;
                }
            }
            fs::write(note, job)?;
        }
        Ok(Some(self.folder.join(LOG)))
    }

    /// Hands the output over and removes everything else. Files without content are left out; the others are numbered.
    pub(super) fn publish(self, files: &[PathBuf]) -> anyhow::Result<()> {
        let mut full = Vec::new();
        for file in files {
            if fs::metadata(file).with_context(|| file.display().to_string())?.len() > 0 {
                full.push(file);
            }
        }
        let Some(target) = &self.target else {
            let mut out = io::stdout().lock();
            for file in full {
                match io::copy(&mut File::open(file)?, &mut out) {
                    // The reader has seen enough.
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                    copied => copied.context("standard output takes nothing more")?,
                };
            }
            return Ok(());
        };
        let shown = target.display();
        // An earlier process may have been killed here: so the files stay where they are until the end.
        let whole = self.folder.join("output");
        if whole.exists() {
            fs::remove_dir_all(&whole)?;
        }
        fs::create_dir(&whole)?;
        for (nth, file) in full.iter().enumerate() {
            let part = whole.join(format!("part-{nth:05}"));
            // Some file systems have no links.
            fs::hard_link(file, &part).or_else(|_| fs::copy(file, &part).map(drop))?;
        }
        File::open(&whole)?.sync_all()?;
        if fs::symlink_metadata(target).is_ok() {
            check_is_output(target)?;
            fs::rename(target, self.folder.join("replaced"))?;
        }
        fs::rename(&whole, target).with_context(|| format!("{shown} cannot be written"))?;
        self.remove();
        output::remark(format!("{shown} has {} files", full.len()));
        Ok(())
    }

    /// Removes the job's files.
    pub(super) fn remove(&self) {
        if self.target.is_none() {
            return;
        }
        // A worker that was late may write another file meanwhile.
        let mut tries = std::iter::repeat_with(|| fs::remove_dir_all(&self.folder)).take(3);
        if !tries.any(|removed| removed.is_ok()) {
            output::remark(format!("{} cannot be removed", self.folder.display()));
        }
    }
}

/// Refuses to replace a folder that no job has written.
fn check_is_output(folder: &Path) -> anyhow::Result<()> {
    let shown = folder.display();
    let entries = fs::read_dir(folder).with_context(|| format!("{shown} is no folder"))?;
    for entry in entries {
        let name = entry?.file_name();
        if !name.to_string_lossy().starts_with("part-") {
            bail!("{shown} is not replaced: {} in it is not the output of a job", name.display());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_output_of_a_job_is_replaced_and_only_when_told() {
        let temporary = tempfile::tempdir().unwrap();
        let target = temporary.path().join("out");
        fs::create_dir(&target).unwrap();
        let error = |force| Workspace::new(Some(&target), force).err().unwrap().to_string();
        assert!(error(false).contains("--force"));
        fs::write(target.join("thesis.txt"), "mine").unwrap();
        assert!(error(true).contains("thesis.txt"));
        fs::rename(target.join("thesis.txt"), target.join("part-00000")).unwrap();
        let workspace = Workspace::new(Some(&target), true).unwrap();
        let files = ["", "b\n"].map(|text| {
            let path = workspace.folder().join(format!("mr-out-{}", text.len()));
            fs::write(&path, text).unwrap();
            path
        });
        workspace.publish(&files).unwrap();
        assert_eq!(fs::read(target.join("part-00000")).unwrap(), b"b\n");
        assert_eq!(fs::read_dir(&target).unwrap().count(), 1);
        assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 1, "nothing else stays");
    }
}
