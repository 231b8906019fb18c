//! Commands as map and reduce tasks, as Hadoop Streaming runs them: lines on standard input, `key TAB value` lines out.
//!
//! The records of such a job are whole lines, so that a reducer's input is sorted as `LC_ALL=C sort` does it.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::path::{Component, Path, PathBuf};
use std::process::{ChildStderr, Command, ExitStatus, Stdio};
use std::thread;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};

mod blame;
mod process_groups;
use super::program::{Failure, Mapped, Part, Program, Records, TakeRecord};
use blame::{Blame, first_failing_line};
use process_groups::Running;

/// So much of what a command says on standard error is kept: the last of it.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// The commands of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Commands {
    /// Reads the lines of the input.
    pub map: String,
    /// Reads the lines that `map` wrote, sorted; without it, they are the output.
    pub reduce: Option<String>,
    /// Reads the lines that `map` wrote in one task, sorted, and writes fewer.
    pub combine: Option<String>,
    /// Files that the commands need, for workers on other machines.
    pub files: Vec<Attached>,
}

/// A file that goes with the commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attached {
    /// Its place in the folder where the commands run.
    pub name: String,
    /// What is in it.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// Whether it is a program.
    pub is_executable: bool,
}

/// Writes the first lines of a command's input again, so many, and returns the last of them.
type Feed<'a> = dyn Fn(u64, &mut dyn Write) -> io::Result<Vec<u8>> + Sync + 'a;

/// Runs commands in a folder.
pub struct CommandProgram {
    commands: Commands,
    folder: PathBuf,
    running: Running,
}

/// A command that failed.
struct Failed {
    status: ExitStatus,
    stderr: String,
}

/// The input of a command, for the user.
struct Place<'a> {
    name: &'a str,
    /// The lines of the file that another task has.
    lines_before: u64,
}

impl<'a> Place<'a> {
    fn of(name: &'a str) -> Self {
        Self { name, lines_before: 0 }
    }
}

/// Why there is no output of a command.
enum Stopped {
    Failed(Failed),
    Io(io::Error),
}

impl From<io::Error> for Stopped {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl CommandProgram {
    /// Runs `commands` in `folder`, where the files are that they need.
    pub fn new(commands: Commands, folder: impl Into<PathBuf>) -> Self {
        Self { commands, folder: folder.into(), running: Running::default() }
    }

    /// Writes the attached files into `folder`, and runs the commands there.
    pub fn unpack(commands: Commands, folder: impl Into<PathBuf>) -> io::Result<Self> {
        use std::os::unix::fs::PermissionsExt as _;
        let program = Self::new(commands, folder);
        for file in &program.commands.files {
            let is_below = |part| matches!(part, Component::Normal(_) | Component::CurDir);
            if !Path::new(&file.name).components().all(is_below) {
                return Err(io::Error::other(format!("{} is outside of the folder", file.name)));
            }
            let path = program.folder.join(&file.name);
            if let Some(parent) = path.parent() {
                std::fs::create_dir_all(parent)?;
            }
            std::fs::write(&path, &file.bytes)?;
            let mode = if file.is_executable { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))?;
        }
        Ok(program)
    }

    /// The command, as the shell gets it, or the program that it is the path of.
    fn command(&self, text: &str) -> Command {
        let path = self.folder.join(text);
        let mut command = if path.is_file() {
            Command::new(path.canonicalize().unwrap_or(path))
        } else {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", text]);
            shell
        };
        command.current_dir(&self.folder);
        command
    }

