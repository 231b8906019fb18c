//! The files of a student's crate, which `build.rs` has embedded in the executable, and the
//! functions that write them to disk. No function here overwrites a file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// Each file's path in the crate, and its text.
static FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/lab_files.rs"));

/// A file by which a student's crate is recognised.
const MARK: &str = "suites/lab/Cargo.toml";

/// The files of a new crate.
pub(crate) fn skeleton() -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().copied().filter(|(path, _)| !path.starts_with("answers/"))
}

/// The files of a new crate except for `src`, which is the student's.
pub(crate) fn scaffolding() -> impl Iterator<Item = (&'static str, &'static str)> {
    skeleton().filter(|(path, _)| !path.starts_with("src/"))
}

/// The files below `folder`, with their paths from there on.
pub(crate) fn below(folder: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().filter_map(move |&(path, text)| {
        Some((path.strip_prefix(folder)?.strip_prefix('/')?, text))
    })
}

/// The text of the skeleton's file of points.
pub(crate) fn points() -> &'static str {
    skeleton().find(|&(path, _)| path == "points.txt").expect("the skeleton has points").1
}

/// Writes `files` into `folder`. Fails at the first one that exists.
pub(crate) fn write<'a>(
    folder: &Path,
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> anyhow::Result<()> {
    for (path, text) in files {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| File::create_new(&path)?.write_all(text.as_bytes()))
            .with_context(|| format!("{} cannot be written", path.display()))?;
    }
    Ok(())
}

/// The root of the student's crate that the current directory is in, if it is in one.
pub(crate) fn current_crate() -> Option<PathBuf> {
    let here = std::env::current_dir().ok()?;
    let root = here.ancestors().find(|folder| folder.join("Cargo.toml").is_file())?;
    root.join(MARK).is_file().then(|| root.to_owned())
}
