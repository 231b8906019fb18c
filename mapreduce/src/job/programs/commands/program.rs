//! [`CommandProgram`]: runs the commands of each task, and converts between lines and records.

use std::fs::{self, Permissions};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Seek as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::blame::{Blame, FirstLines, first_failing_line};
use super::definition::{Attached, Commands, Streaming};
use super::feed::MapInput;
use super::files::is_below;
use super::keys::RecordLayout;
use super::launch::{Launcher, PIPE_BYTES, ProcessGroups, RunError};
use super::stderr::Stderr;
use super::verdict::CommandFailure;
use crate::engine::runs::{RunReader, Sorter};
use crate::job::programs::program::{Failure, Mapped, Part, Program, Records, TakeRecord};
use crate::job::summary::TaskSummary;

/// The name of a reducer's input in messages.
const SORTED_INPUT: &str = "its sorted input";

/// How many of a map process's first output lines are checked for a common mistake: separating key and value with a
/// space instead of a tab.
const SAMPLED_LINES: u64 = 100;

/// The reducers that treat a line as a whole, and so need no tab in it.
const WHOLE_LINE_REDUCERS: [&str; 4] = ["uniq", "cat", "wc", "sort"];

/// The memory limit for sorting a combiner's output. Larger output is sorted using temporary files.
const COMBINED_BYTES: usize = 4 << 20;

/// Writes the complete input of a command, as often as it is called.
type Replay<'a> = dyn Fn(&mut dyn Write) -> io::Result<()> + Sync + 'a;

/// A [`Program`] that runs shell commands in a folder.
pub struct CommandProgram {
    job: Streaming,
    layout: RecordLayout,
    map: Launcher,
    combine: Option<Launcher>,
    reduce: Option<Launcher>,
    groups: ProcessGroups,
    is_map_faulty: AtomicBool,
}

impl CommandProgram {
    /// The program for [`Recipe::Streaming`](crate::job::Recipe::Streaming). Its commands run in
    /// `folder`, which holds the files that they need.
    pub fn streaming(job: Streaming, folder: impl Into<PathBuf>) -> Self {
        let folder = folder.into();
        let launcher = |text: &String| Launcher::new(text, &folder, &job.environment);
        let has_sort_key = job.is_map_only || !job.keys.sort_by.is_empty();
        Self {
            layout: if has_sort_key {
                RecordLayout::SortKeyAndLine
            } else {
                RecordLayout::KeyAndRest
            },
            map: launcher(&job.commands.map),
            combine: job.commands.combine.as_ref().map(launcher),
            reduce: job.commands.reduce.as_ref().map(launcher),
            job,
            groups: ProcessGroups::default(),
            is_map_faulty: AtomicBool::new(false),
        }
    }

    /// Like [`streaming`](Self::streaming), but first writes the attached files into `folder`.
    pub fn unpack_streaming(job: Streaming, folder: impl Into<PathBuf>) -> io::Result<Self> {
        let folder = folder.into();
        unpack_files(&job.commands.files, &folder)?;
        Ok(Self::streaming(job, folder))
    }

    /// The program for [`Recipe::Commands`](crate::job::Recipe::Commands). Its commands run in
    /// `folder`, which holds the files that they need.
    pub fn new(commands: Commands, folder: impl Into<PathBuf>) -> Self {
        Self {
            layout: RecordLayout::WholeLine,
            ..Self::streaming(Streaming::new(commands), folder)
        }
    }

    /// Like [`new`](Self::new), but first writes the attached files into `folder`.
    pub fn unpack(commands: Commands, folder: impl Into<PathBuf>) -> io::Result<Self> {
        let folder = folder.into();
        unpack_files(&commands.files, &folder)?;
        Ok(Self::new(commands, folder))
    }

    /// Whether the map command has failed reproducibly. The command or its input then has to
    /// change, so the job's finished map tasks cannot be reused.
    pub fn is_map_faulty(&self) -> bool {
        self.is_map_faulty.load(Ordering::Relaxed)
    }