    /// Runs `text` on what `feed` writes, and gives `take` its output.
    fn run(
        &self,
        text: &str,
        input: Option<&Path>,
        feed: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send,
        take: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> Result<(), Stopped> {
        let mut command = self.command(text);
        if let Some(input) = input {
            // The names that Hadoop's later and earlier versions give it.
            command.env("mapreduce_map_input_file", input).env("map_input_file", input);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.running.spawn(&mut command).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::PermissionDenied => "; `chmod +x` makes it a program",
                _ => "",
            };
            io::Error::new(error.kind(), format!("`{text}` does not start: {error}{hint}"))
        })?;
        let stdin = child.stdin.take().expect("it is a pipe");
        let mut stdout = child.stdout.take().expect("it is a pipe");
        let stderr = child.stderr.take().expect("it is a pipe");
        let (written, taken, stderr) = thread::scope(|scope| {
            let feeder = scope.spawn(move || {
                let mut stdin = io::BufWriter::with_capacity(64 << 10, stdin);
                let written = feed(&mut stdin).and_then(|()| stdin.flush());
                // A command may end before it has read everything, as `head` does.
                match written {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
                    written => written,
                }
            });
            let complaints = scope.spawn(move || last_of(stderr));
            let taken = take(&mut stdout);
            // Without a reader the command ends, too.
            drop(stdout);
            let panicked = |_| io::Error::other("a thread of this task panicked");
            (feeder.join().map_err(panicked), taken, complaints.join().map_err(panicked))
        });
        let status = self.running.wait(&mut child)?;
        taken?;
        written??;
        let stderr = stderr??;
        if !status.success() {
            return Err(Stopped::Failed(Failed { status, stderr }));
        }
        if !stderr.is_empty() {
            log::warn!(target: "JOB", "`{text}` says: {}", stderr.trim_end());
        }
        Ok(())
    }

    /// Says what failed, and finds out at which line, if that is worth it: the shortest beginning of the input at which the
    /// command fails again ends with it.
    fn blame(
        &self,
        text: &str,
        stopped: Stopped,
        place: Place<'_>,
        feed: Option<&Feed<'_>>,
    ) -> Failure {
        let Place { name: input, lines_before } = place;
        let failed = match stopped {
            Stopped::Io(error) => return Failure(format!("{input}: {error}")),
            Stopped::Failed(failed) => failed,
        };
        let blame = feed.map_or(Blame::Unknown, |feed| {
            first_failing_line(|count| {
                let run = self.run(
                    text,
                    None,
                    |to| feed(count, to).map(drop),
                    |from| io::copy(from, &mut io::sink()).map(drop),
                );
                matches!(run, Err(Stopped::Failed(_)))
            })
        });
        let line = |nth: u64| {
            let line = feed.and_then(|feed| feed(nth, &mut io::sink()).ok()).unwrap_or_default();
            String::from_utf8_lossy(&line[..line.len().min(400)]).trim_end().to_owned()
        };
        let place = match blame {
            Blame::Unknown => input.to_owned(),
            Blame::NoInput => format!("{input}, and without any input"),
            Blame::Line(nth) => format!("{input}, line {}: {}", lines_before + nth, line(nth)),
        };
        let Failed { status, stderr } = failed;
        let stderr = stderr.trim_end();
        let stderr = if stderr.is_empty() { "(nothing on standard error)" } else { stderr };
        Failure(format!("`{text}` failed ({status}) at {place}\n{stderr}"))
    }
}

impl Program for CommandProgram {
    fn stop(&self) {
        self.running.stop();
    }

    fn map(&self, part: &Part<'_>, out: &mut Mapped) -> Result<(), Failure> {
        let text = &self.commands.map;
        let mut input = part.open()?;
        let run = self.run(
            text,
            Some(part.name),
            |to| io::copy(&mut input, to).map(drop),
            |from| each_line(from, |line| out.add(partition(line), line, &[])),
        );
        run.map_err(|stopped| {
            let feed = |count: u64, to: &mut dyn Write| {
                let open = part.open().map_err(|Failure(reason)| io::Error::other(reason))?;
                copy_lines(open, count, to)
            };
            let mut name = part.name.display().to_string();
            let lines_before = lines_before(part).unwrap_or_else(|| {
                name = format!("{name} from byte {} on", part.piece.start);
                0
            });
            let place = Place { name: &name, lines_before };
            self.blame(text, stopped, place, part.is_last_try.then_some(&feed))
        })
    }

    fn combines(&self) -> bool {
        self.commands.combine.is_some()
    }

    fn combine(&self, mut records: Records, out: &mut TakeRecord<'_>) -> Result<(), Failure> {
        let Some(text) = &self.commands.combine else { return Ok(()) };
        let Some(first) = first_line(&mut records)? else { return Ok(()) };
        // What it writes need not be sorted.
        let mut lines = Vec::new();
        let take = |from: &mut dyn Read| {
            each_line(from, |line| {
                lines.push(line.to_vec());
                Ok(())
            })
        };
        let run = self.run(text, None, |to| write_lines(&first, records, to), take);
        run.map_err(|stopped| {
            self.blame(text, stopped, Place::of("the lines of a map task"), None)
        })?;
        lines.sort_unstable();
        Ok(lines.iter().try_for_each(|line| out(line, &[]))?)
    }

