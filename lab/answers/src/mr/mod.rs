//! MapReduce (lab 1): a coordinator that hands out tasks, and workers that share its folder.
//!
//! A task that is not done in ten seconds is handed out again, so two workers may do the same task.
//! That does no harm, because both produce the same files, and each file is put in place by an
//! atomic rename.

mod coordinator;
mod messages;
mod worker;

use std::path::Path;

use oarlock_lab::{LabApplication, LabMapReduce};

/// The two programs.
pub struct MapReduce;

impl LabMapReduce for MapReduce {
    fn coordinate(socket: &Path, files: &[String], n_reduce: usize) {
        coordinator::run(socket, files, n_reduce).expect("the coordinator can listen");
    }

    fn work(socket: &Path, application: LabApplication) {
        worker::run(socket, application).expect("the worker can read and write its files");
    }
}
