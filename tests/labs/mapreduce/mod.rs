//! The trait through which the checks of lab 1 test a MapReduce, and the course's applications.
//!
//! Every coordinator and every worker is a process of its own. To test your own MapReduce,
//! implement [`LabMapReduce`] beside [`ours`], add it to [`IMPLEMENTATIONS`], and set
//! `OARLOCK_MAPREDUCE` to its name.

mod applications;
mod check;
mod input;
mod ours;

use std::path::Path;

pub(crate) use check::{Check, wait_for_first};

/// The two programs of lab 1. They run in the folder of the input files and write `mr-out-Y` there,
/// with a `key value` line for each key.
pub(crate) trait LabMapReduce: Sync {
    /// `mrcoordinator`: runs a job with one map task for each of `files`, and returns when the job
    /// is done. The coordinator listens at `socket`, or writes its address to that path. The
    /// workers start once the path exists.
    fn coordinate(&self, socket: &Path, files: &[String], n_reduce: usize);

    /// `mrworker`: does tasks until the job is done.
    fn work(&self, socket: &Path, application: LabApplication);
}

/// A plug-in of the labs.
#[derive(Clone, Copy)]
pub(crate) struct LabApplication {
    pub(crate) name: &'static str,
    /// The map function, which takes a file's name and its content.
    pub(crate) map: fn(&str, &str) -> Vec<(String, String)>,
    /// The reduce function, which takes a key and all its values.
    pub(crate) reduce: fn(&str, Vec<String>) -> String,
}

/// The implementations that `OARLOCK_MAPREDUCE` can name.
const IMPLEMENTATIONS: [(&str, &dyn LabMapReduce); 1] = [("oarlock", &ours::Ours)];

/// The implementation under test.
fn chosen() -> &'static dyn LabMapReduce {
    let wanted = std::env::var("OARLOCK_MAPREDUCE").unwrap_or_else(|_| "oarlock".to_owned());
    let found = IMPLEMENTATIONS.iter().find(|(name, _)| *name == wanted);
    found.unwrap_or_else(|| panic!("OARLOCK_MAPREDUCE={wanted}: no such implementation")).1
}
