//! A cluster as `oarlock cluster` runs it.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::ports::{PORTS, reserve};

/// A time limit far longer than any step of these tests takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// Three nodes. Dropping this value kills them.
pub(crate) struct Cluster {
    child: Child,
    /// Where the first node's clients connect; the others' ports follow.
    pub(crate) first_port: u16,
}

/// The first of three consecutive free ports.
pub(crate) fn three_ports() -> u16 {
    let any = std::iter::repeat_with(|| fastrand::u16(PORTS));
    let mut free = any.filter(|first| (*first..first + 3).all(reserve));
    free.next().expect("there is always another")
}

impl Cluster {
    /// Starts three nodes on `dir`, and waits until each knows who leads.
    pub(crate) fn start(dir: &Path) -> Self {
        let [clients, peers] = [(); 2].map(|()| three_ports());
        let child = Command::new(crate::oarlock())
            .args(["cluster", "--dir"])
            .arg(dir)
            .args(["--client-port", &clients.to_string(), "--peer-port", &peers.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("the program starts");
        let cluster = Self { child, first_port: clients };
        let deadline = Instant::now() + PATIENCE;
        while !(0..3).all(|node| cluster.knows_leader(node)) {
            assert!(Instant::now() < deadline, "no leader within {PATIENCE:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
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
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("it runs");
        assert!(self.child.wait().expect("it is ours").success(), "it does not stop well");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Its nodes end with it. After `stop` there is nothing to kill.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
