//! A cluster as `oarlock cluster` runs it, or as `oarlock restore` makes it.

use std::path::Path;
use std::process::Stdio;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_processes::{
    Addrs, Process, Program, Serve, cluster_args, consecutive_ports, wait_for,
};

/// A semaphore that allows one running cluster per core. The channel holds one message for each
/// running cluster. The limit is needed because the tests compare every reply, and nodes that get
/// no processor for seconds would reply with time-outs.
static RUNNING: LazyLock<(Sender<()>, Receiver<()>)> =
    LazyLock::new(|| bounded(available_parallelism().map_or(1, usize::from)));

/// A permit to run one cluster.
pub(crate) struct Turn(());

impl Turn {
    /// Waits until fewer clusters run than the machine has cores.
    pub(crate) fn take() -> Self {
        RUNNING.0.send(()).expect("the channel is never dropped");
        Self(())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        RUNNING.1.recv().expect("the channel is never dropped");
    }
}

/// Running nodes. Dropping this value kills them.
pub(crate) struct Cluster {
    process: Process,
    /// Where the first node's clients connect; the others' ports follow.
    pub(crate) first_port: u16,
    _turn: Turn,
}

/// The first of three consecutive free ports.
pub(crate) fn three_ports() -> u16 {
    consecutive_ports(3)
}

impl Cluster {
    /// Starts three nodes on `dir`, and waits until each can read from all groups.
    pub(crate) fn start(dir: &Path) -> Self {
        Self::start_nodes(dir, 3)
    }

    /// Like [`start`](Self::start), with up to three `nodes`.
    pub(crate) fn start_nodes(dir: &Path, nodes: u16) -> Self {
        let turn = Turn::take();
        let [clients, peers] = [(); 2].map(|()| three_ports());
        let mut command = Program::new(crate::oarlock()).command();
        command.args(cluster_args(dir, clients, peers)).stdout(Stdio::null());
        command.args(["--nodes", &nodes.to_string()]);
        let process = Process::spawn(&mut command).expect("the program starts");
        Self { process, first_port: clients, _turn: turn }.once_readable(nodes)
    }

    /// Makes one node in `dir` by `oarlock restore` with these `args`, and starts it.
    pub(crate) fn restore(dir: &Path, args: &[&str]) -> Self {
        const ID: usize = 9;

        let turn = Turn::take();
        let program = Program::new(crate::oarlock());
        let addrs = Addrs::free();
        let serve = Serve::new(ID, dir, addrs);

        // `restore` takes the id, the directory and the addresses by the flags of `serve`.
        let mut restore = program.command();
        restore.arg("restore").args(args).args(&serve.args()[1..]);
        let restored = restore.output().expect("the program starts");
        assert!(restored.status.success(), "{restored:?}");

        let mut command = program.command();
        let process = Process::spawn(command.args(serve.args()).stderr(Stdio::null()));
        let process = process.expect("the program starts");
        Self { process, first_port: addrs.client.port(), _turn: turn }.once_readable(1)
    }

    fn once_readable(self, nodes: u16) -> Self {
        for node in 0..nodes {
            wait_for("the node reads", || self.count_keys(node).ok());
        }
        self
    }

    /// Counts the keys at `node`. A node that knows its leader may still be replaying its log, and
    /// this read succeeds only once the replay has finished.
    fn count_keys(&self, node: u16) -> redis::RedisResult<u64> {
        let client = redis::Client::open(("127.0.0.1", self.first_port + node))?;
        redis::cmd("DBSIZE").query(&mut client.get_connection()?)
    }

    /// Stops the cluster with SIGTERM. It must exit with success.
    pub(crate) fn stop(mut self) {
        assert!(self.process.terminate().success(), "it does not stop well");
    }
}
