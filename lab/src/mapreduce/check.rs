//! Runs one test of lab 1, which the course calls a *check*. A check writes the input into a
//! folder, starts a coordinator and workers as processes, and reads their output.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, panic, thread};

use super::applications::APPLICATIONS;
use super::input;
use super::process::{POLL_INTERVAL, Process};
use super::programs::{LabApplication, Programs};

/// The environment variable that tells a child process what to run. Its value is `coordinator`, or,
/// for a worker, the name of the application.
const ROLE: &str = "OARLOCK_LAB_1_ROLE";
const COORDINATOR: &str = "coordinator";

/// The number of reduce tasks, as in the labs.
const REDUCES: usize = 10;
/// The path at which the workers find the coordinator.
const SOCKET: &str = "mr-socket";
/// The names of two files: `LOG` collects the output of all processes, and `PANIC` holds the first
/// panic of any process. Both are in the parent of the processes' working directory.
const LOG: &str = "output";
const PANIC: &str = "panic";
/// If this variable is set, a check keeps its folder, so that a student can read the job's files.
const KEEP_FILES: &str = "OARLOCK_KEEP_FILES";
/// How much of a line a message quotes.
const QUOTED_CHARACTERS_MAX: usize = 100;

/// A check under way.
pub(crate) struct Check {
    programs: Programs,
    /// The working directory of the processes. The check also owns the parent directory, where it
    /// keeps their log and panic files.
    folder: PathBuf,
    files: Vec<String>,
    application: &'static LabApplication,
    /// All processes must have ended by this time.
    deadline: Instant,
}

impl Check {
    /// Begins the check of `application`, with the time limit `limit`. The check's child processes
    /// run the same test, and so call this function too. In a child process it runs the coordinator
    /// or the worker, and does not return.
    pub(crate) fn begin(programs: Programs, application: &str, limit: Duration) -> Self {
        if let Ok(role) = env::var(ROLE) {
            run_role(programs, &role);
            process::exit(0);
        }
        let parent = env::temp_dir().join(format!("oarlock-lab-1-{:016x}", fastrand::u64(..)));
        let folder = parent.join("job");
        let made = fs::create_dir(&parent).and_then(|()| fs::create_dir(&folder));
        made.unwrap_or_else(|error| {
            panic!("{}: {error}; set TMPDIR to another folder", parent.display())
        });
        let files = input::write_texts(&folder);
        println!("Test (1): {application} ...");
        let application = named(application);
        let deadline = Instant::now() + limit;
        Self { programs, folder, files, application, deadline }
    }

    /// Starts the test executable as a child process with the given `role`. `command` either runs
    /// that executable directly, or is a wrapper whose last argument is the executable.
    fn start(&self, role: &str, mut command: Command) -> Process {
        let log =
            || File::options().create(true).append(true).open(self.folder.with_file_name(LOG));
        let log = || log().expect("the folder can be written");
        command.args(["--exact", self.programs.test, "--test-threads=1", "--nocapture"]);
        command.env(ROLE, role).current_dir(&self.folder);
        let child = command.stdin(Stdio::null()).stdout(log()).stderr(log()).spawn();
        Process {
            child: child.expect("the program starts again"),
            name: if role == COORDINATOR { "the coordinator" } else { "a worker" },
            panic_file: self.folder.with_file_name(PANIC),
            deadline: self.deadline,
        }
    }

    /// Starts the coordinator, and waits until workers can connect.
    pub(crate) fn coordinator(&self) -> Process {
        let mut coordinator = self.start(COORDINATOR, Command::new(this_program()));
        while !self.is_listening() {
            assert!(
                coordinator.ended().is_none(),
                "the coordinator ended before the path `socket` existed"
            );
            thread::sleep(POLL_INTERVAL);
        }
        coordinator
    }

    /// Whether the coordinator's socket is there.
    pub(crate) fn is_listening(&self) -> bool {
        self.folder.join(SOCKET).exists()
    }

    /// Starts a worker.
    pub(crate) fn worker(&self) -> Process {
        self.start(self.application.name, Command::new(this_program()))
    }

    /// Starts a worker that the operating system kills in the middle of a write, when a file
    /// reaches 128 KiB (or 256 KiB, in some shells).
    pub(crate) fn worker_that_dies_in_a_write(&self) -> Process {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"ulimit -c 0 && ulimit -f 256 && exec "$0" "$@""#]).arg(this_program());
        self.start(self.application.name, shell)
    }

