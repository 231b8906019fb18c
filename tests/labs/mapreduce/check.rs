//! One check: a folder with the input, a coordinator and workers as processes, and their output.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use super::applications::APPLICATIONS;
use super::{LabApplication, chosen, input};

/// Tells a process which part it plays: `coordinator`, or the application of a worker.
const ROLE: &str = "OARLOCK_LAB_1_ROLE";
const COORDINATOR: &str = "coordinator";

/// As in the labs.
const REDUCES: usize = 10;
/// The path at which the workers find the coordinator.
const SOCKET: &str = "mr-socket";
/// The time between two polls of a process.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A check under way.
pub(crate) struct Check {
    /// The name of the test, which the check passes to the processes that it starts.
    test: String,
    folder: tempfile::TempDir,
    files: Vec<String>,
    application: &'static LabApplication,
    /// All processes must have ended by this time.
    deadline: Instant,
}

impl Check {
    /// Begins the check of `application`, with the time limit `limit`. In a process that the check
    /// has started, this function runs the coordinator or the worker, and does not return.
    pub(crate) fn begin(application: &str, limit: Duration) -> Self {
        if let Ok(role) = env::var(ROLE) {
            play(&role);
            std::process::exit(0);
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        let files = input::write_texts(folder.path());
        println!("Test (1): {application} ...");
        let test = thread::current().name().expect("libtest names its threads").to_owned();
        let (application, deadline) = (named(application), Instant::now() + limit);
        Self { test, folder, files, application, deadline }
    }

    fn start(&self, role: &str) -> Process {
        let mut command = Command::new(env::current_exe().expect("a test knows its program"));
        command.args(["--exact", &self.test, "--test-threads=1", "--nocapture"]);
        let child = command.env(ROLE, role).current_dir(self.folder.path()).spawn();
        Process { child: child.expect("the program starts again"), deadline: self.deadline }
    }

    /// Starts the coordinator, and waits until workers can connect.
    pub(crate) fn coordinator(&self) -> Process {
        let mut coordinator = self.start(COORDINATOR);
        while !self.is_listening() {
            assert!(coordinator.ended().is_none(), "the coordinator ended without a socket");
            thread::sleep(LOOK_EVERY);
        }
        coordinator
    }

    /// Whether the coordinator's socket is there.
    pub(crate) fn is_listening(&self) -> bool {
        self.folder.path().join(SOCKET).exists()
    }

    /// Starts a worker.
    pub(crate) fn worker(&self) -> Process {
        self.start(self.application.name)
    }

    /// The lines of all output files, sorted.
    pub(crate) fn output(&self) -> Vec<String> {
        let entries = fs::read_dir(self.folder.path()).expect("the folder of the check");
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
        let expected = sequential(self.folder.path(), &self.files, named(application));
        let output = self.output();
        let differs = expected.iter().zip(&output).find(|(expected, found)| expected != found);
        assert_eq!(differs, None, "expected, and found");
        assert_eq!(output.len(), expected.len(), "lines");
    }
}

fn named(name: &str) -> &'static LabApplication {
    APPLICATIONS.iter().find(|a| a.name == name).unwrap_or_else(|| panic!("no application {name}"))
}

/// Runs the coordinator or a worker, in a process that a check has started.
fn play(role: &str) {
    let socket = Path::new(SOCKET);
    if role != COORDINATOR {
        return chosen().work(socket, *named(role));
    }
    let mut files: Vec<String> = fs::read_dir(".")
        .expect("the folder of the check")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("pg-"))
        .collect();
    files.sort();
    chosen().coordinate(socket, &files, REDUCES);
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

/// A process of a check. Dropping this value kills the process.
pub(crate) struct Process {
    child: Child,
    deadline: Instant,
}

impl Process {
    /// The exit status, if the process has ended. Fails if the process runs past its deadline.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("it is a child of this process");
        assert!(
            status.is_some() || Instant::now() < self.deadline,
            "a process did not end in time"
        );
        status
    }

    /// Waits until it has ended.
    pub(crate) fn wait(mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.ended() {
                return status;
            }
            thread::sleep(LOOK_EVERY);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until one of `processes` has ended.
pub(crate) fn wait_for_first(processes: &mut [Process]) {
    while !processes.iter_mut().any(|process| process.ended().is_some()) {
        thread::sleep(LOOK_EVERY);
    }
}
