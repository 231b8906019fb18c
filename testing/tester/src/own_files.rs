//! Simulates a crash for a state machine that keeps its own files.

use std::path::Path;
use std::{fs, io};

/// Drops `process`, and undoes whatever its destructors write to `dir`, because a killed process runs no destructors.
pub(crate) fn kill<P>(process: P, dir: &Path) -> io::Result<()> {
    let aside = tempfile::tempdir()?;
    let copy = aside.path().join("copy");
    copy_tree(dir, &copy)?;
    drop(process);
    fs::remove_dir_all(dir)?;
    fs::rename(copy, dir)
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
