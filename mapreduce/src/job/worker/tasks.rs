//! Makes one attempt at a task: fetches its input, runs the program on it, and publishes the files
//! that result.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Seek as _};
use std::sync::Arc;

use tempfile::{NamedTempFile, TempPath};

use super::coordinators::Coordinators;
use crate::engine::input::{Piece, Split};
use crate::engine::runs::{Merge, RunReader, RunWriter, Sorter};
use crate::job::budget::TaskBudget;
use crate::job::folder::{FileName, Folder, PartialFile};
use crate::job::json_lines::{self, Intermediate};
use crate::job::message::{Assignment, AttemptResult, FileStamp, MapOutput, TaskInput};
use crate::job::programs::{Failure, Mapped, Part, Program, Records};
use crate::job::rules::TaskId;
use crate::job::summary::TaskSummary;
use crate::job::transfer::{FetchError, Fetcher, FileRange, Origin};

/// The merge fan-in. A reduce task with more input files merges them in two passes.
const MERGE_FAN_IN: usize = 256;

/// Runs tasks. All worker threads of a process share one runner.
pub(super) struct TaskRunner {
    pub(super) program: Arc<dyn Program>,
    pub(super) coordinators: Coordinators,
    pub(super) fetcher: Fetcher,
    /// The folder that this process writes into.
    pub(super) folder: Folder,
    /// Whether `folder` is the job's own folder, shared with the coordinator. If so, a map output that has no address
    /// can be read from it directly.
    pub(super) is_job_folder: bool,
    /// The id of this process.
    pub(super) process: u64,
    /// The number of reduce tasks.
    pub(super) reduces: u32,
    pub(super) intermediate: Intermediate,
    /// Whether each attempt's counters and messages are sent to the coordinator. If not, this process logs the messages
    /// itself.
    pub(super) sends_summaries: bool,
}

/// Why an attempt has produced no files.
enum AttemptError {
    Failed(Failure),
    /// A map output could not be fetched from the process with this id.
    FetchFailed(u64),
}

impl<E: Into<Failure>> From<E> for AttemptError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl TaskRunner {
    /// Makes the attempt that a coordinator has assigned.
    pub(super) fn run(&self, assignment: &Assignment, budget: TaskBudget) -> AttemptResult {
        let mut summary = TaskSummary::default();
        let result = match (assignment.task, &assignment.input) {
            (TaskId::Map(map), TaskInput::Split(split, stamps)) => {
                self.map(map, assignment, split, stamps, budget, &mut summary)
            }
            (TaskId::Reduce(reduce), TaskInput::MapOutputs(outputs)) => {
                self.reduce(reduce, assignment, outputs, &mut summary)
            }
            (TaskId::Reduce(reduce), TaskInput::NoRecords) => {
                let name = FileName::Output { reduce, attempt: assignment.attempt };
                self.write_output(name, |output| self.program.reduce_nothing(output, &mut summary))
            }
            (task, _) => Err(Failure(format!("{task} came with the input of another kind")).into()),
        };

        match result {
            Ok(()) if self.sends_summaries => AttemptResult::Summarized(summary),
            Ok(()) => {
                for message in summary.messages.iter().chain(&summary.warnings) {
                    log::warn!(target: "JOB", "{message}");
                }
                AttemptResult::Done
            }
            Err(AttemptError::Failed(Failure(reason))) => AttemptResult::Failed(reason),
            Err(AttemptError::FetchFailed(process)) => AttemptResult::FetchFailed(process),
        }
    }

    /// Maps the pieces of `split`, and publishes one sorted file for each reduce task.
    fn map(
        &self,
        map: u32,
        assignment: &Assignment,
        split: &Split,
        stamps: &[FileStamp],
        budget: TaskBudget,
        summary: &mut TaskSummary,
    ) -> Result<(), AttemptError> {
        let &Assignment { attempt, is_last_try, .. } = assignment;

        let mut pieces = Vec::new();
        for ((index, piece), stamp) in (0..).zip(&split.pieces).zip(stamps) {
            pieces.push(self.local_piece(FileName::Input { map, piece: index }, piece, *stamp)?);
        }
        let parts: Vec<_> = (split.pieces.iter().zip(&pieces))
            .map(|(piece, local)| Part { name: &piece.path, piece: &local.piece, is_last_try })
            .collect();

        let sorter = Sorter::new(self.folder.path(), budget.sort_bytes);
        let mut mapped = Mapped::new(map, sorter, self.reduces, budget);
        self.program.map(&parts, &mut mapped, summary)?;
        summary.records = mapped.records;

        let name = |reduce| FileName::Intermediate { map, attempt, reduce };
        let runs = mapped.sorter.finish(self.reduces, |reduce| self.folder.create(name(reduce)))?;
        for (reduce, mut run) in (0..).zip(runs) {
            if self.program.combines() {
                run = self.combine(run, name(reduce), summary)?;
            }
            self.encode(run, name(reduce))?.publish()?;
        }
        Ok(())
    }

    /// Makes `piece` readable on this machine. If its file is missing here or differs from the
    /// coordinator's, the piece is fetched into a temporary file.
    fn local_piece(
        &self,
        name: FileName,
        piece: &Piece,
        stamp: FileStamp,
    ) -> Result<LocalPiece, Failure> {
        if FileStamp::from_path(&piece.path) == Some(stamp) {
            return Ok(LocalPiece { piece: piece.clone(), _copy: None });
        }

        let (file, path) = NamedTempFile::new_in(self.folder.path())?.into_parts();
        let range = FileRange { file: name, start: piece.start, end: piece.end };
        match self.fetcher.fetch(self.coordinators.leader(), range, &file) {
            Ok(()) => {
                let piece = Piece { path: path.to_path_buf(), ..piece.clone() };
                Ok(LocalPiece { piece, _copy: Some(path) })
            }
            Err(FetchError::Local(error)) => Err(error.into()),
            Err(FetchError::Missing) => {
                Err(Failure(format!("{} cannot be read at the coordinator", piece.path.display())))
            }
        }
    }

