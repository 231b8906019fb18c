//! The messages between the workers and the coordinators of a job.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::folder::FileName;
use super::json_lines::Intermediate;
use super::programs::{Commands, Streaming};
use super::rules::{End, TaskId, WorkerId};
use super::summary::TaskSummary;
use crate::engine::input::Split;
use crate::engine::spelling::Difference;

/// Asks a coordinator for the job's [`Description`]. The argument is the worker's [`REVISION`].
pub(super) const DESCRIBE: Method = Method::urgent("Job.Describe");

/// Sends a [`TaskRequest`]. The [`TaskReply`] may take up to [`PARKED_MAX`].
pub(super) const NEXT: Method = Method::urgent("Job.Next");

/// Sent from one coordinator to another, which replies once it knows that the job has ended.
pub(super) const AWAIT_END: Method = Method::urgent("Job.AwaitEnd");

/// Reads part of a file. The argument is a [`ReadRequest`], and the reply is the bytes. The reply is shorter than
/// requested only at the end of the file.
pub(super) const READ: Method = Method::bulk("Files.Read");

/// The protocol revision of these messages. A coordinator of 0.5.0 refuses a worker that sends a lower one.
pub(super) const REVISION: u32 = 2;

/// The longest time that a coordinator delays its reply to a worker for which it has no task.
pub(super) const PARKED_MAX: Duration = Duration::from_secs(5);

/// Everything that a worker must know about a job before it asks for a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    /// The id of the coordinators' cluster.
    pub(super) cluster_id: u64,
    /// The id of the coordinator that sends this description.
    pub(super) node_id: u64,
    /// The ids and addresses of all coordinators. Empty if the job has a single coordinator, because that coordinator
    /// may not know the address at which workers reach it.
    pub(super) coordinators: Vec<(u64, String)>,
    /// The number of reduce tasks.
    pub(super) reduces: u32,
    pub(super) intermediate: Intermediate,
    /// The program that the tasks run.
    pub recipe: Recipe,
}

impl Description {
    pub(super) fn has_several_coordinators(&self) -> bool {
        self.coordinators.len() > 1
    }

    /// The address of a coordinator, if the job has several.
    pub(super) fn address_of(&self, node_id: u64) -> Option<&str> {
        let found = self.coordinators.iter().find(|(id, _)| *id == node_id);
        found.map(|(_, address)| address.as_str())
    }

    /// The ids and addresses of the coordinators other than the sender of this description.
    pub(super) fn other_coordinators(&self) -> impl Iterator<Item = &(u64, String)> {
        self.coordinators.iter().filter(|(id, _)| *id != self.node_id)
    }
}

/// Tells a worker which program the tasks of a job run.
///
/// A stopped job's log holds a checksum of its encoded recipe, so the order of the variants and fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Recipe {
    /// A program that is compiled into the worker, as it is into the coordinator.
    Own,
    /// Unused. It keeps the indexes of the following variants.
    #[doc(hidden)]
    Reserved,
    /// These shell commands, without counters or settings.
    ///
    /// With this recipe, a reducer's input lines are sorted with their line feeds included. A tab sorts before a line
    /// feed, so `k TAB 1` comes before `k`.
    Commands(Commands),
    /// Shell commands with the settings and the counters of Hadoop Streaming.
    Streaming(Streaming),
    /// The built-in index, which lists the files that each word is in.
    Index {
        /// The name of the [encoding](crate::engine::input::Encoding).
        encoding: String,
        /// Words that differ only in these ways are one word.
        ignored: Vec<Difference>,
        /// Whether to suppress the warning about words that differ only in their Unicode form.
        is_exact: bool,
    },
}

impl Recipe {
    /// Whether workers send a summary with each finished attempt.
    pub(super) fn has_summaries(&self) -> bool {
        matches!(self, Self::Streaming(_) | Self::Index { .. })
    }
}

/// A worker asks for its next task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TaskRequest {
    pub(super) worker: WorkerId,
    /// The host name of the worker's machine.
    pub(super) name: String,
    /// The address at which the worker serves its files. `None` if they are in the job's folder.
    pub(super) address: Option<String>,
    /// The result of the worker's last attempt. The worker resends it until a leader has replied.
    pub(super) report: Option<Report>,
}

/// A worker's report on one attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    pub(super) result: AttemptResult,
}

/// How an attempt ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum AttemptResult {
    /// The attempt has published its files.
    Done,
    /// The user's code failed, or a file could not be read or written.
    Failed(String),
    /// The worker could not fetch intermediate files from the process with this id.
    FetchFailed(u64),
    /// Like `Done`, in a job whose recipe [has summaries](Recipe::has_summaries).
    Summarized(TaskSummary),
}

/// A coordinator's reply to a [`TaskRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum TaskReply {
    /// This coordinator is not the leader. It gives the leader's id, if it knows it.
    NotLeader(Option<u64>),
    /// There is no task yet: ask again.
    Wait,
    /// Make this attempt.
    Work(Assignment),
    /// The job has ended.
    Leave(End),
}

/// An attempt that a worker is to make.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    /// Whether the job fails if this attempt does.
    pub(super) is_last_try: bool,
    pub(super) input: TaskInput,
}

/// The input of a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum TaskInput {
    /// The input of a map task: a split (ranges of input files), and the size and modification time of the file behind
    /// each range.
    Split(Split, Vec<FileStamp>),
    /// A reduce task reads one file of each map task.
    MapOutputs(Vec<MapOutput>),
    /// The task has no input. This is sent for reduce task 0 if all map tasks reported that they produced no records.
    NoRecords,
}

/// The size and modification time of a file. If a worker has a local file at an input's path, it compares that file's
/// stamp with the coordinator's. If they match, it reads the local file instead of fetching the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileStamp {
    bytes: u64,
    /// The time of the last change, in nanoseconds since 1970.
    modified: u64,
}

impl FileStamp {
    /// The stamp of the file at `path`, if there is such a file.
    pub(super) fn from_path(path: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(path).ok()?;
        let modified = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(Self { bytes: metadata.len(), modified: modified.as_nanos() as u64 })
    }
}

/// Where the intermediate files of a finished map task are.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MapOutput {
    pub(super) map: u32,
    pub(super) attempt: u32,
    /// The process that wrote the files.
    pub(super) process: u64,
    /// The address at which that process serves them. `None` if they are in the job's folder.
    pub(super) address: Option<String>,
}

/// Asks for a range of bytes of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReadRequest {
    pub(super) file: FileName,
    pub(super) offset: u64,
    pub(super) len: u32,
}

/// The size limit is raised because a description contains the job's scripts and the files that they need.
impl Wire for Description {
    const MAX_BYTES: usize = 64 << 20;
}

impl Wire for TaskRequest {}

/// The size limit is raised because the assignment of a reduce task lists every map task, and there may be thousands.
impl Wire for TaskReply {
    const MAX_BYTES: usize = 16 << 20;
}

impl Wire for ReadRequest {}

/// The input of a job, from which a coordinator makes the assignments of map tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// One split for each map task.
    pub(super) splits: Vec<Split>,
    /// For each split, the stamps of the files of its pieces.
    pub(super) stamps: Vec<Vec<FileStamp>>,
}

impl Inputs {
    /// Takes the stamps of the input files as they are now.
    pub(super) fn new(splits: Vec<Split>) -> Self {
        let stamps_of = |split: &Split| {
            let paths = split.pieces.iter().map(|piece| &piece.path);
            paths.map(|path| FileStamp::from_path(path).unwrap_or_default()).collect()
        };
        let stamps = splits.iter().map(stamps_of).collect();
        Self { splits, stamps }
    }
}
