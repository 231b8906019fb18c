//! [`Program`], the interface between a worker and the user's code, and the types that it uses.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;

use crate::engine;
use crate::engine::input::{Piece, Text};
use crate::engine::runs::{Merge, RunReader, Sorter};
use crate::job::budget::TaskBudget;
use crate::job::summary::TaskSummary;

/// The code that the tasks of a job run.
///
/// A program reports counters and messages through the `summary` of its task.
pub trait Program: Send + Sync + 'static {
    /// Turns the parts of the input of one map task into records.
    fn map(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure>;

    /// Whether the program has a combiner. Default: no.
    fn combines(&self) -> bool {
        false
    }

    /// The combiner: pre-aggregates the sorted records that one map task has produced for one
    /// reduce task. The result must also be sorted.
    fn combine(
        &self,
        _records: Records,
        _out: &mut TakeRecord<'_>,
        _summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        Ok(())
    }

    /// Ends the running tasks, because the job has ended or was abandoned. Default: does nothing.
    fn stop(&self) {}

    /// Turns the records of a reduce task into its output. `is_last_try` is as in [`Part`].
    fn reduce(
        &self,
        records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure>;

    /// Writes the output of a [`Streaming`](crate::job::Streaming) job whose map tasks produced no records at all. It
    /// runs as the first reduce task, so that a reducer such as `wc -l` can still print its 0. Default: writes nothing.
    fn reduce_nothing(
        &self,
        _out: &mut dyn Write,
        _summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        Ok(())
    }
}

/// Why a task has failed, in words for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub String);

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<engine::Error> for Failure {
    fn from(error: engine::Error) -> Self {
        Self(error.to_string())
    }
}

/// A part of an input file, in whole lines.
pub struct Part<'a> {
    /// The file, as the user named it.
    pub name: &'a Path,
    /// Where the bytes are on this machine, which may be in a copy of the file.
    pub piece: &'a Piece,
    /// Whether the job fails if this attempt fails. If so, it is worth spending time on diagnosing
    /// a failure.
    pub is_last_try: bool,
}

impl Part<'_> {
    /// Opens the part's text, decompressed.
    pub fn open(&self) -> Result<BufReader<Text>, Failure> {
        Ok(self.piece.open()?)
    }
}

/// The records of a reduce task, sorted by key and then by value.
pub type Records = Merge<RunReader<BufReader<File>>>;

/// A function that takes one record: a key and a value.
pub type TakeRecord<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;

/// Collects the records that a map task makes.
pub struct Mapped {
    pub(in crate::job) sorter: Sorter,
    /// The number of reduce tasks.
    pub(in crate::job) partitions: u32,
    /// The number of the map task.
    map: u32,
    /// The number of records so far.
    pub(in crate::job) records: u64,
    pub(in crate::job) budget: TaskBudget,
}

impl Mapped {
    pub(in crate::job) fn new(
        map: u32,
        sorter: Sorter,
        partitions: u32,
        budget: TaskBudget,
    ) -> Self {
        Self { sorter, partitions, map, records: 0, budget }
    }

    /// Adds a record. It goes to the reduce task whose number is `hash` modulo the number of
    /// reduce tasks.
    pub fn add(&mut self, hash: u128, key: &[u8], value: &[u8]) -> io::Result<()> {
        let partition = hash % u128::from(self.partitions);
        self.records += 1;
        self.sorter.add(partition as u32, key, value)
    }

    /// Adds a record for the first reduce task, with a key that keeps the order of the input.
    pub(super) fn add_in_input_order(&mut self, value: &[u8]) -> io::Result<()> {
        let mut key = [0; size_of::<u32>() + size_of::<u64>()];
        let (map, record) = key.split_at_mut(size_of::<u32>());
        map.copy_from_slice(&self.map.to_be_bytes());
        record.copy_from_slice(&self.records.to_be_bytes());
        self.add(0, &key, value)
    }
}