    /// Runs one process of the map command on `parts`.
    fn map_in_one_process(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let input = MapInput::new(&self.job, parts);
        let mut scratch = Vec::new();
        let mut sample = BlankKeySample::default();
        let mut has_separator = false;
        let take = |output: &mut dyn Read| {
            for_each_line(output, out.budget.line_bytes_max, |line| {
                if self.job.is_map_only {
                    return out.add_in_input_order(line);
                }
                sample.add(line);
                has_separator = has_separator || line.contains(&self.job.keys.separator);
                let (key, value) = self.layout.record(&self.job.keys, line, &mut scratch);
                out.add(self.job.keys.hash(line), key, value)
            })
        };

        match self.map.run(&self.groups, input.file(), &mut |to| input.write_to(to), take) {
            Ok(stderr) => record_stderr(&self.map, stderr, summary),
            Err(error) if parts[0].is_last_try => return Err(self.blame_map(&input, error)),
            Err(error) => return Err(describe(&self.map, error, &input.name())),
        }
        if sample.lines > 0 && !has_separator && self.job.keys.needs_separator() {
            summary.warn(&format!(
                "no line of a map process has the separator {:?}, so the options for keys see each \
                 whole line as one field: --key-separator names another character",
                char::from(self.job.keys.separator)
            ));
        } else if sample.is_suspicious() && out.partitions > 1 && self.reducer_needs_keys() {
            summary.warn(
                "the lines of the map command have a blank but no tab, so each whole line is a key, \
                 and lines with the same first word may reach different reducers: write a tab after \
                 the key, or give --key-separator ' '",
            );
        }
        Ok(())
    }

    /// Whether there is a reducer that probably relies on the default key, the text before a tab.
    fn reducer_needs_keys(&self) -> bool {
        let keys = &self.job.keys;
        let reducer = self.reduce.as_ref().and_then(|reduce| reduce.text.split_whitespace().next());
        let has_default_key = keys.separator == b'\t' && keys.partition_by.is_empty();
        has_default_key && reducer.is_some_and(|program| !WHOLE_LINE_REDUCERS.contains(&program))
    }

    fn blame_map(&self, input: &MapInput<'_>, error: RunError) -> Failure {
        let replay = |to: &mut dyn Write| input.write_to(to);
        let blame = self.find_blame(&self.map, &error, input.file(), &replay);
        self.is_map_faulty.fetch_or(blame != Blame::Unknown, Ordering::Relaxed);

        let place =
            failure_location(blame, &input.name(), |number| input.name_line(number), &replay);
        describe(&self.map, error, &place)
    }

    /// Reruns a failed command on prefixes of its input, to find the line that causes the failure.
    fn find_blame(
        &self,
        command: &Launcher,
        error: &RunError,
        file: Option<&Path>,
        replay: &Replay<'_>,
    ) -> Blame {
        if matches!(error, RunError::Io(_)) {
            return Blame::Unknown;
        }
        first_failing_line(|count| {
            let mut feed = |to: &mut dyn Write| replay(&mut FirstLines::new(count, to));
            let discard = |output: &mut dyn Read| io::copy(output, &mut io::sink()).map(drop);
            matches!(command.run(&self.groups, file, &mut feed, discard), Err(RunError::Command(_)))
        })
    }

    /// Returns a function that writes all `records` as lines, or `None` if there are no records. To find that out, the
    /// first record is read immediately.
    fn lines_of(
        &self,
        mut records: Records,
    ) -> io::Result<Option<impl FnMut(&mut dyn Write) -> io::Result<()> + Send + use<>>> {
        let layout = self.layout;
        let Some((key, value)) = records.next()? else { return Ok(None) };
        let mut first_line = Vec::new();
        layout.write_line(key, value, &mut first_line)?;

        Ok(Some(move |to: &mut dyn Write| {
            to.write_all(&first_line)?;
            while let Some((key, value)) = records.next()? {
                layout.write_line(key, value, to)?;
            }
            Ok(())
        }))
    }
}

