//! Input handling that `count`, `run` and `index` share: it lists the files, reports those that are
//! skipped, and ensures that no input is overwritten.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use oarlock_cli::output;
use oarlock_mapreduce::engine::input::{self, InputFile, SkipReason, Skipped, Warning};
use oarlock_mapreduce::timeline;
use rustix::fs::Access;

/// A message about many files names this many of them.
const NAMED_FILES_MAX: usize = 3;

/// This many different warnings are printed.
const WARNINGS_MAX: usize = 20;

/// The help of `--encoding`.
pub(super) const ENCODING_HELP: &str = "The encoding of files that have no byte-order mark, such \
    as windows-1252, shift_jis or utf-16le; `auto` requires valid UTF-8, and `utf-8` takes all \
    bytes as they are";

/// Expands `paths` to a list of files, which may be empty.
///
/// `outputs` are the files and folders that the command writes. They are skipped if they are found
/// inside an input folder, and are an error if they are named as input.
pub(super) fn list(paths: &[PathBuf], outputs: &[&Path]) -> anyhow::Result<Vec<InputFile>> {
    refuse_named_outputs(paths, outputs)?;
    let listing = input::list(paths, outputs)?;
    report_skipped(&listing.skipped);
    Ok(listing.files)
}

/// The message for `paths` that contain no files.
pub(super) fn no_files_in(paths: &[PathBuf]) -> String {
    format!("there are no files in {}", names(paths.iter().map(PathBuf::as_path).collect()))
}

/// Examines the `files` that a job's shell commands will read, and warns about binary files and unusual line ends.
/// Returns the paths of the binary files.
pub(super) fn check_for_commands(files: &[InputFile]) -> anyhow::Result<BTreeSet<PathBuf>> {
    let report = input::check_bytes(files)?;
    report_warnings(&report.warnings);
    Ok(report.binary_files)
}

/// Checks that the timeline can be written to `path`, and would overwrite at most an earlier
/// timeline.
///
/// This protects against a forgotten value. With `--timeline *.txt`, the shell makes the first input file the option's
/// value, and that file would be overwritten.
pub(super) fn check_timeline(path: &Path) -> anyhow::Result<()> {
    let shown = path.display();
    let cannot_write = || format!("the timeline cannot be written to {shown}");

    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return check_writable(folder_of(path)).with_context(cannot_write);
        }
        metadata => metadata.with_context(cannot_write)?,
    };

    ensure!(!metadata.is_dir(), "{shown} is a folder; --timeline takes a file, as in `page.html`");
    // Writing to an empty file, a pipe or a terminal destroys nothing.
    if metadata.len() > 0 {
        ensure!(
            is_timeline(path).with_context(cannot_write)?,
            "{shown} already exists and is not a timeline page; \
             --timeline takes the name of the page to write, as in `--timeline page.html`"
        );
    }
    check_writable(path).with_context(cannot_write)
}

fn is_timeline(path: &Path) -> io::Result<bool> {
    // A timeline page is recognised by its first bytes. Every page has the same content up to its title, and every
    // title starts with this text.
    const TITLE: &str = "oarlock mr";
    let page = timeline::page(TITLE, &[]);
    let beginning = &page[..page.find(TITLE).expect("the page has its title") + TITLE.len()];

    let mut found = Vec::new();
    File::open(path)?.take(beginning.len() as u64).read_to_end(&mut found)?;
    Ok(found == beginning.as_bytes())
}

/// Checks that the file or folder at `path` exists and may be written.
pub(super) fn check_writable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(path, Access::WRITE_OK)?)
}

/// The parent folder of `path`.
pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Fails if one of the input `paths` is also written by this command: if it is one of the `outputs` or inside one, or
/// if standard output is redirected to it.
fn refuse_named_outputs(paths: &[PathBuf], outputs: &[&Path]) -> anyhow::Result<()> {
    let outputs: Vec<_> = outputs.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let stdout = io::stdout().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    let stdout = stdout.ok().filter(|stdout| stdout.is_file() && stdout.len() > 0);
    if outputs.is_empty() && stdout.is_none() {
        return Ok(());
    }

    // This link leads to the file that standard input is redirected from, if there is one.
    let stdin = Path::new("/dev/stdin");
    for path in paths {
        let path = if path == Path::new(input::STANDARD_INPUT) { stdin } else { path };
        let Ok(canonical) = path.canonicalize() else { continue };
        let is_stdout = stdout.as_ref().is_some_and(|stdout| {
            fs::metadata(path).is_ok_and(|it| it.dev() == stdout.dev() && it.ino() == stdout.ino())
        });
        let shown = if path == stdin { &canonical } else { path };
        ensure!(
            !is_stdout && !outputs.iter().any(|output| canonical.starts_with(output)),
            "{} is both input and output; leave it out of the input, or write somewhere else",
            shown.display()
        );
    }
    Ok(())
}

/// Prints one line for each reason for which files were skipped.
fn report_skipped(skipped: &[Skipped]) {
    let mut by_reason: BTreeMap<SkipReason, Vec<&Path>> = BTreeMap::new();
    for Skipped { path, reason, .. } in skipped {
        by_reason.entry(*reason).or_default().push(path);
    }

    for (reason, paths) in by_reason {
        let why = match reason {
            SkipReason::Hidden => {
                "a name that begins with a dot is read only if you name it explicitly"
            }
            SkipReason::SuccessMarker => "this name marks the output of a finished job",
            SkipReason::Output => "this command writes its output there",
            SkipReason::RepeatedFolder => "the link leads to a folder of the input, or above one",
            _ => "a pipe, socket or device is read only if you give its name",
        };
        output::remark(format!("oarlock: skipped {}: {why}", names(paths)));
    }
}

/// Prints `warnings`. Files with the same warning share a line.
pub(super) fn report_warnings(warnings: &[Warning]) {
    let mut by_text: BTreeMap<&str, Vec<&Warning>> = BTreeMap::new();
    for warning in warnings {
        by_text.entry(&warning.text).or_default().push(warning);
    }

    for (text, warnings) in by_text.iter().take(WARNINGS_MAX) {
        let name = |warning: &&Warning| match &warning.place {
            Some(place) => format!("{}, {place}", warning.path.display()),
            None => warning.path.display().to_string(),
        };
        output::remark(format!("oarlock: {}: {text}", abridged(warnings.iter().map(name))));
    }
    if by_text.len() > WARNINGS_MAX {
        output::remark(format!("oarlock: {} more warnings", by_text.len() - WARNINGS_MAX));
    }
}

fn names(paths: Vec<&Path>) -> String {
    abridged(paths.iter().map(|path| path.display().to_string()))
}

/// `a, b, c and 7 more`.
fn abridged(names: impl ExactSizeIterator<Item = String>) -> String {
    let unnamed = names.len().saturating_sub(NAMED_FILES_MAX);
    let first = names.take(NAMED_FILES_MAX).collect::<Vec<_>>().join(", ");
    if unnamed == 0 { first } else { format!("{first} and {unnamed} more") }
}
