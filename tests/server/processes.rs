//! Starts, kills and queries nodes that run as processes.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

pub(crate) use crate::ports::free_ports;

/// A time limit far longer than any step of these tests takes, on any machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The program under test, with these arguments.
pub(crate) fn oarlock<S: AsRef<std::ffi::OsStr>>(args: impl IntoIterator<Item = S>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_oarlock"));
    command.args(args).stdin(Stdio::null());
    command
}

/// Runs the program to its end.
pub(crate) fn run(args: &[&str]) -> Output {
    oarlock(args).output().expect("the program starts")
}

/// Runs the program, which must succeed, and returns what it prints.
pub(crate) fn run_ok(args: &[&str]) -> String {
    let output = run(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs the program, which must fail, and returns its error output.
pub(crate) fn run_err(args: &[&str]) -> String {
    let output = run(args);
    assert!(!output.status.success(), "{args:?} should fail");
    String::from_utf8(output.stderr).expect("text")
}

/// Polls until `look` returns a value.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {PATIENCE:?}");
        std::thread::sleep(LOOK_EVERY);
    }
}

/// How nodes are started.
#[derive(Default)]
pub(crate) struct Start {
    /// For each node, a wrapper command that runs the node's command line; empty for none.
    pub(crate) through: [Vec<String>; 3],
    /// Further arguments for all three nodes.
    pub(crate) args: Vec<String>,
}

/// The three initial nodes of a cluster, and the nodes that join it, each in its own process.
/// Dropping this value kills them.
pub(crate) struct Nodes {
    dir: tempfile::TempDir,
    start: Start,
    clients: Vec<u16>,
    peers: Vec<u16>,
    /// The peer ports of the initial nodes at bootstrap, which their `--peer` arguments name.
    founded: Vec<u16>,
    /// The initial nodes that are started with `--join`.
    joining: Vec<usize>,
    /// The node whose address is given to `--join`.
    joined: usize,
    children: Vec<Option<Child>>,
}