impl Program for CommandProgram {
    fn combines(&self) -> bool {
        self.combine.is_some()
    }

    fn stop(&self) {
        self.groups.stop();
    }

    fn map(
        &self,
        parts: &[Part<'_>],
        out: &mut Mapped,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        self.job.check_variables(summary)?;
        let parts_per_process = if self.job.shares_processes { parts.len().max(1) } else { 1 };
        let mut processes = parts.chunks(parts_per_process);
        processes.try_for_each(|parts| self.map_in_one_process(parts, out, summary))
    }

    fn combine(
        &self,
        records: Records,
        out: &mut TakeRecord<'_>,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let Some(command) = &self.combine else { return Ok(()) };
        let Some(mut feed) = self.lines_of(records)? else { return Ok(()) };

        let mut combined = Sorter::new(&std::env::temp_dir(), COMBINED_BYTES);
        let mut scratch = Vec::new();
        let take = |output: &mut dyn Read| {
            for_each_line(output, usize::MAX, |line| {
                let (key, value) = self.layout.record(&self.job.keys, line, &mut scratch);
                combined.add(0, key, value)
            })
        };
        let run = command.run(&self.groups, None, &mut feed, take);
        let stderr = run.map_err(|error| describe(command, error, "the lines of a map task"))?;
        record_stderr(command, stderr, summary);

        // A combiner need not write its lines in order, so they have been collected in a sorter.
        for mut run in combined.finish(1, |_| Ok(tempfile::spooled_tempfile(COMBINED_BYTES)))? {
            run.rewind()?;
            let mut records = RunReader::new(run);
            while records.advance()? {
                out(records.key(), records.value())?;
            }
        }
        Ok(())
    }

    fn reduce(
        &self,
        records: Records,
        is_last_try: bool,
        out: &mut dyn Write,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        self.job.check_variables(summary)?;
        // As in `madoop` (a Python implementation of Hadoop Streaming), no reducer is started for an empty partition.
        // Given no input, many reducers would still write a line, for a key that does not exist.
        let Some(mut feed) = self.lines_of(records)? else { return Ok(()) };
        let Some(command) = &self.reduce else { return Ok(feed(out)?) };
        let take = |output: &mut dyn Read| io::copy(output, out).map(drop);

        let stderr = if is_last_try {
            // On the last attempt, save the input in a file. If the command fails again, the input can then be replayed
            // to find the line that causes the failure.
            let mut input = BufWriter::new(tempfile::NamedTempFile::new()?);
            feed(&mut input)?;
            input.flush()?;
            let replay =
                |to: &mut dyn Write| io::copy(&mut input.get_ref().reopen()?, to).map(drop);

            command.run(&self.groups, None, &mut |to| replay(to), take).map_err(|error| {
                let blame = self.find_blame(command, &error, None, &replay);
                let name_line = |number| Some(format!("{SORTED_INPUT}, line {number}"));
                describe(command, error, &failure_location(blame, SORTED_INPUT, name_line, &replay))
            })?
        } else {
            let run = command.run(&self.groups, None, &mut feed, take);
            run.map_err(|error| describe(command, error, SORTED_INPUT))?
        };
        record_stderr(command, stderr, summary);
        Ok(())
    }

    fn reduce_nothing(
        &self,
        out: &mut dyn Write,
        summary: &mut TaskSummary,
    ) -> Result<(), Failure> {
        let Some(command) = &self.reduce else { return Ok(()) };
        let mut output = Vec::new();
        let take = |from: &mut dyn Read| from.read_to_end(&mut output).map(drop);

        match command.run(&self.groups, None, &mut |_| Ok(()), take) {
            Ok(stderr) => {
                record_stderr(command, stderr, summary);
                out.write_all(&output)?;
            }
            // A reducer that fails on empty input has lost no data, so a warning is enough.
            Err(RunError::Command(failure)) => summary.warn(&format!(
                "the output is empty: the map command wrote no line, and `{}` fails without input ({})",
                command.text, failure.status
            )),
            Err(error) => return Err(describe(command, error, "empty input")),
        }
        Ok(())
    }
}

/// Checks the first output lines of a map process for a common mistake: separating key and value with a space instead
/// of a tab.
#[derive(Default)]
struct BlankKeySample {
    lines: u64,
    /// The number of lines that have a blank and no tab.
    suspicious_lines: u64,
}

impl BlankKeySample {
    fn add(&mut self, line: &[u8]) {
        if self.lines < SAMPLED_LINES {
            self.lines += 1;
            self.suspicious_lines += u64::from(line.contains(&b' ') && !line.contains(&b'\t'));
        }
    }

