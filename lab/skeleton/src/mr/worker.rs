//! A worker does one task after the other, in the folder of the input files.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use oarlock_lab::LabApplication;

/// Asks for tasks with `super::socket::call`, and returns when the job is done.
///
/// `(application.map)(name, content)` gives the pairs of an input file, and
/// `(application.reduce)(key, values)` gives the value of a key.
pub fn run(socket: &Path, application: LabApplication) {
    panic!("1: write worker::run, which asks for tasks and does them")
}

/// The reduce task that gets `key`. It is the same in every worker.
fn partition_of(key: &str, n_reduce: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish() as usize % n_reduce
}
