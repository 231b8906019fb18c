//! One attempt at a task: fetches its input, has the program work on it, and publishes the files.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Seek as _, Write as _};
use std::sync::Arc;

use oarlock_rpc::End;
use tempfile::NamedTempFile;

use super::coordinators::Coordinators;
use crate::engine::input::{Piece, Split};
use crate::engine::runs::{Merge, RunReader, RunWriter, Sorter};
use crate::job::folder::{FileName, Folder, Unnamed};
use crate::job::json_lines::{self, Intermediate};
use crate::job::message::{Assignment, Ended, Source, Stamp, TaskInput};
use crate::job::programs::{Failure, Mapped, Part, Program, Records};
use crate::job::rules::TaskId;
use crate::job::transfer::{FetchError, Links, fetch};

/// The memory that the records of a map task take before they are spilled.
const SORT_BYTES: usize = 64 << 20;
/// So many files are merged at once; of more, each so many are merged into one before.
const MERGED_MAX: usize = 256;

/// What the workers of a process have in common.
pub(in crate::job) struct Tasks {
    pub(in crate::job) program: Arc<dyn Program>,
    pub(in crate::job) coordinators: Coordinators,
    pub(in crate::job) folder: Folder,
    /// Whether that is the job's folder, where files without an address are.
    pub(in crate::job) is_job_folder: bool,
    /// The number of this process.
    pub(in crate::job) process: u64,
    pub(in crate::job) links: Links,
    pub(in crate::job) reduces: u32,
    pub(in crate::job) intermediate: Intermediate,
}

/// Why an attempt is not done.
enum Stopped {
    Failed(Failure),
    Missed(u64),
}

impl<E: Into<Failure>> From<E> for Stopped {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

impl Tasks {
    /// Makes the attempt.
    pub(in crate::job) fn work(&self, assignment: &Assignment) -> Ended {
        let Assignment { task, attempt, is_last_try, input } = assignment;
        let done = match (task, input) {
            (TaskId::Map(map), TaskInput::Split(split, stamps)) => {
                self.map((*map, *attempt), *is_last_try, split, stamps)
            }
            (TaskId::Reduce(reduce), TaskInput::Sources(sources)) => {
                self.reduce((*reduce, *attempt), *is_last_try, sources)
            }
            _ => Err(Failure(format!("{task} came with the input of another kind")).into()),
        };
        match done {
            Ok(()) => Ended::Done,
            Err(Stopped::Failed(Failure(reason))) => Ended::Failed(reason),
            Err(Stopped::Missed(process)) => Ended::Missed(process),
        }
    }

    fn map(
        &self,
        (map, attempt): (u32, u32),
        is_last_try: bool,
        split: &Split,
        stamps: &[Stamp],
    ) -> Result<(), Stopped> {
        let sorter = Sorter::new(self.folder.path(), SORT_BYTES);
        let mut mapped = Mapped { sorter, partitions: self.reduces };
        for ((nth, piece), stamp) in (0..).zip(&split.pieces).zip(stamps) {
            let copy = if Stamp::of(&piece.path) == Some(*stamp) {
                None
            } else {
                Some(self.copy_input(FileName::Input { map, piece: nth }, piece)?)
            };
            let path = copy.as_ref().map_or(&*piece.path, |copy| copy.path()).to_owned();
            let here = Piece { path, ..piece.clone() };
            let part = Part { name: &piece.path, piece: &here, is_last_try };
            self.program.map(&part, &mut mapped)?;
        }
        let name = |reduce| FileName::Intermediate { map, attempt, reduce };
        let files = mapped.sorter.finish(self.reduces, |reduce| self.folder.begin(name(reduce)))?;
        for (reduce, file) in (0..).zip(files) {
            let file =
                if self.program.combines() { self.combine(file, name(reduce))? } else { file };
            self.encode(file, name(reduce))?.publish()?;
        }
        Ok(())
    }

