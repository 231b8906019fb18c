//! What the checks of lab 1 need of a MapReduce.

use std::path::Path;

/// The two programs of lab 1. They run in the folder of the input files and write `mr-out-Y` there,
/// with a `key value` line for each key of reduce task `Y`.
pub trait LabMapReduce {
    /// `mrcoordinator`: runs a job with one map task for each of `files`, and returns when the job
    /// is done. The coordinator listens at `socket`, or writes its address to that path. The
    /// workers start once the path exists.
    fn coordinate(socket: &Path, files: &[String], n_reduce: usize);

    /// `mrworker`: does tasks until the job is done.
    fn work(socket: &Path, application: LabApplication);
}

/// A plug-in of the labs.
#[derive(Clone, Copy)]
pub struct LabApplication {
    /// The plug-in's name in the course.
    pub name: &'static str,
    /// The map function, which takes a file's name and its content.
    pub map: fn(&str, &str) -> Vec<(String, String)>,
    /// The reduce function, which takes a key and all its values.
    pub reduce: fn(&str, Vec<String>) -> String,
}

/// The MapReduce under test.
#[derive(Clone, Copy)]
pub struct Programs {
    /// The full name of the test, which its processes run again.
    pub(super) test: &'static str,
    pub(super) coordinate: fn(&Path, &[String], usize),
    pub(super) work: fn(&Path, LabApplication),
}

impl Programs {
    /// The programs of `M`, for the test with the full name `test`.
    pub fn of<M: LabMapReduce>(test: &'static str) -> Self {
        Self { test, coordinate: M::coordinate, work: M::work }
    }
}
