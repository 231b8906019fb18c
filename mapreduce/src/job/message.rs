//! What workers and coordinators say to each other.

use std::path::PathBuf;

use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use serde::{Deserialize, Serialize};

use super::folder::FileName;
use super::json_lines::Intermediate;
use super::programs::Commands;
use super::rules::{End, TaskId, WorkerId};
use crate::engine::input::Split;

/// Asks a coordinator for its [`Description`].
pub(super) const DESCRIBE: Method = Method::urgent("Job.Describe");
/// An [`Ask`]; the answer is an [`Answer`], and may take [`PARKED_MAX`](super::coordinator::PARKED_MAX).
pub(super) const NEXT: Method = Method::urgent("Job.Next");
/// A [`Read`]; the answer is the bytes, fewer than asked for at the end of the file alone.
pub(super) const READ: Method = Method::bulk("Files.Read");

/// What a worker must know of a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    /// The coordinators' cluster.
    pub(super) cluster_id: u64,
    /// The number of the coordinator that answers.
    pub(super) node_id: u64,
    /// All coordinators: their numbers and addresses. A lone one need not know how others reach it.
    pub(super) coordinators: Vec<(u64, String)>,
    /// How many reduce tasks there are.
    pub(super) reduces: u32,
    pub(super) intermediate: Intermediate,
    /// What the tasks do.
    pub recipe: Recipe,
}

/// What the tasks of a job do.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Recipe {
    /// What the program says that is the worker, too.
    Own,
    /// List the files that each word is in.
    Index,
    /// Run these commands.
    Commands(Commands),
}

/// A worker has nothing to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Ask {
    pub(super) worker: WorkerId,
    /// The machine of its process.
    pub(super) name: String,
    /// Where its files are served; `None`: they are in the job's folder.
    pub(super) address: Option<String>,
    /// How its last task ended, until that was heard.
    pub(super) report: Option<Report>,
}

/// How an attempt ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    pub(super) ended: Ended,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Ended {
    Done,
    /// The user's code failed, or the input cannot be read.
    Failed(String),
    /// The files of this process cannot be fetched.
    Missed(u64),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// Another coordinator does, if it is known which.
    NotLeader(Option<u64>),
    /// There is nothing to do for now: ask again.
    Wait,
    Work(Assignment),
    Leave(End),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) task: TaskId,
    pub(super) attempt: u32,
    /// Whether another failure ends the job.
    pub(super) is_last_try: bool,
    pub(super) input: TaskInput,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum TaskInput {
    /// Of a map task, with a stamp for each piece.
    Split(Split, Vec<Stamp>),
    /// Of a reduce task: a file of each map task.
    Sources(Vec<Source>),
}

/// What tells a file from another with the same path, on this machine or another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    bytes: u64,
    /// In nanoseconds since 1970.
    modified: u64,
}

impl Stamp {
    /// Of the file at `path`, if there is one.
    pub(super) fn of(path: &std::path::Path) -> Option<Self> {
        let metadata = std::fs::metadata(path).ok()?;
        let modified = metadata.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        Some(Self { bytes: metadata.len(), modified: modified.as_nanos() as u64 })
    }
}

/// Where the files of a map task are.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) map: u32,
    pub(super) attempt: u32,
    /// The process that wrote them.
    pub(super) process: u64,
    /// Where it serves them; `None`: they are in the job's folder.
    pub(super) address: Option<String>,
}

/// Asks for a part of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) file: FileName,
    pub(super) offset: u64,
    pub(super) len: u32,
}

/// Files that scripts need travel in the description.
impl Wire for Description {
    const MAX_BYTES: usize = 64 << 20;
}
impl Wire for Ask {}
/// A reduce task of thousands of map tasks has as many sources.
impl Wire for Answer {
    const MAX_BYTES: usize = 16 << 20;
}
impl Wire for Read {}

/// The input of a job, as coordinators know it.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// The work of each map task.
    pub(super) splits: Vec<Split>,
    /// For each piece of each split.
    pub(super) stamps: Vec<Vec<Stamp>>,
}

impl Inputs {
    /// The input that these splits make.
    pub(super) fn new(splits: Vec<Split>) -> Self {
        let stamp = |path: &PathBuf| Stamp::of(path).unwrap_or(Stamp { bytes: 0, modified: 0 });
        let stamps =
            splits.iter().map(|split| split.pieces.iter().map(|p| stamp(&p.path)).collect());
        Self { stamps: stamps.collect(), splits }
    }
}
