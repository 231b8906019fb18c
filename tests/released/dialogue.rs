//! Replays a *dialogue* against the current program. A dialogue is a file of requests and tool
//! invocations, with the results that a release gave. The current results must match the recorded
//! ones.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use oarlock_processes::{Process, Program, free_addr, wait_for};
use tempfile::TempDir;

use crate::connection::Connection;
use crate::program::Cluster;
use crate::steps::{Action, Outcome, Step, parse};
use crate::{RECORD, file, oarlock};

/// The time limit for a dialogue step that is retried until it gets the expected result. It is far
/// longer than any such step needs.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The clients and the shell of one dialogue.
struct Session<'a> {
    /// The client port of the node; `None` if the dialogue needs no node.
    port: Option<u16>,
    connection: Option<Connection>,
    other_connection: Option<Connection>,
    /// The folder of the dialogue's file.
    release: &'a Path,
    /// The shell's working directory.
    dir: TempDir,
    /// Additional environment variables of the shell.
    variables: &'a [(&'a str, &'a str)],
}

impl Session<'_> {
    fn connection(&mut self) -> &mut Connection {
        let port = self.port.expect("this dialogue has no node");
        self.connection.get_or_insert_with(|| Connection::open(port))
    }

    fn take(&mut self, step: &Step<'_>) -> Outcome {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let outcome = self.act(&step.action);
            if !step.waits || step.accepts(&outcome) {
                return outcome;
            }
            assert!(
                Instant::now() < deadline,
                "after {WAIT_TIMEOUT:?}, `{}` still gets\n{}",
                step.line,
                outcome.describe()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn act(&mut self, action: &Action<'_>) -> Outcome {
        match action {
            Action::Ask(words) => {
                self.connection().send(words);
                return Outcome::Answer(self.connection().receive());
            }
            Action::Receive => return Outcome::Answer(self.connection().receive()),
            Action::Run(line) => return self.run(line),
            Action::Send(words) => self.connection().send(words),
            Action::Reconnect => self.connection = None,
            Action::SwitchConnection => {
                std::mem::swap(&mut self.connection, &mut self.other_connection);
            }
            Action::Nothing => {}
        }
        Outcome::Nothing
    }

    fn run(&self, line: &str) -> Outcome {
        // The caller's own settings must not reach the program.
        let variables = std::env::vars_os();
        let variables =
            variables.filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"OARLOCK_"));

        let output = Command::new("sh")
            .args(["-c", &format!("oarlock() {{ \"$PROGRAM\" \"$@\"; }}; {line}")])
            .current_dir(&self.dir)
            .env_clear()
            .envs(variables)
            .envs(self.variables.iter().copied())
            .env("LC_ALL", "C")
            .env("PROGRAM", oarlock())
            .env("RELEASE", self.release)
            .envs(self.port.map(|port| ("NODE", format!("127.0.0.1:{port}"))))
            .stdin(Stdio::null())
            .output()
            .expect("the shell starts");
        Outcome::Exit {
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code(),
        }
    }
}

/// Runs the dialogue in the file `path` against the `nth` node of `cluster`.
#[track_caller]
pub(crate) fn hold(path: &Path, cluster: &Cluster, nth: u16) {
    hold_at(path, Some(cluster.first_port + nth));
}

/// Runs a dialogue against the node at `port`, or without a node. If `OARLOCK_RECORD` is set,
/// writes the replies that the file lacks into the file.
#[track_caller]
pub(crate) fn hold_at(path: &Path, port: Option<u16>) {
    hold_with_variables(path, port, &[]);
}

/// Like [`hold_at`], with additional environment `variables` for the dialogue's shell commands.
#[track_caller]
pub(crate) fn hold_with_variables(path: &Path, port: Option<u16>, variables: &[(&str, &str)]) {
    let text =
        fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut session = Session {
        port,
        connection: None,
        other_connection: None,
        release: path.parent().expect("a file is in a folder"),
        dir: tempfile::tempdir().expect("a temporary directory"),
        variables,
    };
    let is_recording = std::env::var_os(RECORD).is_some();

    let mut recorded = Vec::new();
    let mut differences = Vec::new();
    for step in parse(&text) {
        let outcome = session.take(&step);
        recorded.push(step.line.to_owned());
        if is_recording && step.is_unrecorded() {
            recorded.extend(outcome.lines());
            continue;
        }

        recorded.extend(step.expected.iter().map(|line| (*line).to_owned()));
        if !step.accepts(&outcome) {
            let Step { line_number, line, expected, .. } = &step;
            let (path, expected, found) = (path.display(), expected.join("\n"), outcome.describe());
            differences
                .push(format!("{path}:{line_number}: {line}\n{expected}\n  is now\n{found}"));
        }
    }

    let recorded = recorded.join("\n") + "\n";
    if is_recording && recorded != text {
        fs::write(path, recorded).expect("the file can be written");
    }
    assert!(differences.is_empty(), "port {port:?}:\n{}", differences.join("\n\n"));
}

/// Runs the dialogue `name` against a new cluster.
#[track_caller]
pub(crate) fn hold_with_new_cluster(name: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = Cluster::start(dir.path());
    hold(&file(name), &cluster, 0);
    cluster.stop();
}

/// Runs the dialogue `name` against a gateway with these `flags`, in front of a new node.
#[track_caller]
fn hold_with_new_gateway(name: &str, flags: &[&str]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = Cluster::start_nodes(&dir.path().join("cluster"), 1);
    let node = format!("127.0.0.1:{}", cluster.first_port);
    let addr = free_addr();

    let mut command = Program::new(oarlock()).command();
    command.args(["gateway", "--name", "web-1", "--join", &node]).args(flags);
    command.args(["--client-addr", &addr.to_string()]);
    let mut gateway =
        Process::start(&mut command, dir.path().join("gateway.log")).expect("the program starts");
    wait_for("the gateway listens", || TcpStream::connect(addr).ok());

    hold_with_variables(&file(name), Some(addr.port()), &[("CLUSTER", &node)]);
    assert!(gateway.terminate().success(), "{}", gateway.log().text());
    cluster.stop();
}

#[test]
fn a_cluster_replies_as_documented() {
    hold_with_new_cluster("documented/replies.txt");
}

#[test]
fn a_full_store_replies_as_documented() {
    hold_with_new_cluster("documented/full-store.txt");
}

#[test]
fn a_gateway_replies_as_documented() {
    hold_with_new_gateway("documented/gateway.txt", &[]);
}

#[test]
fn a_gateway_splits_writes_as_documented() {
    hold_with_new_gateway("documented/split-writes.txt", &["--split-writes"]);
}

#[test]
fn the_tools_print_and_exit_as_documented() {
    hold_with_new_cluster("documented/tools.txt");
}

#[test]
fn jobs_give_the_documented_results() {
    hold_at(&file("documented/jobs.txt"), None);
}
