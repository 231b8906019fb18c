//! What the tasks of a job do, whatever it is written in: [`application`]s in Rust, among them the built-in [`index`], and
//! [`commands`], with [`blame`] for the line at which one fails.

mod application;
mod commands;
mod index;

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;
use std::sync::Arc;

use crate::engine::input::{Piece, Text};
use crate::engine::runs::{Merge, RunReader, Sorter};
use crate::engine::{self};

pub use application::{Application, Emit, Input, Values};
pub use commands::{Attached, CommandProgram, Commands};
pub use index::Index;

/// Why a task failed, for the user.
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

/// Whole lines of an input file.
pub struct Part<'a> {
    /// The file, as the user named it.
    pub name: &'a Path,
    /// Where its bytes are: on this machine there may be a copy.
    pub piece: &'a Piece,
    /// Whether the job fails if this task does again: worth some time to find out where.
    pub is_last_try: bool,
}

impl Part<'_> {
    /// The unpacked text.
    pub fn open(&self) -> Result<BufReader<Text>, Failure> {
        Ok(self.piece.open()?)
    }
}

/// The records of a reduce task, sorted by key, then by value.
pub type Records = Merge<RunReader<BufReader<File>>>;

/// The records that a map task has made.
pub struct Mapped {
    pub(in crate::job) sorter: Sorter,
    pub(in crate::job) partitions: u32,
}

impl Mapped {
    /// Adds a record for reduce task `hash` modulo their number.
    pub fn add(&mut self, hash: u128, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.sorter.add((hash % u128::from(self.partitions)) as u32, key, value)
    }
}

/// Takes records: a key and a value each.
pub type TakeRecord<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;

/// An application as the program of a job.
pub fn program(application: impl Application) -> Arc<dyn Program> {
    Arc::new(application::Applied(application))
}

/// What the tasks of a job do.
pub trait Program: Send + Sync + 'static {
    /// Makes records of a part of the input.
    fn map(&self, part: &Part<'_>, out: &mut Mapped) -> Result<(), Failure>;

    /// Whether [`combine`](Self::combine) makes fewer records of those that a map task made.
    fn combines(&self) -> bool {
        false
    }

    /// Makes fewer records, in the same order, of those that one map task made for one reduce task.
    fn combine(&self, records: Records, out: &mut TakeRecord<'_>) -> Result<(), Failure> {
        let _ = (records, out);
        Ok(())
    }

    /// Ends what tasks run: the job has ended, or is given up. Default: nothing.
    fn stop(&self) {}

    /// Writes the output for the records of a reduce task.
    fn reduce(
        &self,
        records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
    ) -> Result<(), Failure>;
}
