//! Lab 1. It runs in real time, and every coordinator and every worker is a process of its own: the
//! test's program, started again with a role. So MapReduce uses the standard library, and not `rt`.

mod applications;
mod check;
mod input;
mod process;
mod programs;

pub(crate) use check::Check;
pub(crate) use process::wait_for_first;
pub use programs::{LabApplication, LabMapReduce, Programs};
