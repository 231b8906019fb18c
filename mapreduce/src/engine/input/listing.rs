//! Turns the paths that a user names into a list of files, and records each name that is skipped.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirEntry, Metadata};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::file::{InputFile, STANDARD_INPUT};
use crate::engine::Error;

/// Hadoop and Spark put a file of this name beside the output of a finished job.
const SUCCESS_MARKER: &str = "_SUCCESS";

/// The files that some paths stand for.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The files to read, in order.
    pub files: Vec<InputFile>,
    /// The files and folders that were found and are not read.
    pub skipped: Vec<Skipped>,
}

/// A file or folder that is not read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// Its path.
    pub path: PathBuf,
    /// Why it is not read.
    pub reason: SkipReason,
}

/// Why a file or folder is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SkipReason {
    /// Its name begins with a dot.
    Hidden,
    /// It is a non-empty `_SUCCESS` file. An empty one is skipped without being reported.
    SuccessMarker,
    /// The job writes to it.
    Output,
    /// It is a symbolic link to a folder that is read anyway, or to a folder above the link.
    RepeatedFolder,
    /// It is a pipe, a socket or a device, and reading it might never end.
    Special,
}

/// The files that `paths` stand for; see [`list`].
pub fn expand(paths: &[PathBuf]) -> Result<Vec<InputFile>, Error> {
    Ok(list(paths, &[])?.files)
}

/// Lists the files that `paths` stand for, in this order. A folder stands for its files and those
/// of its subfolders, sorted by name, except for those that have a [`SkipReason`].
///
/// `outputs` are the files and folders that the job writes to. They are skipped inside folders,
/// as is the file that standard output is redirected to.
pub fn list(paths: &[PathBuf], outputs: &[&Path]) -> Result<Listing, Error> {
    let outputs = outputs.iter().filter_map(|path| fs::metadata(path).ok());
    let outputs = outputs.chain(standard_output()).map(|metadata| identity(&metadata)).collect();
    let mut walk = Walk { listing: Listing::default(), paths, outputs, roots: None };

    for path in paths {
        if path == Path::new(STANDARD_INPUT) {
            walk.listing.files.push(InputFile::stream(path));
        } else {
            let metadata = fs::metadata(path).map_err(failed_at(path))?;
            walk.add(path, &metadata)?;
        }
    }
    Ok(walk.listing)
}

/// A walk through the folders of the input.
struct Walk<'a> {
    listing: Listing,
    /// The paths that the user named.
    paths: &'a [PathBuf],
    /// The device and inode of each output.
    outputs: Vec<(u64, u64)>,
    /// The canonical forms of `paths` and of the links that were followed. They are computed when
    /// the walk meets the first link to a folder.
    roots: Option<BTreeSet<PathBuf>>,
}

impl Walk<'_> {
    fn add(&mut self, path: &Path, metadata: &Metadata) -> Result<(), Error> {
        if !metadata.is_dir() {
            let file = InputFile::with_metadata(path, metadata).map_err(failed_at(path))?;
            self.listing.files.push(file);
            return Ok(());
        }

        let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut entries = entries.map_err(failed_at(path))?;
        entries.sort_by_cached_key(DirEntry::file_name);
        entries.iter().try_for_each(|entry| self.add_entry(entry))
    }

    fn add_entry(&mut self, entry: &DirEntry) -> Result<(), Error> {
        let path = entry.path();
        let name = entry.file_name();
        let metadata = fs::metadata(&path);
        let is_output =
            metadata.as_ref().is_ok_and(|found| self.outputs.contains(&identity(found)));

        if is_hidden(&name) {
            // An output with a hidden name is the job's own working folder. The user did not create it, so skip it
            // without a report.
            if !is_output {
                self.listing.skipped.push(Skipped { path, reason: SkipReason::Hidden });
            }
            return Ok(());
        }

        let metadata = metadata.map_err(failed_at(&path))?;
        let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
        let reason = if is_output {
            SkipReason::Output
        } else if metadata.is_file() && name == SUCCESS_MARKER {
            if metadata.len() == 0 {
                return Ok(());
            }
            SkipReason::SuccessMarker
        } else if !metadata.is_file() && !metadata.is_dir() {
            SkipReason::Special
        } else if metadata.is_dir() && self.is_repeated(&path, is_link).map_err(failed_at(&path))? {
            SkipReason::RepeatedFolder
        } else {
            return self.add(&path, &metadata);
        };
        self.listing.skipped.push(Skipped { path, reason });
        Ok(())
    }

    /// Whether `folder` must be skipped because it is a symbolic link whose target would be read twice, or would cause
    /// a cycle. If the link can be followed, its target is added to `roots`, so that later links to it are skipped.
    fn is_repeated(&mut self, folder: &Path, is_link: bool) -> io::Result<bool> {
        if !is_link {
            return Ok(false);
        }
        let target = folder.canonicalize()?;
        let roots = self.roots.get_or_insert_with(|| {
            self.paths.iter().filter_map(|path| path.canonicalize().ok()).collect()
        });

        // If the target is inside one of the `roots`, it is read anyway. The exception is a target in a hidden folder,
        // which the walk from that root skips.
        let mut is_below_root = false;
        for ancestor in target.ancestors() {
            is_below_root |= roots.contains(ancestor);
            if ancestor.file_name().is_some_and(is_hidden) {
                break;
            }
        }
        // Paths below the target sort directly after it.
        let next_root = roots.range(target.clone()..).next();
        let is_above_root = next_root.is_some_and(|root| root.starts_with(&target));

        if is_below_root || is_above_root {
            return Ok(true);
        }
        roots.insert(target);
        Ok(false)
    }
}

fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn standard_output() -> Option<Metadata> {
    let descriptor = io::stdout().as_fd().try_clone_to_owned().ok()?;
    fs::File::from(descriptor).metadata().ok()
}

fn failed_at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Input { path: path.to_owned(), error }
}