    /// Replaces a sorted run by the shorter one that the program's combiner makes of it.
    fn combine(
        &self,
        run: PartialFile,
        name: FileName,
        summary: &mut TaskSummary,
    ) -> Result<PartialFile, Failure> {
        let records = merge(vec![run.read_back()?])?;
        let mut combined = RunWriter::new(self.folder.create(name)?)?;
        self.program.combine(records, &mut |key, value| combined.add(key, value), summary)?;
        Ok(combined.finish()?)
    }

    /// Converts a run to the job's intermediate format.
    fn encode(&self, run: PartialFile, name: FileName) -> io::Result<PartialFile> {
        if self.intermediate == Intermediate::Binary {
            return Ok(run);
        }
        let run = run.read_back()?;
        let mut lines = self.folder.create(name)?;
        json_lines::from_run(run, &mut lines)?;

        // Sync the file. Unlike the binary format, JSON lines have no end marker, so a reader would not notice if a
        // power failure had truncated the file.
        lines.file.sync_all()?;
        Ok(lines)
    }

    /// Converts a file in the job's intermediate format to a run.
    fn decode(&self, file: File) -> io::Result<File> {
        if self.intermediate == Intermediate::Binary {
            return Ok(file);
        }
        let mut run = tempfile::tempfile_in(self.folder.path())?;
        json_lines::to_run(file, &mut run)?;
        run.rewind()?;
        Ok(run)
    }

    /// Merges this task's file of every map task, reduces the records, and publishes the output.
    fn reduce(
        &self,
        reduce: u32,
        assignment: &Assignment,
        map_outputs: &[MapOutput],
        summary: &mut TaskSummary,
    ) -> Result<(), AttemptError> {
        let &Assignment { attempt, is_last_try, .. } = assignment;

        let mut runs = Vec::new();
        if map_outputs.len() <= MERGE_FAN_IN {
            runs = self.open_runs(map_outputs, reduce)?;
        } else {
            for group in map_outputs.chunks(MERGE_FAN_IN) {
                runs.push(self.merge_to_file(self.open_runs(group, reduce)?)?);
            }
        }

        let records = merge(runs)?;
        self.write_output(FileName::Output { reduce, attempt }, |output| {
            self.program.reduce(records, is_last_try, output, summary)
        })
    }

    /// Lets `write` write the output of a reduce task, and publishes it.
    fn write_output(
        &self,
        name: FileName,
        write: impl FnOnce(&mut dyn io::Write) -> Result<(), Failure>,
    ) -> Result<(), AttemptError> {
        let mut output = BufWriter::new(self.folder.create(name)?);
        write(&mut output)?;
        let output = output.into_inner().map_err(io::IntoInnerError::into_error)?;

        // The output must be durable, because the user may delete the input once the job is done.
        output.file.sync_all()?;
        Ok(output.publish()?)
    }

    /// Merges several runs into one temporary file, so that few files are open at a time.
    fn merge_to_file(&self, runs: Vec<File>) -> io::Result<File> {
        let mut merged = RunWriter::new(tempfile::tempfile_in(self.folder.path())?)?;
        let mut records = merge(runs)?;
        while let Some((key, value)) = records.next()? {
            merged.add(key, value)?;
        }

        let mut merged = merged.finish()?;
        merged.rewind()?;
        Ok(merged)
    }

    /// Opens the runs that these map tasks wrote for task `reduce`.
    fn open_runs(&self, outputs: &[MapOutput], reduce: u32) -> Result<Vec<File>, AttemptError> {
        outputs.iter().map(|output| Ok(self.decode(self.open(output, reduce)?)?)).collect()
    }

    /// Opens the file that one map task wrote for task `reduce`, and fetches it if necessary.
    fn open(&self, output: &MapOutput, reduce: u32) -> Result<File, AttemptError> {
        let &MapOutput { map, attempt, process, .. } = output;
        let name = FileName::Intermediate { map, attempt, reduce };

        let origin = match &output.address {
            Some(address) if process != self.process => Origin::Remote(address),
            None if !self.is_job_folder => self.coordinators.leader(),
            _ => {
                return File::open(self.folder.file(name)).map_err(|error| match error.kind() {
                    ErrorKind::NotFound => AttemptError::FetchFailed(process),
                    _ => error.into(),
                });
            }
        };

        // `fetch` uses positioned writes, so the copy's file position is still at the start afterwards, and needs no
        // rewind.
        let copy = tempfile::tempfile_in(self.folder.path())?;
        match self.fetcher.fetch(origin, FileRange::whole(name), &copy) {
            Ok(()) => Ok(copy),
            Err(FetchError::Local(error)) => Err(error.into()),
            Err(FetchError::Missing) => Err(AttemptError::FetchFailed(process)),
        }
    }
}

/// A piece of the input whose path can be read on this machine.
struct LocalPiece {
    piece: Piece,
    /// The temporary file, if the piece was fetched. Dropping this removes the file.
    _copy: Option<TempPath>,
}

fn merge(runs: Vec<File>) -> io::Result<Records> {
    Merge::new(runs.into_iter().map(|run| RunReader::new(BufReader::new(run))).collect())
}
