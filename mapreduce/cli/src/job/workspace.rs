//! The folder that holds a job's files while it runs, and the publishing of its output.
//!
//! With `--output DIR`, the workspace is the folder `.DIR.job` next to `DIR`. It is kept if the job is stopped or
//! fails, so that the job can resume. `DIR` itself is created by an atomic rename when the output is complete. Without
//! `--output`, the workspace is a temporary folder, and the output goes to standard output.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::output;

use super::identity::{Identity, StoppedJob};
use crate::temporary::TemporaryFolder;

/// The file with the job's [`Identity`].
const IDENTITY: &str = "job";
/// The file that the job's process keeps locked.
const LOCK: &str = "lock";
/// The folder of the job's log.
const LOG: &str = "log";
/// The folder for the copies of standard input and of pipes.
const COPIES: &str = "streams";

/// The number of attempts to remove the workspace. An attempt can fail if a worker that is still running adds a file at
/// the same time.
const REMOVE_TRIES: usize = 3;

pub(super) struct Workspace {
    folder: PathBuf,
    destination: Destination,
}

/// Where the output goes.
enum Destination {
    Stdout { _temporary: TemporaryFolder },
    Folder { target: PathBuf, _lock: File },
}

impl Workspace {
    /// Opens the workspace for the output folder `target`, and checks that `target` may be written.
    pub(super) fn new(target: Option<&Path>, force: bool) -> anyhow::Result<Self> {
        let Some(target) = target else {
            let temporary =
                TemporaryFolder::new(None).context("cannot create a temporary folder")?;
            let folder = temporary.path().to_owned();
            return Ok(Self { folder, destination: Destination::Stdout { _temporary: temporary } });
        };

        let shown = target.display();
        let name =
            target.file_name().with_context(|| format!("{shown} is not a valid folder name"))?;
        if fs::symlink_metadata(target).is_ok() {
            ensure!(
                force,
                "{shown} already exists: choose another folder, or replace it with --force"
            );
            check_is_output(target)?;
        }

        let mut hidden_name = OsString::from(".");
        hidden_name.push(name);
        hidden_name.push(".job");
        let folder = target.with_file_name(hidden_name);
        fs::create_dir_all(&folder).with_context(|| format!("{shown} cannot be written"))?;

        let lock = File::create(folder.join(LOCK))?;
        ensure!(lock.try_lock().is_ok(), "another job is writing {shown}");
        Ok(Self {
            folder,
            destination: Destination::Folder { target: target.to_owned(), _lock: lock },
        })
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder for the copies of streams. [`clear`](Self::clear) keeps it.
    pub(super) fn copies(&self) -> PathBuf {
        self.folder.join(COPIES)
    }

    /// The folder of the job's log. `None` for a temporary workspace, whose job cannot resume.
    pub(super) fn log(&self) -> Option<PathBuf> {
        matches!(self.destination, Destination::Folder { .. }).then(|| self.folder.join(LOG))
    }

    /// Whether a job has begun here, and can resume.
    pub(super) fn is_resumable(&self) -> bool {
        self.log().is_some() && self.folder.join(IDENTITY).exists()
    }

    /// The job that an earlier command has left here.
    pub(super) fn stopped_job(&self) -> StoppedJob {
        let text = fs::read_to_string(self.folder.join(IDENTITY));
        text.map_or(StoppedJob::None, |text| StoppedJob::parse(&text))
    }

    /// Stores the identity of the job that runs here.
    pub(super) fn store_identity(&self, identity: &Identity) -> io::Result<()> {
        let partial = self.folder.join(IDENTITY).with_extension("partial");
        fs::write(&partial, serde_json::to_vec_pretty(identity)?)?;
        fs::rename(partial, self.folder.join(IDENTITY))
    }

    /// Removes the files of an earlier job.
    pub(super) fn clear(&self) -> io::Result<()> {
        // Remove the identity first, so that a partly cleared workspace is never resumed.
        if self.folder.join(IDENTITY).exists() {
            fs::remove_file(self.folder.join(IDENTITY))?;
        }
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_name() == LOCK || entry.file_name() == COPIES {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Delivers the output `files`, except for the empty ones, and removes the workspace.
    pub(super) fn publish(&self, files: &[PathBuf]) -> anyhow::Result<()> {
        let mut parts = Vec::new();
        for file in files {
            if fs::metadata(file).with_context(|| file.display().to_string())?.len() > 0 {
                parts.push(file.as_path());
            }
        }

        match &self.destination {
            Destination::Stdout { .. } => print(&parts)?,
            Destination::Folder { target, .. } => {
                self.publish_folder(&parts, target)?;
                let files = if parts.len() == 1 { "file" } else { "files" };
                output::remark(format!("{} has {} {files}", target.display(), parts.len()));
            }
        }
        self.remove();
        Ok(())
    }

    /// Makes `parts` appear as `part-00000`, `part-00001` and so on in the folder `target`.
    fn publish_folder(&self, parts: &[&Path], target: &Path) -> anyhow::Result<()> {
        // Hard-link the files instead of moving them. If the process is killed here, the originals are still in place,
        // and the job can resume.
        let staged = self.folder.join("output");
        if staged.exists() {
            fs::remove_dir_all(&staged)?;
        }
        fs::create_dir(&staged)?;
        for (number, file) in parts.iter().enumerate() {
            let part = staged.join(format!("part-{number:05}"));
            // Some file systems have no links.
            fs::hard_link(file, &part).or_else(|_| fs::copy(file, &part).map(drop))?;
        }
        File::open(&staged)?.sync_all()?;

        if fs::symlink_metadata(target).is_ok() {
            check_is_output(target)?;
            fs::rename(target, self.folder.join("replaced"))?;
        }
        fs::rename(&staged, target)
            .with_context(|| format!("{} cannot be written", target.display()))
    }

    /// Removes the workspace with all its files.
    pub(super) fn remove(&self) {
        let is_removed = |_| fs::remove_dir_all(&self.folder).is_ok() || !self.folder.exists();
        if !(0..REMOVE_TRIES).any(is_removed) {
            output::remark(format!("{} cannot be removed", self.folder.display()));
        }
    }
}

/// Copies `files` to standard output.
fn print(files: &[&Path]) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    for file in files {
        match io::copy(&mut File::open(file)?, &mut stdout) {
            // The reader has stopped reading, as `head` does.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            copied => copied.context("cannot write to standard output")?,
        };
    }
    Ok(())
}

/// Refuses to replace a folder that holds anything but the output of a job.
fn check_is_output(folder: &Path) -> anyhow::Result<()> {
    let shown = folder.display();
    for entry in fs::read_dir(folder).with_context(|| format!("{shown} is not a folder"))? {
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
    fn only_the_output_of_a_job_is_replaced_and_only_with_force() {
        let temporary = tempfile::tempdir().unwrap();
        let target = temporary.path().join("out");
        let error = |force| Workspace::new(Some(&target), force).err().unwrap().to_string();

        fs::create_dir(&target).unwrap();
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
        assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 1, "the workspace is gone");
    }
}
