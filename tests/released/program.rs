//! A cluster as `oarlock cluster` runs it.

use std::path::Path;
use std::process::Stdio;

use oarlock_processes::{Process, Program, cluster_args, consecutive_ports, wait_for};

/// Three nodes. Dropping this value kills them.
pub(crate) struct Cluster {
    process: Process,
    /// Where the first node's clients connect; the others' ports follow.
    pub(crate) first_port: u16,
}

/// The first of three consecutive free ports.
pub(crate) fn three_ports() -> u16 {
    consecutive_ports(3)
}

impl Cluster {
    /// Starts three nodes on `dir`, and waits until each knows who leads.
    pub(crate) fn start(dir: &Path) -> Self {
        let [clients, peers] = [(); 2].map(|()| three_ports());
        let mut command = Program::new(crate::oarlock()).command();
        command.args(cluster_args(dir, clients, peers)).stdout(Stdio::null());
        let process = Process::spawn(&mut command).expect("the program starts");
        let cluster = Self { process, first_port: clients };
        wait_for("a leader", || (0..3).all(|node| cluster.knows_leader(node)).then_some(()));
        cluster
    }

    fn knows_leader(&self, node: u16) -> bool {
        let client = redis::Client::open(("127.0.0.1", self.first_port + node));
        let connection = client.and_then(|client| client.get_connection());
        let info = connection.and_then(|mut connection| {
            redis::cmd("INFO").arg("cluster").query::<String>(&mut connection)
        });
        info.is_ok_and(|info| info.contains("cluster_has_leader:1"))
    }

    /// Stops the cluster with SIGTERM. It must exit with success.
    pub(crate) fn stop(mut self) {
        assert!(self.process.terminate().success(), "it does not stop well");
    }
}