    fn is_suspicious(&self) -> bool {
        self.lines > 0 && self.suspicious_lines == self.lines
    }
}

/// Adds the counters and messages of a successful run to the task's summary.
fn record_stderr(command: &Launcher, stderr: Stderr, summary: &mut TaskSummary) {
    summary.counters.add_all(&stderr.counters);
    if !stderr.messages.is_empty() {
        summary.say(format!("`{}` says: {}", command.text, stderr.messages));
    }
}

/// Describes where in the input `input_name` the command fails.
fn failure_location(
    blame: Blame,
    input_name: &str,
    name_line: impl FnOnce(u64) -> Option<String>,
    replay: &Replay<'_>,
) -> String {
    match blame {
        Blame::Unknown => input_name.to_owned(),
        Blame::NoInput => format!("{input_name}, and without any input"),
        Blame::Line(number) => {
            let mut sink = io::sink();
            let mut lines = FirstLines::new(number, &mut sink);
            // The replay ends with an error once it has passed the line.
            let _ = replay(&mut lines);
            let place = name_line(number).unwrap_or_else(|| input_name.to_owned());
            format!("{place}: {}", lines.last_line())
        }
    }
}

/// The message for a run of `command` that went wrong at `place`.
fn describe(command: &Launcher, error: RunError, place: &str) -> Failure {
    let CommandFailure { status, messages, hint } = match error {
        RunError::Io(error) => return Failure(format!("{place}: {error}")),
        RunError::Command(failure) => failure,
    };
    let messages = if messages.is_empty() { "(nothing on standard error)" } else { &messages };
    let hint = hint.map_or_default(|hint| format!("\nhint: {hint}"));
    Failure(format!("`{}` failed ({status}) at {place}\n{messages}{hint}", command.text))
}

/// Calls `f` with each line of `output`, without its line end. A line of more than `bytes_max` is
/// an error.
fn for_each_line(
    output: &mut dyn Read,
    bytes_max: usize,
    mut f: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut output = BufReader::with_capacity(PIPE_BYTES, output);
    let mut line = Vec::new();
    while output.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)? > 0 {
        if line.len() == bytes_max && !line.ends_with(b"\n") {
            return Err(io::Error::other(format!(
                "the command wrote a line of more than {} MB; fewer --workers or a higher \
                 `ulimit -v` let it through",
                bytes_max >> 20
            )));
        }
        f(line.trim_suffix(b"\n"))?;
        line.clear();
    }
    Ok(())
}

fn unpack_files(files: &[Attached], folder: &Path) -> io::Result<()> {
    for file in files {
        if !is_below(Path::new(&file.name)) {
            return Err(io::Error::other(format!("{} is outside of the folder", file.name)));
        }
        let path = folder.join(&file.name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, &file.bytes)?;

        let mode = if file.is_executable { 0o755 } else { 0o644 };
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
    }
    Ok(())
}
