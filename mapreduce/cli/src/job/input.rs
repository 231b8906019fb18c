//! The input of a job: its files, and their division into map tasks.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write as _};
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::Context as _;
use oarlock_mapreduce::engine::input::{Compression, InputFile, STANDARD_INPUT, Split};

use super::identity::StableHash;

/// The default size of a map task lies in this range, and is chosen to give [`TASKS_WANTED`] tasks.
const TASK_BYTES: RangeInclusive<u64> = 1 << 20..=16 << 20;
const TASKS_WANTED: u64 = 32;

/// The approximate maximum number of map tasks. Tasks are made larger to stay within it, because
/// each map task writes a file for each reduce task.
const TASKS_MAX: u64 = 10_000;

/// The bounds for the limit on the number of files in one map task. `FILES_PER_TASK_WITH_PROCESS` applies if each file
/// gets its own process of the map command, and `FILES_PER_TASK` otherwise.
const FILES_PER_TASK_WITH_PROCESS: RangeInclusive<u64> = 1..=32;
const FILES_PER_TASK: RangeInclusive<u64> = 256..=8192;

const COPY_BUFFER_BYTES: usize = 256 << 10;

/// The input files of a job. All of them can be read more than once.
pub(crate) struct JobInput {
    pub(crate) files: Vec<InputFile>,
    /// Changes when a file does.
    pub(crate) hash: u64,
    /// The value of `--task-bytes`.
    pub(crate) requested_task_bytes: Option<u64>,
}

impl JobInput {
    /// Creates the job's input from `files`. Standard input and pipes can be read only once, but a task may run more
    /// than once, so they are copied to files in the folder `copies`.
    pub(super) fn new(
        mut files: Vec<InputFile>,
        copies: &Path,
        requested_task_bytes: Option<u64>,
    ) -> anyhow::Result<Self> {
        let mut hash = StableHash::default();
        for (index, file) in files.iter_mut().enumerate() {
            hash.add_path(&file.path);
            if file.bytes.is_none() && is_empty_file(&file.path) {
                file.bytes = Some(0);
            }

            if file.bytes.is_some() {
                let metadata = fs::metadata(&file.path);
                hash.add_metadata(&metadata.with_context(|| file.path.display().to_string())?);
            } else {
                let copy =
                    copy_stream(&file.path, &copies.join(format!("input-{index}")), &mut hash);
                *file = copy.with_context(|| file.path.display().to_string())?;
            }
        }
        Ok(Self { files, hash: hash.finish(), requested_task_bytes })
    }

    /// Returns the same input with every file marked as uncompressed, so that tasks read the bytes as they are stored.
    /// Tasks decompress only input that is marked as compressed, so workers need no separate option for
    /// `--no-decompress`.
    pub(crate) fn without_decompression(&self) -> Self {
        let as_stored =
            |file: &InputFile| InputFile { compression: Compression::Plain, ..file.clone() };
        Self { files: self.files.iter().map(as_stored).collect(), ..*self }
    }

    /// The bytes of text that one map task should get.
    pub(crate) fn task_bytes(&self) -> u64 {
        let total: u64 = self.files.iter().filter_map(|file| file.bytes).sum();
        let default = (total / TASKS_WANTED).clamp(*TASK_BYTES.start(), *TASK_BYTES.end());
        self.requested_task_bytes.unwrap_or(default).max(total / TASKS_MAX)
    }

    /// Subdivides each split (the input of one map task) that contains many files, so that an input of small files is
    /// spread over all workers.
    pub(crate) fn spread(&self, splits: &[Split], has_process_per_file: bool) -> Vec<Split> {
        let range = if has_process_per_file { FILES_PER_TASK_WITH_PROCESS } else { FILES_PER_TASK };
        let files = self.files.len() as u64;
        let files_per_task =
            (files / TASKS_WANTED).clamp(*range.start(), *range.end()).max(files / TASKS_MAX);

        let groups = splits.iter().flat_map(|split| split.pieces.chunks(files_per_task as usize));
        groups.map(|pieces| Split { pieces: pieces.to_vec() }).collect()
    }
}

/// Whether `path` is an empty regular file. This tries to read a byte, because files in `/proc` report a length of 0
/// even though they have contents.
fn is_empty_file(path: &Path) -> bool {
    path != Path::new(STANDARD_INPUT)
        && path.is_file()
        && File::open(path).and_then(|mut file| file.read(&mut [0])).is_ok_and(|read| read == 0)
}

/// Copies the stream `path` to the file `copy`, and adds its contents to `hash`.
fn copy_stream(path: &Path, copy: &Path, hash: &mut StableHash) -> anyhow::Result<InputFile> {
    let mut from: Box<dyn Read> = if path == Path::new(STANDARD_INPUT) {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    fs::create_dir_all(copy.parent().expect("the copy is in a folder"))?;
    let mut to = File::create(copy)?;

    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut length = 0;
    loop {
        let bytes = match from.read(&mut buffer) {
            Ok(0) => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            read => &buffer[..read?],
        };
        hash.add_bytes(bytes);
        to.write_all(bytes)?;
        length += bytes.len() as u64;
    }

    hash.add_number(length);
    Ok(InputFile { bytes: Some(length), ..InputFile::at(copy)? })
}
