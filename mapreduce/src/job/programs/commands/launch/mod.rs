//! Runs one command as a process: writes its standard input, reads its output, and decides whether
//! it failed.

mod process_groups;

use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};

use oarlock_sync::threads::{ScopedJoinHandle, Thread};

pub(super) use self::process_groups::ProcessGroups;
use super::check::check_program_file;
use super::stderr::Stderr;
use super::verdict::{CommandFailure, ExitChecker};

/// The variables that name the file that a map command reads, in later and earlier Hadoop versions.
const INPUT_FILE_VARIABLES: [&str; 2] = ["mapreduce_map_input_file", "map_input_file"];

/// The size of the buffers for a command's input and output, which is the capacity of a pipe.
pub(super) const PIPE_BYTES: usize = 64 << 10;

/// Writes a command's input.
pub(super) type Feed<'a> = dyn FnMut(&mut dyn Write) -> io::Result<()> + Send + 'a;

/// Why a run of a command has no result.
pub(super) enum RunError {
    /// The command has failed.
    Command(CommandFailure),
    /// The command could not be started or fed, or its output could not be stored.
    Io(io::Error),
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// A command of a job, ready to be run any number of times.
pub(super) struct Launcher {
    /// The command as the user wrote it.
    pub(super) text: String,
    /// The command's working directory.
    folder: PathBuf,
    /// Environment variables that the command gets in addition to those of this process.
    environment: Vec<(String, String)>,
    executable: Executable,
    exit_checker: ExitChecker,
}

enum Executable {
    /// The whole command is the path of this file, which runs without a shell.
    File(PathBuf),
    /// The shell runs this text.
    Shell(String),
}

impl Launcher {
    pub(super) fn new(text: &str, folder: &Path, environment: &[(String, String)]) -> Self {
        let path = folder.join(text);
        let (exit_checker, executable) = if path.is_file() {
            (ExitChecker::default(), Executable::File(std::path::absolute(&path).unwrap_or(path)))
        } else {
            let (exit_checker, wrapped) = ExitChecker::for_shell_command(text);
            (exit_checker, Executable::Shell(wrapped))
        };
        Self {
            text: text.to_owned(),
            folder: folder.to_owned(),
            environment: environment.to_vec(),
            executable,
            exit_checker,
        }
    }

    /// Runs the command on the input that `feed` writes, and lets `take` read its output.
    ///
    /// `input_file` is the file that the input comes from, if there is exactly one.
    pub(super) fn run(
        &self,
        groups: &ProcessGroups,
        input_file: Option<&Path>,
        feed: &mut Feed<'_>,
        take: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> Result<Stderr, RunError> {
        let spawned = groups.spawn(self.command(input_file));
        let mut child = spawned.map_err(|error| self.explain_start_error(&error))?;
        let stdin = child.stdin.take().expect("it is a pipe");
        let mut stdout = child.stdout.take().expect("it is a pipe");
        let stderr = child.stderr.take().expect("it is a pipe");

        // The closure owns the pipes. On an early return they close, and the command ends.
        let stderr = Thread::scope(move |scope| {
            let reader =
                Thread::optional("job-stderr").spawn_scoped(scope, move || Stderr::read(stderr));
            let reader = reader.map_err(no_thread)?;
            let feeder =
                Thread::optional("job-stdin").spawn_scoped(scope, move || write_input(stdin, feed));
            let feeder = feeder.map_err(no_thread)?;

            take(&mut stdout)?;
            drop(stdout);
            join(feeder)?;
            join(reader)
        });
        let status = groups.wait(&mut child)?;

        let stderr = stderr?;
        self.exit_checker.check(status, &stderr).map_err(RunError::Command)?;
        Ok(stderr)
    }

    fn command(&self, input_file: Option<&Path>) -> Command {
        let mut command = match &self.executable {
            Executable::File(path) => Command::new(path.canonicalize().as_ref().unwrap_or(path)),
            Executable::Shell(text) => {
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", text]);
                shell
            }
        };
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        if let Some(input_file) = input_file {
            command.envs(INPUT_FILE_VARIABLES.map(|variable| (variable, input_file)));
        }
        command.current_dir(&self.folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }

    /// Replaces a misleading system error. For example, the system reports a script as "not found"
    /// if its interpreter is missing.
    fn explain_start_error(&self, error: &io::Error) -> io::Error {
        let cause = match &self.executable {
            Executable::File(path) => check_program_file(path).err(),
            Executable::Shell(_) => None,
        };
        let cause = cause.unwrap_or_else(|| error.to_string());
        io::Error::new(error.kind(), format!("`{}` does not start: {cause}", self.text))
    }
}

fn write_input(stdin: ChildStdin, feed: &mut Feed<'_>) -> io::Result<()> {
    let mut stdin = BufWriter::with_capacity(PIPE_BYTES, stdin);
    match feed(&mut stdin).and_then(|()| stdin.flush()) {
        // A command may end before it has read all its input, as `head` does.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

fn no_thread(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("no thread can be started: {error}; try fewer workers"))
}

fn join<T>(thread: ScopedJoinHandle<'_, io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread of this task panicked")))
}
