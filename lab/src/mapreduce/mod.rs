//! Lab 1, MapReduce. Its tests run in real time. The coordinator and each worker are separate
//! processes: a test starts its own executable again, and tells the child which role to play. So a
//! student's MapReduce uses the standard library, and not `rt`.

mod applications;
mod check;
mod input;
mod process;
mod programs;

pub(crate) use check::Check;
pub(crate) use process::wait_for_first;
pub use programs::{LabApplication, LabMapReduce, Programs};
