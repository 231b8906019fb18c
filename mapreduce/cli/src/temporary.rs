//! A temporary folder that is removed even if the program is killed.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// A cleanup script. It waits until its standard input closes, which happens however this program
/// exits, and then removes the folder `$1`.
const CLEANUP_SCRIPT: &str = r#"read -r _; rm -rf -- "$1""#;

pub(super) struct TemporaryFolder {
    folder: TempDir,
    janitor: Child,
}

impl TemporaryFolder {
    /// Creates a folder in `parent`, or in the system's folder for temporary files.
    pub(super) fn new(parent: Option<&Path>) -> io::Result<Self> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let folder = tempfile::Builder::new().prefix("oarlock-mr-").tempdir_in(parent)?;

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", CLEANUP_SCRIPT, "sh"]).arg(folder.path());
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Run the cleanup shell in its own process group, so that it survives a signal to this program's group, such as
        // Ctrl-C.
        let janitor = shell.process_group(0).spawn()?;
        Ok(Self { folder, janitor })
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // `wait` closes the janitor's standard input.
        let _ = self.janitor.wait();
    }
}
