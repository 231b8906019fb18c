//! `oarlock lab new`: writes a crate in which a student does the labs.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use oarlock_cli::output;

use super::files;

/// Write a crate in which to do the labs.
///
/// The crate has a skeleton and a page of tasks for each part, and the test suites with their
/// sources. It holds no answer. Its first build fetches a few small crates, such as serde.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The folder for the crate. It must be new or empty, except for `.git`.
    dir: PathBuf,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let dir = args.dir.display();
    let is_free = is_free(&args.dir).with_context(|| format!("{dir} cannot hold the crate"))?;
    ensure!(is_free, "{dir} is not empty, and nothing was written; name a new folder");

    files::write(&args.dir, files::skeleton())?;
    output::say(format_args!(
        "The crate is in {dir}. Read its README.md, and then tasks/2A.md. In that folder,\n\n    \
         cargo test 2a\n\nruns the first tests of Raft, and each says what is missing."
    ))?;
    Ok(())
}

fn is_free(dir: &Path) -> io::Result<bool> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.all(|entry| entry.is_ok_and(|it| it.file_name() == ".git"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}
