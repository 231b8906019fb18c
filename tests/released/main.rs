//! Released behaviour stays: the command line, the answers to Redis clients, the directories and the public API of
//! each release, held against the program and the library of this tree. `README.md` here tells how to add to it.

mod api;
mod bucket;
mod command_line;
mod connection;
mod dialogue;
mod directories;
mod library;
mod program;
mod steps;

use std::path::PathBuf;

/// Names the program of a release: the tests then run that program, and write down what the files lack.
const RECORD: &str = "OARLOCK_RECORD";

/// The program under test, or the one to be recorded.
fn oarlock() -> PathBuf {
    std::env::var_os(RECORD).map_or_else(|| env!("CARGO_BIN_EXE_oarlock").into(), PathBuf::from)
}

/// A file beside this one.
fn file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}
