//! Inputs: which files there are, how they are cut into pieces of equal work, and the text of a piece.
//!
//! ```
//! use std::io::BufRead as _;
//! use oarlock_mapreduce::engine::input;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let files = input::expand(&["Cargo.toml".into()])?;
//! let mut lines = 0;
//! for split in input::plan(&files, 64 << 20)? {
//!     for piece in &split.pieces {
//!         lines += piece.open()?.lines().count();
//!     }
//! }
//! assert!(lines > 10);
//! # Ok(())
//! # }
//! ```

mod compression;
mod plan;
#[cfg(test)]
mod tests;
mod text;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

pub use compression::Packing;
pub use plan::{Piece, Split, plan};
pub use text::{Text, read};

use super::Error;

/// The name that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

/// A file to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputFile {
    /// Where it is; `-` is standard input.
    pub path: PathBuf,
    /// Its length, unless it is a pipe, a device or standard input, which can be read once and from the beginning only.
    /// Files of the system that say they are empty (`/proc/cpuinfo`) have none either.
    pub bytes: Option<u64>,
    /// How it is packed, if it has a length. Of other inputs this is found out as they are read.
    pub packing: Packing,
}

/// The files that `paths` name, in this order. A folder stands for its files and those of its folders, by name; names that
/// begin with a dot are left out, as `*` leaves them out.
pub fn expand(paths: &[PathBuf]) -> Result<Vec<InputFile>, Error> {
    let mut files = Vec::new();
    for path in paths {
        if path == Path::new(STANDARD_INPUT) {
            files.push(InputFile { path: path.clone(), bytes: None, packing: Packing::Plain });
        } else {
            add(path, &mut files).map_err(|(path, error)| Error::Input { path, error })?;
        }
    }
    Ok(files)
}

fn add(path: &Path, files: &mut Vec<InputFile>) -> Result<(), (PathBuf, io::Error)> {
    let here = |error| (path.to_owned(), error);
    let metadata = fs::metadata(path).map_err(here)?;
    if metadata.is_dir() {
        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = entries.map_err(here)?;
        entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            // A link to a folder may lead in a circle.
            let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
            if !(is_link && path.is_dir()) {
                add(&path, files)?;
            }
        }
        return Ok(());
    }
    let is_sized = metadata.is_file() && metadata.len() > 0;
    let bytes = is_sized.then_some(metadata.len());
    let packing = if is_sized {
        let mut start = [0; 4];
        let read = File::open(path).and_then(|file| file.read_at(&mut start, 0)).map_err(here)?;
        Packing::of(&start[..read])
    } else {
        Packing::Plain
    };
    files.push(InputFile { path: path.to_owned(), bytes, packing });
    Ok(())
}
