//! The coordinator hands out the tasks of one job.

use std::path::Path;

/// Runs a job with a map task for each of `files` and `n_reduce` reduce tasks. Answer the workers
/// with `super::socket::serve`, and return when the whole output is written.
pub fn run(socket: &Path, files: &[String], n_reduce: usize) {
    panic!("1: write coordinator::run, which hands out tasks until the job is done")
}
