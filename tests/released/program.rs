//! A cluster as `oarlock cluster` runs it.

use std::path::Path;
use std::process::Stdio;
use std::sync::LazyLock;
use std::thread::available_parallelism;

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_processes::{Process, Program, cluster_args, consecutive_ports, wait_for};

/// Holds one message for each cluster that runs, and has room for one cluster per core. Each answer is
/// compared, and nodes that get no processor for seconds answer with time-outs.
static RUNNING: LazyLock<(Sender<()>, Receiver<()>)> =
    LazyLock::new(|| bounded(available_parallelism().map_or(1, usize::from)));

/// The right to run one cluster.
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

/// Three nodes. Dropping this value kills them.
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
        let turn = Turn::take();
        let [clients, peers] = [(); 2].map(|()| three_ports());
        let mut command = Program::new(crate::oarlock()).command();
        command.args(cluster_args(dir, clients, peers)).stdout(Stdio::null());
        let process = Process::spawn(&mut command).expect("the program starts");
        let cluster = Self { process, first_port: clients, _turn: turn };
        for node in 0..3 {
            wait_for("the node reads", || cluster.count_keys(node).ok());
        }
        cluster
    }

    /// A node that knows a leader may still replay its log. This read succeeds only after that.
    fn count_keys(&self, node: u16) -> redis::RedisResult<u64> {
        let client = redis::Client::open(("127.0.0.1", self.first_port + node))?;
        redis::cmd("DBSIZE").query(&mut client.get_connection()?)
    }

    /// Stops the cluster with SIGTERM. It must exit with success.
    pub(crate) fn stop(mut self) {
        assert!(self.process.terminate().success(), "it does not stop well");
    }
}
