//! Your MapReduce. The tasks are in `tasks/1.md`.
//!
//! The coordinator and each worker are processes of their own, in real time. So use the threads,
//! locks and clock of the standard library here, and not `rt`.

mod coordinator;
mod messages;
mod socket;
mod worker;

use std::path::Path;

use oarlock_lab::{LabApplication, LabMapReduce};

pub struct MapReduce;

impl LabMapReduce for MapReduce {
    fn coordinate(socket: &Path, files: &[String], n_reduce: usize) {
        coordinator::run(socket, files, n_reduce);
    }

    fn work(socket: &Path, application: LabApplication) {
        worker::run(socket, application);
    }
}