    fn reduce(
        &self,
        mut records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let Some(first) = first_line(&mut records)? else { return Ok(()) };
        let Some(text) = &self.commands.reduce else {
            return Ok(write_lines(&first, records, out)?);
        };
        let take = |from: &mut dyn Read| io::copy(from, out).map(drop);
        if !is_last_try {
            let run = self.run(text, None, |to| write_lines(&first, records, to), take);
            return run
                .map_err(|stopped| self.blame(text, stopped, Place::of("its sorted input"), None));
        }
        // Kept to find the line.
        let kept = tempfile::NamedTempFile::new()?;
        let mut to = io::BufWriter::new(kept.as_file());
        write_lines(&first, records, &mut to)?;
        to.flush()?;
        drop(to);
        let open = || std::fs::File::open(kept.path());
        let mut input = open()?;
        let run = self.run(text, None, |to| io::copy(&mut input, to).map(drop), take);
        run.map_err(|stopped| {
            let feed =
                |count: u64, to: &mut dyn Write| copy_lines(BufReader::new(open()?), count, to);
            self.blame(text, stopped, Place::of("its sorted input"), Some(&feed))
        })
    }
}

/// How many lines of the file stand before the part, if the file is here.
fn lines_before(part: &Part<'_>) -> Option<u64> {
    let start = part.piece.start;
    if start > 0 && part.name != part.piece.path {
        return None;
    }
    let file = std::fs::File::open(&part.piece.path).ok()?;
    let mut before = BufReader::with_capacity(64 << 10, file.take(start));
    let mut lines = 0;
    while before.skip_until(b'\n').ok()? > 0 {
        lines += 1;
    }
    Some(lines)
}

/// Hands out the lines, each with a line end.
fn each_line(from: &mut dyn Read, mut f: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut from = BufReader::with_capacity(64 << 10, from);
    let mut line = Vec::new();
    while from.read_until(b'\n', &mut line)? > 0 {
        if line.last() != Some(&b'\n') {
            line.push(b'\n');
        }
        f(&line)?;
        line.clear();
    }
    Ok(())
}

/// The first line of a command's input. Without any, the command is not run, as by `madoop`; Hadoop runs it all the same.
fn first_line(records: &mut Records) -> io::Result<Option<Vec<u8>>> {
    Ok(records.next()?.map(|(line, _)| line.to_vec()))
}

fn write_lines(first: &[u8], mut records: Records, to: &mut dyn Write) -> io::Result<()> {
    to.write_all(first)?;
    while let Some((line, _)) = records.next()? {
        to.write_all(line)?;
    }
    Ok(())
}

/// Writes the first `count` lines and returns the last of them.
fn copy_lines(mut from: impl io::BufRead, count: u64, to: &mut dyn Write) -> io::Result<Vec<u8>> {
    let (mut line, mut last) = (Vec::new(), Vec::new());
    for _ in 0..count {
        line.clear();
        if from.read_until(b'\n', &mut line)? == 0 {
            break;
        }
        to.write_all(&line)?;
        last.clone_from(&line);
    }
    Ok(last)
}

/// The reduce task of a line, before the remainder is taken: the MD5 of its key, as `madoop` has it.
fn partition(line: &[u8]) -> u128 {
    let end = line.iter().position(|&byte| byte == b'\t' || byte == b'\n').unwrap_or(line.len());
    u128::from_be_bytes(Md5::digest(&line[..end]).into())
}

/// Reads everything and keeps the end of it.
fn last_of(mut stderr: ChildStderr) -> io::Result<String> {
    let (mut kept, mut buffer) = (Vec::new(), vec![0; ERROR_BYTES_MAX]);
    loop {
        let count = stderr.read(&mut buffer)?;
        if count == 0 {
            return Ok(String::from_utf8_lossy(&kept).into_owned());
        }
        kept.extend_from_slice(&buffer[..count]);
        kept.drain(..kept.len().saturating_sub(ERROR_BYTES_MAX));
    }
}