    /// The input file is not here, or another one is: copies what is needed of it.
    fn copy_input(&self, name: FileName, piece: &Piece) -> Result<NamedTempFile, Failure> {
        let copy = NamedTempFile::new_in(self.folder.path())?;
        let from = self.coordinators.current();
        match fetch(&*from, name, (piece.start, piece.end), copy.as_file()) {
            Ok(()) => Ok(copy),
            Err(FetchError::Here(error)) => Err(error.into()),
            Err(FetchError::Missing) => {
                Err(Failure(format!("{} cannot be read at the coordinator", piece.path.display())))
            }
        }
    }

    fn combine(&self, file: Unnamed, name: FileName) -> Result<Unnamed, Failure> {
        let records = file.read_back()?;
        let mut out = RunWriter::new(self.folder.begin(name)?)?;
        let records = merge(vec![records])?;
        self.program.combine(records, &mut |key, value| out.add(key, value))?;
        Ok(out.finish()?)
    }

    /// A run in the job's intermediate format.
    fn encode(&self, run: Unnamed, name: FileName) -> io::Result<Unnamed> {
        if self.intermediate == Intermediate::Binary {
            return Ok(run);
        }
        let run = run.read_back()?;
        let mut lines = self.folder.begin(name)?;
        json_lines::from_run(run, &mut lines)?;
        // JSON lines have no end mark, so a reader would not notice that a power cut shortened them.
        lines.file.sync_all()?;
        Ok(lines)
    }

    /// The run in an intermediate file.
    fn decode(&self, file: File) -> Result<File, Stopped> {
        if self.intermediate == Intermediate::Binary {
            return Ok(file);
        }
        let mut run = tempfile::tempfile_in(self.folder.path())?;
        json_lines::to_run(file, &mut run)?;
        run.rewind()?;
        Ok(run)
    }

    fn reduce(
        &self,
        (reduce, attempt): (u32, u32),
        is_last_try: bool,
        sources: &[Source],
    ) -> Result<(), Stopped> {
        let mut files = Vec::new();
        for some in sources.chunks(MERGED_MAX) {
            let opened = some.iter().map(|source| self.decode(self.open(source, reduce)?));
            let opened = opened.collect::<Result<Vec<_>, _>>()?;
            if sources.len() <= MERGED_MAX {
                files = opened;
            } else {
                files.push(self.merge_to_file(opened)?);
            }
        }
        let records = merge(files)?;
        let mut out = BufWriter::new(self.folder.begin(FileName::Output { reduce, attempt })?);
        self.program.reduce(records, is_last_try, &mut out)?;
        out.flush()?;
        let out = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        // The input is needed no more once the job is done.
        out.file.sync_all()?;
        out.publish()?;
        Ok(())
    }

    /// Makes one run of several, so that few files are open at once.
    fn merge_to_file(&self, files: Vec<File>) -> io::Result<File> {
        let mut merged = RunWriter::new(tempfile::tempfile_in(self.folder.path())?)?;
        let mut records = merge(files)?;
        while let Some((key, value)) = records.next()? {
            merged.add(key, value)?;
        }
        let mut merged = merged.finish()?;
        merged.rewind()?;
        Ok(merged)
    }

    /// What an attempt at a map task wrote for `reduce`.
    fn open(&self, source: &Source, reduce: u32) -> Result<File, Stopped> {
        let &Source { map, attempt, process, .. } = source;
        let name = FileName::Intermediate { map, attempt, reduce };
        let from: Arc<dyn End> = match &source.address {
            Some(address) if process != self.process => self.links.to(address)?,
            None if !self.is_job_folder => self.coordinators.current(),
            _ => {
                return File::open(self.folder.file(name)).map_err(|error| match error.kind() {
                    ErrorKind::NotFound => Stopped::Missed(process),
                    _ => error.into(),
                });
            }
        };
        let mut copy = tempfile::tempfile_in(self.folder.path())?;
        match fetch(&*from, name, (0, None), &copy) {
            Ok(()) => {
                copy.rewind()?;
                Ok(copy)
            }
            Err(FetchError::Here(error)) => Err(error.into()),
            Err(FetchError::Missing) => Err(Stopped::Missed(process)),
        }
    }
}

fn merge(files: Vec<File>) -> io::Result<Records> {
    Merge::new(files.into_iter().map(|file| RunReader::new(BufReader::new(file))).collect())
}
