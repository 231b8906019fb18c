//! MapReduce jobs: a coordinator hands out tasks, and workers run them. The workers may be in the
//! coordinator's process, in other processes, or on other machines.
//!
//! [`RunningJob::start`] begins a job, and [`work`] lets another process help with it. An
//! [`Application`] or a [`CommandProgram`] says what the tasks compute.
//!
//! | module | job |
//! |---|---|
//! | [`rules`] | the coordinator's decisions, as a state machine without I/O |
//! | `state`, `log` | the replication of that state machine through a Raft log |
//! | `coordinator` | the thread that answers workers, and the collection of the output |
//! | `worker` | the threads that ask for tasks and run them |
//! | `budget` | how those threads share the memory |
//! | `programs` | map and reduce functions, written in Rust or as shell commands |
//! | `message`, `transfer` | the messages between processes, and the copying of files |
//! | `summary` | the counters and messages of a task |
//! | `folder`, `json_lines` | the names of a job's files, and the lab's format for them |
//! | `running` | the handle through which a program starts a job and waits for it |
//! | `bars` | a job's attempts as the bars of a timeline |

mod bars;
mod budget;
mod coordinator;
mod folder;
mod json_lines;
mod log;
mod message;
mod programs;
pub mod rules;
mod running;
mod state;
mod summary;
mod transfer;
mod worker;

pub use bars::bars;
pub use budget::{TooLittleMemory, make_room};
pub use json_lines::Intermediate;
pub use log::{JobLog, LogError};
pub use message::{Description, Recipe};
pub use programs::{
    Application, Attached, CommandProgram, Commands, Emit, Failure, FieldRange, Index, Input,
    KeyFormat, Mapped, Part, Program, Records, Streaming, TakeRecord, Values, Variable,
    files_used_by, program, surroundings_of,
};
pub use running::{JobError, JobOptions, Output, Reuse, RunningJob};
pub use state::JobState;
pub use summary::{Counters, TaskSummary};
pub use worker::{Files, WorkError, WorkerOptions, work};
