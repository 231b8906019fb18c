//! Builds a `src` folder, such as a student's submission, against fresh copies of the test suites.
//! The crate for that build is kept inside the log folder, so that the next build can reuse the
//! compiled suites and dependencies.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use oarlock_cli::output;

use super::files;
use crate::binary::{self, Built};

/// Calls `fill` to write the sources into a folder, builds them, and copies the test binary into
/// `scratch`. Builds with the same `logs` folder share one crate, and so run one at a time.
pub(super) fn build(
    logs: &Path,
    scratch: &Path,
    fill: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<Built> {
    let folder = logs.join(format!("build-{:x}", scaffolding_hash()));
    let lock = fs::create_dir_all(&folder).and_then(|()| File::create(folder.join("lock")));
    let lock = lock.with_context(|| format!("{} cannot be created", folder.display()))?;
    if lock.try_lock().is_err() {
        output::remark("waiting for another build");
        lock.lock()?;
    }

    restore_scaffolding(&folder)?;
    let sources = folder.join("src");
    remove(&sources)?;
    fill(&sources)?;
    let built = binary::build_isolated(&folder);
    // The sources may be the answer, or those of another student.
    remove(&sources)?;

    let built = built?;
    let Built::Binary(binary) = built else { return Ok(built) };
    let copy = scratch.join("labs");
    fs::copy(&binary, &copy).with_context(|| format!("{} cannot be copied", binary.display()))?;
    Ok(Built::Binary(copy))
}

fn remove(folder: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("{} cannot be removed", folder.display())),
    }
}

/// A hash that distinguishes the suites of this program from those of other versions.
fn scaffolding_hash() -> u64 {
    let mut hasher = DefaultHasher::new();
    files::scaffolding().for_each(|file| file.hash(&mut hasher));
    hasher.finish()
}

/// Writes each file of the suites that is missing or has been changed. Unchanged files keep their
/// modification times, so cargo does not compile them again.
fn restore_scaffolding(folder: &Path) -> anyhow::Result<()> {
    let differs = |(path, text): &(&str, &str)| {
        !fs::read(folder.join(path)).is_ok_and(|found| found == text.as_bytes())
    };
    for (path, text) in files::scaffolding().filter(differs) {
        // Ignore an error here. If the file cannot be removed, the write below fails too, and its
        // error names the file.
        _ = fs::remove_file(folder.join(path));
        files::write(folder, [(path, text)])?;
    }
    Ok(())
}
