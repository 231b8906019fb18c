//! The input and the output of the coordinator's state machine: [`Event`] and [`Order`].

use serde::{Deserialize, Serialize};

use super::task::{TaskId, WorkerId};

/// An input to the coordinator's state machine. In variants with a `TaskId` followed by a `u32`, the `u32` is the
/// number of the attempt, that is, of one execution of the task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A process with workers has joined the job.
    Joined {
        /// The id of the process.
        process: u64,
        /// The host name of its machine.
        name: String,
        /// The address at which it serves its files. `None` if they are in the job's folder.
        address: Option<String>,
    },
    /// A worker asks for a task.
    Asks(WorkerId),
    /// A worker has finished an attempt.
    Done(WorkerId, TaskId, u32),
    /// An attempt has failed in the user's code, for the given reason.
    Failed(WorkerId, TaskId, u32, String),
    /// An attempt could not fetch its input from the process with the given id.
    Missed(WorkerId, TaskId, u32, u64),
    /// The process with this id has disconnected.
    Gone(u64),
    /// A coordinator could not fetch output from the process with this id.
    OutputMissed(u64),
    /// The leading coordinator cannot write the output of this task, for the given reason.
    OutputFailed(TaskId, String),
    /// A coordinator has collected the whole output.
    Collected {
        /// The id of that coordinator.
        by: u64,
    },
}

/// The reply to the worker that an event came from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Make the attempt with this number at this task.
    Do(TaskId, u32),
    /// There is no task for the worker yet.
    Wait,
    /// The job has ended.
    Leave(End),
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// A coordinator has the whole output.
    Done {
        /// The id of that coordinator.
        by: u64,
    },
    /// A task has failed too often.
    Failed {
        /// The task.
        task: TaskId,
        /// The reason for its last failure.
        reason: String,
    },
}
