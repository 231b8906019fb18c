//! Compatibility tests: the program behaves as the manual of the last release says, and opens the data that any release
//! has stored. `README.md` in this folder explains how to add a release.

mod bucket;
mod command_line;
mod connection;
mod dialogue;
mod directories;
mod library;
mod program;
mod steps;

use std::path::PathBuf;

/// The environment variable that switches to recording. Its value is the path of a released
/// executable. The tests then run that executable, and write its results into the files that lack
/// them.
const RECORD: &str = "OARLOCK_RECORD";

/// The program under test, or the one to be recorded.
fn oarlock() -> PathBuf {
    std::env::var_os(RECORD).map_or_else(|| env!("CARGO_BIN_EXE_oarlock").into(), PathBuf::from)
}

/// A file beside this one.
fn file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}