    /// Checks that each line of the output so far is complete.
    #[track_caller]
    pub(crate) fn check_nothing_is_half_written(&self) {
        let expected = sequential(&self.folder, &self.files, self.application);
        if let Some(line) = self.output().iter().find(|line| !expected.contains(line)) {
            panic!(
                "a worker crashed during a write, and left half a line ({} bytes) in a file \
                 `mr-out…`: write to a temporary file, and rename it when it is complete",
                line.len()
            );
        }
    }

    /// The lines of all output files, sorted.
    pub(crate) fn output(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.folder).expect("the folder of the check");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        let is_output = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("mr-out"))
        };
        let text = |path: PathBuf| fs::read_to_string(path).expect("text");
        let mut lines: Vec<String> = paths
            .filter(is_output)
            .flat_map(|path| text(path).lines().map(str::to_owned).collect::<Vec<_>>())
            .collect();
        lines.retain(|line| !line.is_empty());
        lines.sort();
        lines
    }

    /// Compares the output with that of `application` in one process.
    #[track_caller]
    pub(crate) fn compare_with_sequential(&self, application: &str) {
        let expected = sequential(&self.folder, &self.files, named(application));
        let output = self.output();
        assert!(!output.is_empty(), "the job has ended, and no file `mr-out-Y` has a line");
        let quote = |line: &String| line.chars().take(QUOTED_CHARACTERS_MAX).collect::<String>();
        if let Some((expected, found)) = expected.iter().zip(&output).find(|(a, b)| a != b) {
            panic!("the sorted output has {:?} in place of {:?}", quote(found), quote(expected));
        }
        assert_eq!(output.len(), expected.len(), "the number of lines, found and expected");
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        let log = fs::read(self.folder.with_file_name(LOG)).unwrap_or_default();
        // Remove the header that the test framework prints in each process.
        let beginning = format!("\nrunning 1 test\ntest {} ... ", self.programs.test);
        let log = String::from_utf8_lossy(&log).replace(&beginning, "");
        log.lines().for_each(|line| println!("{line}"));

        if env::var_os(KEEP_FILES).is_some() {
            println!("The job's input and output files are in {}", self.folder.display());
            return;
        }
        if thread::panicking() {
            println!("To keep the job's files, run the test again with {KEEP_FILES}=1.");
        }
        _ = self.folder.parent().map(fs::remove_dir_all);
    }
}

fn this_program() -> PathBuf {
    env::current_exe().expect("a test knows its program")
}

fn named(name: &str) -> &'static LabApplication {
    APPLICATIONS.iter().find(|a| a.name == name).unwrap_or_else(|| panic!("no application {name}"))
}

/// Runs the coordinator or a worker, in a process that a check has started.
fn run_role(programs: Programs, role: &str) {
    let name = if role == COORDINATOR { "the coordinator" } else { "a worker" };
    panic::set_hook(Box::new(move |panic| {
        // The check must not read half a message.
        let (path, partial) =
            (Path::new("..").join(PANIC), format!("../{PANIC}-{}", process::id()));
        let text = panic.to_string();
        let (place, message) = text.split_once(":\n").unwrap_or(("panicked", &text));
        _ = fs::write(&partial, format!("{message}\n  {name} {place}"))
            .and_then(|()| fs::rename(partial, path));
        process::exit(1);
    }));

    let socket = Path::new(SOCKET);
    if role != COORDINATOR {
        return (programs.work)(socket, *named(role));
    }
    let mut files: Vec<String> = fs::read_dir(".")
        .expect("the folder of the check")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("pg-"))
        .collect();
    files.sort();
    (programs.coordinate)(socket, &files, REDUCES);
}

/// The output lines of a sequential run of `application`.
fn sequential(folder: &Path, files: &[String], application: &LabApplication) -> Vec<String> {
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for file in files {
        let content = fs::read_to_string(folder.join(file)).expect("the input");
        for (key, value) in (application.map)(file, &content) {
            values.entry(key).or_default().push(value);
        }
    }
    let line = |(key, values): (String, Vec<String>)| {
        let value = (application.reduce)(&key, values);
        format!("{key} {value}")
    };
    let mut lines: Vec<_> = values.into_iter().map(line).collect();
    lines.sort();
    lines
}
