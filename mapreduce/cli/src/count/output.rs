//! Writes the result to standard output, or atomically to a file.

use std::fs::{Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::inputs::{check_writable, folder_of};

/// The name of the result if the output is a folder. The lab's reduce tasks use such names, too.
const NAME_IN_FOLDER: &str = "mr-out-0";

/// The permissions of the output file before the umask is applied. They are set explicitly because the output starts as
/// a temporary file, which by default only its owner can read.
const NEW_FILE_MODE: u32 = 0o666;

pub(super) struct Output {
    /// `None` stands for standard output.
    path: Option<PathBuf>,
    may_replace: bool,
}

impl Output {
    /// Fails early if the file exists and may not be replaced, or if its folder is not writable.
    pub(super) fn new(path: Option<&Path>, may_replace: bool) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self { path: None, may_replace }) };
        let is_folder = path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
        let path = if is_folder { path.join(NAME_IN_FOLDER) } else { path.to_owned() };
        let folder = folder_of(&path);

        let is_free = may_replace || path.symlink_metadata().is_err();
        ensure!(is_free, "{} already exists; use --force to replace it", path.display());
        ensure!(folder.is_dir(), "{}: there is no such folder to write to", folder.display());
        check_writable(folder).with_context(|| format!("{} cannot be written", path.display()))?;

        Ok(Self { path: Some(path), may_replace })
    }

    /// The file of the result, unless the result goes to standard output.
    pub(super) fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Calls `write` to write the result. A file is written under a temporary name, and then
    /// renamed.
    pub(super) fn write_whole(
        &self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let Some(path) = &self.path else {
            let mut out = io::stdout().lock();
            return match write(&mut out).and_then(|()| out.flush()) {
                // It is not an error if the reader closes the pipe early, as `head` does.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
                written => written.context("the result cannot be written"),
            };
        };

        let failed = || format!("{} cannot be written", path.display());
        let mut file = tempfile::Builder::new()
            .prefix(".mr-count-")
            .permissions(Permissions::from_mode(NEW_FILE_MODE))
            .tempfile_in(folder_of(path))
            .with_context(failed)?;
        if let Some(replaced) = path.metadata().ok().filter(Metadata::is_file) {
            file.as_file().set_permissions(replaced.permissions()).with_context(failed)?;
        }
        write(file.as_file_mut()).with_context(failed)?;

        let renamed =
            if self.may_replace { file.persist(path) } else { file.persist_noclobber(path) };
        renamed.with_context(failed)?;
        Ok(())
    }
}