impl Nodes {
    /// Starts three new nodes.
    pub(crate) fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a temporary directory"), Start::default())
    }

    /// Starts three new nodes, with their directories in `dir`.
    pub(crate) fn start_in(dir: tempfile::TempDir, start: Start) -> Self {
        let ports = free_ports(6);
        let mut nodes = Self {
            dir,
            start,
            clients: ports[..3].to_vec(),
            peers: ports[3..].to_vec(),
            founded: ports[3..].to_vec(),
            joining: Vec::new(),
            joined: 1,
            children: vec![None, None, None],
        };
        (1..=3).for_each(|id| nodes.start_node(id));
        nodes
    }

    /// The arguments that start node `id`: always the same.
    pub(crate) fn serve_args(&self, id: usize) -> Vec<String> {
        let address = |ports: &[u16], id: usize| format!("127.0.0.1:{}", ports[id - 1]);
        let mut args: Vec<String> = ["serve", "--id"].map(str::to_owned).to_vec();
        args.extend([id.to_string(), "--dir".to_owned(), self.dir_of(id).display().to_string()]);
        args.extend(["--client-addr".to_owned(), address(&self.clients, id)]);
        args.extend(["--peer-addr".to_owned(), address(&self.peers, id)]);
        if id > 3 || self.joining.contains(&id) {
            let other = if id == self.joined { 2 } else { self.joined };
            args.extend(["--join".to_owned(), self.client_addr(other)]);
            return args;
        }
        for other in (1..=3).filter(|&other| other != id) {
            args.extend([
                "--peer".to_owned(),
                format!("{other}={}", address(&self.founded, other)),
            ]);
        }
        args.extend(self.start.args.iter().cloned());
        args
    }

    /// From now on the initial nodes are started with these arguments too.
    pub(crate) fn add_args(&mut self, args: &[&str]) {
        self.start.args.extend(args.iter().map(|&arg| arg.to_owned()));
    }

    /// From now on nodes join through node `id`, and not through node 1.
    pub(crate) fn join_by(&mut self, id: usize) {
        self.joined = id;
    }

    /// Gives node `id`, which is down, new addresses for its next start. The other nodes are not
    /// told.
    pub(crate) fn relocate(&mut self, id: usize) {
        let ports = free_ports(2);
        self.clients[id - 1] = ports[0];
        self.peers[id - 1] = ports[1];
    }

    /// Starts a new node with `--join`, and returns its id.
    pub(crate) fn start_joining(&mut self) -> usize {
        let id = self.new_place();
        self.start_node(id);
        id
    }

    /// Reserves addresses for a new node without starting it, and returns its id.
    pub(crate) fn new_place(&mut self) -> usize {
        let ports = free_ports(2);
        self.clients.push(ports[0]);
        self.peers.push(ports[1]);
        self.children.push(None);
        self.children.len()
    }

    /// From now on the initial nodes are started with `--join` too.
    pub(crate) fn all_join(&mut self) {
        self.joining = vec![1, 2, 3];
    }

    /// The id and addresses of node `id`, in the form that `oarlock member` takes.
    pub(crate) fn member(&self, id: usize) -> String {
        format!("{id}=127.0.0.1:{}/{}", self.peers[id - 1], self.client_addr(id))
    }

    /// Waits until node `id` has exited by itself, and returns its log.
    pub(crate) fn last_words(&mut self, id: usize) -> String {
        let child = &mut self.children[id - 1];
        wait_for("it ends by itself", || child.as_mut()?.try_wait().expect("it is ours"));
        *child = None;
        std::fs::read_to_string(self.path().join(format!("{id}.log"))).expect("its log")
    }

    pub(crate) fn start_node(&mut self, id: usize) {
        let through = self.start.through.get(id - 1).cloned().unwrap_or_default();
        self.start_node_through(id, &through);
    }

    /// Starts node `id` under the wrapper command `through`, or directly if `through` is empty.
    pub(crate) fn start_node_through(&mut self, id: usize, through: &[String]) {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.log_of(id));
        let log = log.expect("a log file");
        let mut own = oarlock(self.serve_args(id));
        // A wrapper cannot pass a signal on in time, but it does pass on the end of its input.
        own.arg("--stop-with-stdin");
        let mut command = match through.split_first() {
            None => own,
            Some((program, args)) => {
                let mut command = Command::new(program);
                command.args(args).arg(own.get_program()).args(own.get_args());
                command
            }
        };
        let child = command.stdin(Stdio::piped()).stderr(log).spawn().expect("the program starts");
        self.children[id - 1] = Some(child);
    }

    /// The exit status of node `id`, if it has exited by itself.
    pub(crate) fn ended(&mut self, id: usize) -> Option<std::process::ExitStatus> {
        let child = self.children[id - 1].as_mut().expect("it was started");
        child.try_wait().expect("it is ours")
    }

    /// Where node `id` writes its log.
    pub(crate) fn log_of(&self, id: usize) -> PathBuf {
        self.path().join(format!("{id}.log"))
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, id: usize) {
        if let Some(mut child) = self.children[id - 1].take() {
            child.kill().expect("it runs");
            child.wait().expect("it is ours");
        }
    }

    /// Tells node `id` to stop, if it runs, and waits for its end.
    pub(crate) fn stop(&mut self, id: usize) {
        if let Some(mut child) = self.children[id - 1].take() {
            drop(child.stdin.take());
            child.wait().expect("it is ours");
        }
    }

    pub(crate) fn signal(&self, id: usize, signal: Signal) {
        let child = self.children[id - 1].as_ref().expect("it runs");
        kill_process(Pid::from_child(child), signal).expect("it is ours");
    }

    /// Sends node `id` a SIGTERM, and waits for its end.
    pub(crate) fn terminate(&mut self, id: usize) {
        let mut child = self.children[id - 1].take().expect("it runs");
        // Keep the node's input open: `wait` would close it, and that also stops the node.
        let _input = child.stdin.take();
        kill_process(Pid::from_child(&child), Signal::TERM).expect("it is ours");
        assert!(child.wait().expect("it is ours").success());
    }

    pub(crate) fn dir_of(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    pub(crate) fn client_addr(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.clients[id - 1])
    }

    pub(crate) fn peer_addr(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.peers[id - 1])
    }

    /// The memory of node `id` that is in use now, in KiB.
    pub(crate) fn resident_kib(&self, id: usize) -> u64 {
        self.system_status(id, "VmRSS:")
    }

    /// How many threads node `id` has.
    pub(crate) fn threads(&self, id: usize) -> u64 {
        self.system_status(id, "Threads:")
    }

    /// The number in the field `name` of the operating system's status of node `id`.
    fn system_status(&self, id: usize, name: &str) -> u64 {
        let child = self.children[id - 1].as_ref().expect("it runs");
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id()));
        let status = status.expect("a running process has a status");
        let line =
            status.lines().find(|line| line.starts_with(name)).expect("every process has it");
        line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number")
    }

    /// A Redis connection to node `id`, once it listens.
    pub(crate) fn redis(&self, id: usize) -> redis::Connection {
        let client = redis::Client::open(format!("redis://{}/", self.client_addr(id)));
        let client = client.expect("a good address");
        wait_for("a connection", || client.get_connection().ok())
    }

    /// What node `id` says of the cluster, as `oarlock status --json` prints it.
    pub(crate) fn status(&self, id: usize) -> Option<serde_json::Value> {
        let output = run(&["status", "--json", "--addr", &self.client_addr(id)]);
        output.status.success().then(|| serde_json::from_slice(&output.stdout).expect("JSON"))
    }

    /// The id of the leader, according to any running node.
    pub(crate) fn leader(&self) -> usize {
        wait_for("a leader", || {
            let all = 1..=self.children.len();
            let running = all.filter(|id| self.children[id - 1].is_some());
            running.filter_map(|id| self.status(id)).find_map(|status| {
                let members = status["members"].as_array()?.clone();
                let leads = |m: &&serde_json::Value| m["status"]["role"] == "Leader";
                members.iter().find(leads)?["id"].as_u64().map(|id| id as usize)
            })
        })
    }

    /// Where all the nodes' directories and logs are.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let all = 1..=self.children.len();
        all.clone().for_each(|id| self.kill(id));
        if std::thread::panicking() {
            for id in all {
                let log = std::fs::read_to_string(self.log_of(id));
                eprintln!("--- node {id}\n{}", log.unwrap_or_default());
            }
        }
    }
}
