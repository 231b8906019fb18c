//! Jobs: a coordinator hands out tasks, and workers in this process, on this machine and on others do them.
//!
//! - [`rules`]: what the coordinator decides, as a value that is stepped. `progress` is its state on Oarlock's own log,
//!   `log` the log.
//! - `coordinator`: the thread that answers workers, and `collect`, which gathers the output at the end.
//! - `worker`: the threads that do tasks, `tasks` one attempt, `coordinators` the way to the coordinator that leads.
//! - `folder`: the names of files; `json_lines`: the lab's format; `transfer`: files between processes; `message`: all that is said.
//! - `programs`: what tasks do, in Rust or as commands.
//! - `running`: a job as the program that begins it sees it; `bars`: what a picture of it shows.

mod bars;
mod coordinator;
mod folder;
mod json_lines;
mod log;
mod message;
mod programs;
pub mod rules;
mod running;
mod state;
mod transfer;
mod worker;

pub use bars::bars;
pub use json_lines::Intermediate;
pub use log::{JobLog, LogError};
pub use message::{Description, Recipe};
pub use programs::{
    Application, Attached, CommandProgram, Commands, Emit, Failure, Index, Input, Mapped, Part,
    Program, Records, TakeRecord, Values, program,
};
pub use running::{JobError, JobOptions, Output, RunningJob};
pub use state::Progress;
pub use worker::WorkError;
pub use worker::{Files, WorkerOptions, work};
